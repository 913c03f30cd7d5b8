//! Test helpers that write logs and configurations to files and replay them.

use std::path::PathBuf;

use clap::Parser;
use tempfile::TempDir;
use tollgate_limiter::{Limit, ShardTime};

use crate::arguments::ReplayArgs;
use crate::error::ReplayError;
use crate::screen::Screen;
use crate::{log_time, run_to};
use tollgate_config::{Config, Flags};

/// Output to a pipe.
pub(super) const PIPE: Screen = Screen { columns: 60, has_colour: false, is_terminal: false };

#[derive(Parser)]
struct Cli {
    #[command(flatten)]
    args: ReplayArgs,
}

/// A directory for the files of one test, and replays in it.
pub(super) struct Workspace {
    directory: TempDir,
}

impl Workspace {
    pub(super) fn new() -> Self {
        Self { directory: tempfile::tempdir().expect("a temporary directory") }
    }

    /// A workspace with `files`, each a name and what it holds.
    pub(super) fn with(files: &[(&str, &str)]) -> Self {
        let workspace = Self::new();
        files.iter().for_each(|(name, text)| workspace.put(name, text.as_bytes()));
        workspace
    }

    pub(super) fn put(&self, name: &str, bytes: &[u8]) {
        std::fs::write(self.path(name), bytes).expect("a file in a temporary directory");
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Runs a replay and returns its report without this directory's path. An argument `@name` is a file in it.
    pub(super) fn replay(&self, arguments: &str) -> Result<String, String> {
        self.replay_on(arguments, PIPE)
    }

    pub(super) fn replay_on(&self, arguments: &str, screen: Screen) -> Result<String, String> {
        let mut out = Vec::new();
        let result = run_to(&self.parse(arguments), screen, &mut out);
        let text = String::from_utf8(out).expect("a report is UTF-8");
        let directory = format!("{}/", self.directory.path().display());
        result
            .map(|()| text.replace(&directory, ""))
            .map_err(|error: ReplayError| error.to_string().replace(&directory, ""))
    }

    fn parse(&self, arguments: &str) -> ReplayArgs {
        let word = |word: &str| match word.strip_prefix('@') {
            Some(file) => self.path(file).display().to_string(),
            None => word.to_owned(),
        };
        Cli::parse_from(std::iter::once("replay".to_owned()).chain(arguments.split_whitespace().map(word))).args
    }
}

/// The limits that a configuration file with this text sets.
pub(super) fn limits(yaml: &str) -> Vec<Limit> {
    let workspace = Workspace::with(&[("tollgate.yaml", yaml)]);
    let flags = Flags { config: Some(workspace.path("tollgate.yaml")), ..Flags::default() };
    Config::load(&flags, []).expect("a legal configuration").limits
}

/// The instant that a log writes as `text`.
pub(super) fn at(text: &str) -> ShardTime {
    log_time::parse(text).expect("a time of a log")
}
