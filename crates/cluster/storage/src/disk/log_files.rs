//! Wraps raft-engine's default file system to skip syncs during a panic.
//!
//! raft-engine panics when a sync fails, and syncs each of its two queues when it is dropped. On a failed disk the
//! second panic would come while the first unwinds, which aborts the process.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread;

use raft_engine::env::{DefaultFileSystem, FileSystem, Handle, Permission};

/// The file system of the log.
pub(super) struct LogFiles;

/// An open log file.
pub(super) struct LogHandle(Arc<<DefaultFileSystem as FileSystem>::Handle>);

impl Handle for LogHandle {
    fn sync(&self) -> io::Result<()> {
        // Only destructors run during a panic, and they acknowledge nothing.
        if thread::panicking() { Ok(()) } else { self.0.sync() }
    }

    fn truncate(&self, offset: usize) -> io::Result<()> {
        self.0.truncate(offset)
    }

    fn file_size(&self) -> io::Result<usize> {
        self.0.file_size()
    }
}

impl FileSystem for LogFiles {
    type Handle = LogHandle;
    type Reader = <DefaultFileSystem as FileSystem>::Reader;
    type Writer = <DefaultFileSystem as FileSystem>::Writer;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<LogHandle> {
        DefaultFileSystem.create(path).map(Arc::new).map(LogHandle)
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<LogHandle> {
        DefaultFileSystem.open(path, permission).map(Arc::new).map(LogHandle)
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        DefaultFileSystem.delete(path)
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        DefaultFileSystem.rename(from, to)
    }

    fn new_reader(&self, handle: Arc<LogHandle>) -> io::Result<Self::Reader> {
        DefaultFileSystem.new_reader(Arc::clone(&handle.0))
    }

    fn new_writer(&self, handle: Arc<LogHandle>) -> io::Result<Self::Writer> {
        DefaultFileSystem.new_writer(Arc::clone(&handle.0))
    }
}
