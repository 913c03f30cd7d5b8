//! Renders the output of `tollgate mode` and `sizing`.

use tollgate_api::{GuardEvent, GuardSubject, ModeAnswer, NodeMode};

use crate::command::table;

/// Maximum number of changes shown. `--json` prints all of them.
const SHOWN: usize = 10;

/// Renders the mode, followed by recent mode, circuit breaker and sizing changes.
pub(super) fn render(answer: &ModeAnswer, is_terminal: bool) -> String {
    let name = match answer.mode {
        NodeMode::Normal => "normal",
        NodeMode::Reduced => "reduced",
        NodeMode::Emergency => "emergency",
    };

    let chosen = if answer.chosen_until_ms.is_some() { ", manual override" } else { "" };
    let frozen = if answer.sizes_frozen { ", sizes frozen" } else { "" };
    let mut text = format!("{name}{chosen}{frozen}\n");
    if !answer.history.is_empty() {
        let header = ["SUBJECT", "FROM", "TO", "CALLS", "FAILED", "BY"];
        text += &table::render(header, answer.history.iter().take(SHOWN).map(event_row), is_terminal);
    }
    text
}

fn event_row(event: &GuardEvent) -> [String; 6] {
    [
        match event.subject {
            GuardSubject::Mode => "mode".to_owned(),
            GuardSubject::Sizing => "sizing".to_owned(),
            GuardSubject::Breaker => event.breaker.clone().unwrap_or_default(),
        },
        event.from.clone(),
        event.to.clone(),
        event.calls.to_string(),
        event.failed_calls.to_string(),
        event.by.clone().unwrap_or_else(|| "-".to_owned()),
    ]
}
