//! Detects the faults that no write reveals: a disk that fills while the node is idle, and deletion or replacement of the
//! data directory. Writes to open files would otherwise succeed, but be lost on restart.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use super::data_directory::DataDirectory;
use super::log_scan::newest_file;
use super::shared::{Part, Shared};
use super::worker::Worker;
use crate::Promise;

/// The interval between checks. Each check costs a few system calls.
const INTERVAL: Duration = Duration::from_millis(250);

/// Maximum requests for an immediate check. Further ones are rejected.
const QUEUE_LIMIT: usize = 64;

/// Starts the watcher thread. It marks the storage as failed if a required path disappears, and maintains the reserve.
/// Each promise that it receives resolves after a check.
pub(super) fn start(directory: &Arc<DataDirectory>, shared: &Arc<Shared>) -> io::Result<Worker<Promise>> {
    let newest = newest_file(&directory.log()).map_err(io::Error::other)?;
    let (watch, health) = (DirectoryWatch { directory: Arc::clone(directory), newest }, Arc::clone(shared));
    shared.reserve.refill();
    let serve = move |requests, _| watch.serve(&requests, &health);
    Worker::start("tollgate-watch", QUEUE_LIMIT, Part::Directory, Arc::clone(shared), serve)
}

struct DirectoryWatch {
    directory: Arc<DataDirectory>,
    /// The active log file at the last check.
    newest: Option<PathBuf>,
}

impl DirectoryWatch {
    fn serve(mut self, requests: &Receiver<Promise>, shared: &Shared) {
        loop {
            let request = requests.recv_timeout(INTERVAL);
            if matches!(request, Err(RecvTimeoutError::Disconnected)) {
                return;
            }
            if let Some(path) = self.lost() {
                return shared.fail(Part::Directory, &format!("{} was deleted or replaced", path.display()));
            }
            shared.reserve.refill();
            shared.check_space();
            if let Ok(promise) = request {
                promise.resolve(Ok(()));
            }
        }
    }

    /// Returns a required path that is missing, if any. Ignores other errors, such as too many open files.
    fn lost(&mut self) -> Option<PathBuf> {
        let is_gone = |path: &Path| path.try_exists().is_ok_and(|exists| !exists);
        if let Some(lost) = self.directory.lost_lock().or(Some(self.directory.state()).filter(|state| is_gone(state))) {
            return Some(lost);
        }

        // A log file is recycled only once newer files exist, so list the directory after checking for the file.
        let is_newest_gone = self.newest.as_deref().is_some_and(is_gone);
        let listed = newest_file(&self.directory.log()).ok()?;
        if listed > self.newest {
            self.newest = listed;
            return None;
        }
        self.newest.clone().filter(|_| is_newest_gone)
    }
}
