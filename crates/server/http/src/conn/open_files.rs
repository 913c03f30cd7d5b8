//! Bounds connections by the files that the process may have open: storage and the other nodes must never lack one, for a log that cannot
//! be written counts as a failed disk.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Files kept for storage, the other nodes and alerts.
const RESERVED: u64 = 256;

/// Raises the number of files that the process may have open as far as it may itself. Returns how many of `most` connections leave
/// enough for all else.
pub(crate) fn room_for_connections(most: usize) -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let files = if raised.is_ok() { maximum } else { current };
    let room = connections_within(files, most);
    if room < most {
        tracing::warn!(
            files,
            connections = room,
            "takes fewer connections than it could: few files may be open (ulimit -n, LimitNOFILE)"
        );
    }
    room
}

/// The part of `most` connections that fits into so many open `files` (`None`: any number): all but those that are kept, at least half.
fn connections_within(files: Option<u64>, most: usize) -> usize {
    let room = files.map_or(u64::MAX, |files| files.saturating_sub(RESERVED).max(files / 2));
    usize::try_from(room).unwrap_or(usize::MAX).min(most).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_files_for_storage_and_nodes() {
        let cases = [
            (None, 10_000),
            (Some(u64::MAX), 10_000),
            (Some(20_000), 10_000),
            (Some(10_256), 10_000),
            (Some(10_255), 9_999),
            (Some(1_024), 768),
            (Some(512), 256),
            (Some(100), 50),
            (Some(0), 1),
        ];
        for (files, expected) in cases {
            assert_eq!(connections_within(files, 10_000), expected, "{files:?} files");
        }
    }
}
