//! Replays an uploaded access log.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::ValueEnum;
use indicatif::ProgressBar;
use tollgate_api::{DEFAULT_PREFIX, FieldError, ReplayAnswer, ReplayLog};

use super::WhatIf;
use crate::arguments::{EndpointStyle, fixed_labels};
use crate::journal::Journal;
use crate::log_format::LogFormat;
use crate::log_line::LineProblem;
use crate::log_lines::{LogLines, MAX_LINE_BYTES, RawLine};
use crate::log_source::LogSource;
use crate::logged_request::Mapping;
use crate::replayer::ReplayedRequest;
use crate::routes::Routes;
use crate::sample::Sample;

impl WhatIf<'_> {
    /// Replays a log and returns the report. The requests have the first prefix that a proposed limit has, if any.
    /// They have `proxy_endpoint`, the endpoint of forward auth, if a proposed limit names it.
    ///
    /// # Errors
    /// Fails if an option is invalid, or the log has no request.
    pub fn replay_log(mut self, log: &ReplayLog, proxy_endpoint: &str) -> Result<ReplayAnswer, FieldError> {
        let format = log.format.as_deref().unwrap_or("auto").parse::<LogFormat>();
        let format = format.map_err(|problem| FieldError::new("log.format", problem))?;
        let stored = self.limits.iter().map(|(_, limit)| &**limit);
        let mut mapping = mapping(log, Routes::of(self.subjects.iter().copied().chain(stored)))?;
        if mapping.endpoint == EndpointStyle::Path {
            mapping.routes.use_forward_auth(proxy_endpoint, self.subjects.iter().copied());
        }
        let bytes = STANDARD.decode(&log.base64).map_err(|error| FieldError::new("log.base64", error.to_string()))?;
        let source = LogSource::new(Cursor::new(bytes), ProgressBar::hidden());
        let source = source.map_err(|error| FieldError::new("log", format!("cannot be read: {error}")))?;

        let reader = BufReader::new(TimedReader { reader: source.reader, is_overdue: self.is_overdue });
        let prefix = self.subjects.iter().find_map(|limit| limit.prefix.as_deref()).unwrap_or(DEFAULT_PREFIX);
        let mut sample = Sample::default();
        let journal = self.read(LogLines::new(reader), (&format, &mapping, prefix), &mut sample);
        let notes = notes(&journal);
        if journal.span.is_none() {
            return Err(FieldError::new("log", format!("has no requests. {}", notes.join(" ")).trim_end()));
        }
        self.notes.extend(notes);
        Ok(ReplayAnswer { skipped_lines: journal.skipped, ..self.report(&sample.traffic(prefix), sample.is_partial) })
    }

    fn read(
        &mut self,
        mut lines: LogLines<impl BufRead>,
        (format, mapping, prefix): (&LogFormat, &Mapping, &str),
        sample: &mut Sample,
    ) -> Journal {
        let mut journal = Journal::default();
        loop {
            let parsed = match lines.next() {
                Ok(Some(RawLine::Text(text))) => format.read(text, |line| (line.at, mapping.request(line))),
                Ok(Some(RawLine::NotUtf8)) => Err(LineProblem::NotUtf8),
                Ok(Some(RawLine::TooLong)) => Err(LineProblem::TooLong(MAX_LINE_BYTES)),
                Ok(None) => return journal,
                Err(error) => return Journal { damage: Some(error.to_string()), ..journal },
            };
            match parsed {
                Ok((at, request)) => {
                    journal.request(at);
                    if !self.decide(at, &ReplayedRequest { prefix, ..ReplayedRequest::of_logged(&request) }) {
                        return journal;
                    }
                    sample.add(request);
                }
                Err(problem) => journal.skip(problem),
            }
        }
    }
}

/// Applies the time limit to reading, because a small gzip file can hold gigabytes without a request.
struct TimedReader<'a> {
    reader: Box<dyn BufRead>,
    is_overdue: &'a dyn Fn() -> bool,
}

impl Read for TimedReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if (self.is_overdue)() {
            Err(io::Error::other("the replay reached its time limit"))
        } else {
            self.reader.read(buffer)
        }
    }
}

fn mapping(log: &ReplayLog, routes: Routes) -> Result<Mapping, FieldError> {
    let labels = log.labels.iter().map(|(name, value)| (name.as_str(), value));
    Ok(Mapping {
        endpoint: choice(log.endpoint.as_deref())
            .ok_or_else(|| FieldError::new("log.endpoint", "must be path or route"))?,
        user: choice(log.by.as_deref()).ok_or_else(|| FieldError::new("log.by", "must be address or login"))?,
        fixed: fixed_labels(labels).map_err(|error| FieldError::new("log.labels", error.to_string()))?,
        routes,
    })
}

fn choice<T: Default + ValueEnum>(text: Option<&str>) -> Option<T> {
    text.map_or_else(|| Some(T::default()), |text| T::from_str(text, false).ok())
}

fn notes(Journal { lines, skipped, named, out_of_order, damage, .. }: &Journal) -> Vec<String> {
    let skipped =
        named.first().map(|(line, problem)| format!("Skipped {skipped} of {lines} lines (line {line}: {problem})."));
    let late = (*out_of_order > 0)
        .then(|| format!("Lines out of order: {out_of_order}. They can overstate denials, so sort the log by time."));
    let damage = damage.as_ref().map(|problem| format!("Reading stopped after {lines} lines: {problem}."));
    [skipped, late, damage].into_iter().flatten().collect()
}
