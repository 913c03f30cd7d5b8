//! A disk that a test may fill, or make read-only.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use tempfile::TempDir;

use crate::programs::succeeds;
use crate::require;

/// A small file system of its own, unmounted at the end.
pub struct SmallDisk {
    directory: TempDir,
}

impl SmallDisk {
    /// Requires permission to mount a file system, which takes root.
    pub fn mount(size_bytes: u64) -> Option<Self> {
        let directory = TempDir::new().expect("a temporary directory can be made");
        let size = format!("size={size_bytes}");
        let mounted = run("mount", &["-t", "tmpfs", "-o", &size, "tmpfs"], directory.path());
        require(mounted.map_err(|error| format!("root, to mount a file system: {error}")))?;
        Some(Self { directory })
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Remounts it read-only.
    pub fn make_read_only(&self) {
        // A process that another test starts inherits open log files, and keeps the disk busy for a moment.
        let is_read_only = (0..500).any(|_| {
            thread::park_timeout(Duration::from_millis(20));
            run("mount", &["-o", "remount,ro"], self.path()).is_ok()
        });
        assert!(is_read_only, "a mounted disk can be made read-only");
    }

    /// Takes all the space that is left.
    pub fn fill(&self) {
        let mut filler = fs::File::create(self.filler()).expect("a file can be made");
        while filler.write_all(&[0; 4096]).is_ok() {}
    }

    /// Gives the space back.
    pub fn free(&self) {
        fs::remove_file(self.filler()).expect("the filler is there");
    }

    fn filler(&self) -> PathBuf {
        self.path().join("filler")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        drop(run("umount", &["--lazy"], self.directory.path()));
    }
}

fn run(program: &str, arguments: &[&str], path: &Path) -> Result<(), String> {
    succeeds(Command::new(program).args(arguments).arg(path))
}
