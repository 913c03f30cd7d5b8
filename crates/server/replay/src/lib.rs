//! `tollgate replay`: tests a configuration's limits against an access log.
//!
//! A replay has three independent stages:
//!
//! 1. Parse the log into timestamped requests (`log_source`, `log_lines`, `log_format`, `logged_request`, `routes`).
//! 2. Decide each request at its timestamp (`replayer`). This uses the production limiter, so results match a live
//!    node.
//! 3. Count the decisions (`tally`, `series`) and report them (`report`, `difference`, `rendering`, `plot`).
//!
//! A log is untrusted input and can be larger than memory, so a replay streams it and stores only bounded counts.
//!
//! A running node uses the same stages through [`WhatIf`].

mod arguments;
mod difference;
mod error;
mod fields;
mod journal;
mod json_line;
mod log_address;
mod log_format;
mod log_line;
mod log_lines;
mod log_source;
mod log_time;
mod logged_request;
mod plot;
mod progress;
mod rendering;
mod replayer;
mod report;
mod routes;
mod sample;
mod screen;
mod series;
mod tally;
mod template;
#[cfg(test)]
mod tests;
mod trial;
mod what_if;

use std::io::{self, ErrorKind, Write};

pub use arguments::ReplayArgs;
pub use error::ReplayError;
pub use replayer::ReplayedRequest;
pub use what_if::WhatIf;

use arguments::EndpointStyle;
use difference::Difference;
use journal::Journal;
use log_format::LogFormat;
use log_line::{LineProblem, LogLine};
use log_lines::{LogLines, MAX_LINE_BYTES, RawLine};
use log_source::LogSource;
use logged_request::Mapping;
use report::Report;
use routes::Routes;
use sample::Sample;
use screen::Screen;
use trial::Trial;

/// Fuzzing entry point: parses arbitrary bytes as a log line.
#[cfg(fuzzing)]
pub fn read_line(bytes: &[u8]) {
    if let Ok(line) = str::from_utf8(bytes) {
        drop(LogFormat::Auto.read(line, |_| ()).map_err(|problem| problem.to_string()));
    }
}

/// Replays an access log against a configuration and prints the report to standard output.
///
/// # Errors
/// Fails if a configuration or label is invalid, the log is unreadable or has no requests, or the report cannot be
/// written.
pub fn run(args: &ReplayArgs) -> Result<(), ReplayError> {
    match run_to(args, Screen::of_stdout(), &mut io::stdout().lock()) {
        // A reader such as `head` may close the pipe early. That is not an error.
        Err(ReplayError::Write(error)) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

fn run_to(args: &ReplayArgs, screen: Screen, out: &mut impl Write) -> Result<(), ReplayError> {
    let mut mapping = args.mapping()?;
    let first = Trial::load(&args.config)?;
    let second = args.against.as_deref().map(Trial::load).transpose()?;
    let trials = second.iter().chain([&first]);
    mapping.routes = Routes::of(trials.clone().flat_map(|trial| trial.limits().iter()).map(|(_, limit)| &**limit));
    for trial in trials.filter(|_| mapping.endpoint == EndpointStyle::Path) {
        mapping.routes.use_forward_auth(&trial.proxy_endpoint, trial.limits().iter().map(|(_, limit)| &**limit));
    }
    let (journal, sample) = Default::default();
    let mut replay = Replay { mapping, first, second, journal, sample, newly_allowed: 0, newly_denied: 0 };
    let source = LogSource::open(&args.log)?;
    replay.read(source, &args.format).map_err(|source| ReplayError::unreadable(&args.log, source))?;
    let report = replay.into_report(args.log.display().to_string())?;
    if args.json {
        serde_json::to_writer_pretty(&mut *out, &report).map_err(io::Error::from)?;
        writeln!(out)?;
    } else {
        out.write_all(rendering::render(&report, screen).as_bytes())?;
    }

    Ok(out.flush()?)
}

/// The state of a running replay.
struct Replay {
    mapping: Mapping,
    first: Trial,
    /// The configuration from `--against`.
    second: Option<Trial>,
    journal: Journal,
    sample: Sample,
    /// Requests that pass under the second configuration only.
    newly_allowed: u64,
    /// Requests that pass under the first configuration only.
    newly_denied: u64,
}

impl Replay {
    /// Reads a log to its end, or to where it is damaged.
    fn read(&mut self, source: LogSource, format: &LogFormat) -> io::Result<()> {
        let LogSource { reader, is_gzip, progress } = source;
        let mut lines = LogLines::new(reader);
        let result = loop {
            match lines.next() {
                Ok(Some(line)) => self.line(&line, format),
                Ok(None) => break Ok(()),
                // A log that is still being written ends in the middle of a gzip block. Report the readable part.
                Err(error) if is_gzip => {
                    self.journal.damage = Some(error.to_string());
                    break Ok(());
                }
                Err(error) => break Err(error),
            }
        };

        progress.finish_and_clear();
        result
    }

    fn line(&mut self, line: &RawLine<'_>, format: &LogFormat) {
        let read = match line {
            RawLine::Text(text) => format.read(text, |line| self.request(line)),
            RawLine::NotUtf8 => Err(LineProblem::NotUtf8),
            RawLine::TooLong => Err(LineProblem::TooLong(MAX_LINE_BYTES)),
        };
        if let Err(problem) = read {
            self.journal.skip(problem);
        }
    }

    fn request(&mut self, line: &LogLine<'_>) {
        self.journal.request(line.at);
        let request = self.mapping.request(line);
        let passes = self.first.decide(line.at, &request);
        if let Some(second) = &mut self.second {
            let passes_second = second.decide(line.at, &request);
            self.newly_allowed += u64::from(passes_second && !passes);
            self.newly_denied += u64::from(passes && !passes_second);
        }
        self.sample.add(request);
    }

    /// # Errors
    /// No line was a request.
    fn into_report(mut self, log: String) -> Result<Report, ReplayError> {
        if self.journal.span.is_none() {
            return Err(self.nothing_read(log));
        }
        let traffic = self.sample.traffic(tollgate_api::DEFAULT_PREFIX);
        self.second.iter_mut().chain([&mut self.first]).for_each(|trial| trial.find_near_misses(&traffic));
        let report = Report::new(log, self.journal, &self.first);
        Ok(match &self.second {
            None => report,
            Some(second) => {
                let (first, tally) = (&self.first.tally, &second.tally);
                report.compared(second, Difference::between(first, tally, self.newly_allowed, self.newly_denied))
            }
        })
    }

    fn nothing_read(self, file: String) -> ReplayError {
        let Journal { lines, named, damage, .. } = self.journal;
        match (named.first(), damage) {
            (_, Some(problem)) => ReplayError::Damaged { file, problem },
            (Some((line, problem)), None) => ReplayError::not_a_log(file, lines, *line, problem),
            (None, None) => ReplayError::Empty { file },
        }
    }
}
