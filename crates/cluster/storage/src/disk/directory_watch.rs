//! Detects deletion or replacement of the data directory. Writes to open files would otherwise succeed, but be lost on
//! restart.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::data_directory::DataDirectory;
use super::log_scan::newest_file;
use super::shared::{Part, Shared};
use super::worker::{StopSignal, Worker};
use crate::StorageHealth;

/// The interval between checks. Each check costs a few system calls.
const INTERVAL: Duration = Duration::from_millis(250);

/// Starts the watcher thread, which takes no requests. It marks the storage as failed if a required path disappears.
pub(super) fn start(directory: &Arc<DataDirectory>, shared: &Arc<Shared>) -> io::Result<Worker<()>> {
    let newest = newest_file(&directory.log()).map_err(io::Error::other)?;
    let mut watch = DirectoryWatch { directory: Arc::clone(directory), newest };
    let health = Arc::clone(shared);
    Worker::start("tollgate-watch", 0, Part::Directory, Arc::clone(shared), move |_, stop_signal: StopSignal| {
        while stop_signal.wait(INTERVAL).is_ok() {
            if let Some(path) = watch.lost() {
                let reason = format!("{} was deleted or replaced", path.display());
                return health.set_health(Part::Directory, StorageHealth::Failed { reason });
            }
        }
    })
}

struct DirectoryWatch {
    directory: Arc<DataDirectory>,
    /// The active log file at the last check.
    newest: Option<PathBuf>,
}

impl DirectoryWatch {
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
