//! Stores analytics intervals on disk: one file per day, one JSON line per interval.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use tollgate_api::AnalyticsInterval;

const EXTENSION: &str = "jsonl";

/// A node's daily analytics files.
pub(crate) struct Archive {
    directory: PathBuf,
    /// Number of daily files to retain.
    days: usize,
}

impl Archive {
    pub(crate) fn new(directory: PathBuf, retention: Duration) -> Self {
        Self { directory, days: (retention.as_secs().div_ceil(86_400)).max(1) as usize }
    }

    /// Appends an interval, and deletes the files beyond the retention period.
    pub(crate) fn append(&self, interval: &AnalyticsInterval) -> io::Result<()> {
        fs::create_dir_all(&self.directory)?;
        let path = self.directory.join(day(interval.from_ms)).with_extension(EXTENSION);
        let mut file = OpenOptions::new().create(true).append(true).read(true).open(path)?;
        let mut line = serde_json::to_vec(interval)?;
        line.push(b'\n');

        // Terminate a line truncated by a crash, so that it does not corrupt the next one.
        if !ends_with_line(&mut file)? {
            line.insert(0, b'\n');
        }
        file.write_all(&line)?;
        file.sync_data()?;
        for directory in [".", ".."] {
            File::open(self.directory.join(directory))?.sync_all()?;
        }

        // Prune by file count, not by date, so that a clock jump cannot delete the history.
        let files = self.files()?;
        for file in &files[..files.len().saturating_sub(self.days)] {
            fs::remove_file(file)?;
        }
        Ok(())
    }

    /// Returns up to `most` intervals that overlap `from_ms..until_ms`, oldest first.
    pub(crate) fn read(&self, from_ms: i64, until_ms: i64, most: usize) -> io::Result<Vec<AnalyticsInterval>> {
        // An interval is stored under its start date, which may be the previous day.
        let days = day(from_ms.saturating_sub(crate::analytics::INTERVAL_MS))..=day(until_ms);
        let mut intervals = Vec::new();
        for file in self.files()?.into_iter().filter(|file| days.contains(&name(file).to_owned())) {
            if intervals.len() >= most {
                break;
            }
            for line in BufReader::new(File::open(file)?).split(b'\n') {
                let interval: AnalyticsInterval = match serde_json::from_slice(&line?) {
                    Ok(interval) => interval,
                    // Skip an empty line or one truncated by a crash.
                    Err(error) if error.is_eof() => continue,
                    Err(error) => {
                        tracing::warn!(%error, "skipping malformed line in analytics file");
                        continue;
                    }
                };
                if interval.until_ms > from_ms && interval.from_ms < until_ms {
                    intervals.push(interval);
                }
            }
        }

        // A backward clock jump can leave intervals out of order.
        intervals.sort_by_key(|interval| interval.from_ms);
        intervals.truncate(most);
        Ok(intervals)
    }

    /// Lists the daily files, oldest first. Ignores other files.
    fn files(&self) -> io::Result<Vec<PathBuf>> {
        let entries = match fs::read_dir(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let is_ours = |path: &PathBuf| {
            let is_day =
                path.extension().is_some_and(|extension| extension == EXTENSION) && name(path).parse::<Date>().is_ok();
            is_day && path.is_file()
        };
        let mut files: Vec<PathBuf> = entries.filter_map(|entry| Some(entry.ok()?.path())).filter(is_ours).collect();
        files.sort();
        Ok(files)
    }
}

fn ends_with_line(file: &mut File) -> io::Result<bool> {
    if file.metadata()?.len() == 0 {
        return Ok(true);
    }
    let mut last = [0];
    file.seek(SeekFrom::End(-1))?;
    file.read_exact(&mut last)?;
    Ok(last == *b"\n")
}

/// The name of a file without its extension: the day.
fn name(file: &Path) -> &str {
    file.file_stem().and_then(|name| name.to_str()).unwrap_or_default()
}

/// The day of an instant in UTC, such as `2026-12-21`.
fn day(at_ms: i64) -> String {
    let at = Timestamp::from_millisecond(at_ms).unwrap_or(if at_ms < 0 { Timestamp::MIN } else { Timestamp::MAX });
    at.to_zoned_datetime(TimeZone::UTC).date().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::analytics::interval::Interval;

    const DAY_MS: i64 = 86_400_000;

    fn interval(from_ms: i64) -> AnalyticsInterval {
        Interval::new(from_ms, None).document(from_ms + 300_000, &[])
    }

    fn starts(intervals: &[AnalyticsInterval]) -> Vec<i64> {
        intervals.iter().map(|interval| interval.from_ms).collect()
    }

    #[test]
    fn intervals_are_read_as_they_were_written_and_kept_as_long_as_configured() {
        let directory = tempfile::tempdir().expect("a directory");
        let archive = Archive::new(directory.path().join("analytics"), Duration::from_secs(3 * 86_400));
        assert_eq!(archive.read(0, i64::MAX, 10).expect("nothing is there"), []);
        for days in [10, 11, 12, 13] {
            archive.append(&interval(days * DAY_MS)).expect("it is written");
        }
        assert_eq!(
            starts(&archive.read(0, i64::MAX, 10).expect("they are read")),
            [11, 12, 13].map(|day| day * DAY_MS)
        );
        assert_eq!(archive.read(12 * DAY_MS, i64::MAX, 1).expect("it is read"), [interval(12 * DAY_MS)]);
        assert_eq!(starts(&archive.read(0, 12 * DAY_MS, 10).expect("it is read")), [11 * DAY_MS]);
    }

    #[test]
    fn a_line_that_was_cut_short_spoils_no_other() {
        let directory = tempfile::tempdir().expect("a directory");
        let archive = Archive::new(directory.path().to_owned(), Duration::from_secs(86_400));
        archive.append(&interval(0)).expect("it is written");
        let file = directory.path().join("1970-01-01.jsonl");
        let whole = fs::read(&file).expect("it is there");
        fs::write(&file, [&whole[..], &whole[..whole.len() / 2]].concat()).expect("it is cut short");
        archive.append(&interval(300_000)).expect("it is written");
        assert_eq!(starts(&archive.read(0, i64::MAX, 10).expect("they are read")), [0, 300_000]);
    }
}
