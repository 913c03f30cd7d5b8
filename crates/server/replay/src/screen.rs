//! Detects the width and color support of standard output.

use std::io::IsTerminal;

/// Maximum plot width, also used for pipes.
const MOST_COLUMNS: usize = 100;

/// Minimum plot width.
const FEWEST_COLUMNS: usize = 40;

/// Capabilities of the output device.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Screen {
    /// Width in characters, 40 to 100.
    pub(super) columns: usize,
    pub(super) has_colour: bool,
    /// True for a terminal, where tables have ruled lines.
    pub(super) is_terminal: bool,
}

impl Screen {
    /// Detects the capabilities of standard output.
    pub(super) fn of_stdout() -> Self {
        let is_terminal = std::io::stdout().is_terminal();

        // Any non-empty value disables color: https://no-color.org
        let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        let columns = rustix::termios::tcgetwinsize(std::io::stdout()).ok().map(|size| usize::from(size.ws_col));
        let columns = columns.filter(|columns| *columns > 0).unwrap_or(MOST_COLUMNS);
        Self { columns: columns.clamp(FEWEST_COLUMNS, MOST_COLUMNS), has_colour: is_terminal && !no_color, is_terminal }
    }
}
