//! The log: its level, form and files.

use std::path::PathBuf;

use serde::Deserialize;
use tollgate_api::FieldError;
use tracing_subscriber::EnvFilter;

use super::checks::in_range;
use super::node::{Node, Value};

/// `log`: what is logged, how, and where. A text in its place is the filter.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a filter such as `info`, or a map of the settings of the log")]
pub struct Log {
    /// A level such as `info`, or a filter in the notation of `RUST_LOG`.
    pub filter: String,
    /// Form of each line.
    pub format: LogFormat,
    /// The file to write to, with the day added to its name; `None` for standard error.
    pub file: Option<PathBuf>,
    /// Days for which such files are kept, 1 to 366.
    pub keep: u32,
}

/// Form of a log line.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// An object a line.
    Json,
}

impl Default for Log {
    fn default() -> Self {
        Self { filter: "info".to_owned(), format: LogFormat::Text, file: None, keep: 7 }
    }
}

impl Log {
    pub(super) fn check(&self) -> Result<(), FieldError> {
        in_range("keep", &self.keep, &(1..=366))?;
        if self.file.as_ref().is_some_and(|file| file.file_name().is_none()) {
            return Err(FieldError::new("file", "must be a file such as `/var/log/tollgate/tollgate.log`"));
        }
        EnvFilter::try_new(&self.filter)
            .map(drop)
            .map_err(|_| FieldError::new("filter", "must be a filter such as `info` or `warn,tollgate_daemon=debug`"))
    }
}

/// Has a filter that stands for the whole section be one of its keys, so that variables can set the others beside it.
pub(super) fn expand(tree: &mut Node) -> Result<(), FieldError> {
    const SECTION: [&str; 1] = ["log"];
    match tree.at(&SECTION).map(|node| &node.value) {
        None | Some(Value::Map(_) | Value::Null) => Ok(()),
        Some(_) => {
            let filter = tree.take(&SECTION).expect("it was just there");
            tree.set(&["log", "filter"], filter)
        }
    }
}
