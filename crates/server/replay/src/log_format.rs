//! Selects the parser for each access log format.

use std::str::FromStr;

use super::json_line;
use super::log_line::{LineProblem, LogLine};
use super::template::Template;

/// The value of `--format`.
#[derive(Clone, Debug)]
pub(super) enum LogFormat {
    /// Detects text or JSON for each line.
    Auto,
    /// The common or the combined format, with or without a virtual host in front.
    Text,
    /// One JSON object per line.
    Json,
    /// An nginx `log_format` pattern.
    Custom(Template),
}

impl FromStr for LogFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "auto" => Ok(Self::Auto),
            "combined" | "common" | "vhost_combined" => Ok(Self::Text),
            "json" | "caddy" | "traefik" | "envoy" => Ok(Self::Json),
            _ if text.contains('$') => text.parse().map(Self::Custom),
            _ => Err("expected auto, combined, common, vhost_combined, json, or a pattern with $variables".to_owned()),
        }
    }
}

impl LogFormat {
    /// Reads a line, and passes its fields to `take`.
    ///
    /// # Errors
    /// Fails if the line does not match the format.
    pub(super) fn read<T>(&self, line: &str, take: impl FnOnce(&LogLine<'_>) -> T) -> Result<T, LineProblem> {
        match self {
            Self::Text => Ok(take(&LogLine::parse(line)?)),
            Self::Json => Ok(take(&json_line::fields(line)?.line()?)),
            Self::Custom(template) => Ok(take(&template.fields(line)?.line()?)),
            Self::Auto if json_line::object(line).is_some() => Self::Json.read(line, take),
            Self::Auto => Self::Text.read(line, take),
        }
    }
}
