//! Commits transitions, notifications and digests to the alert ledger, one entry at a time.

use std::sync::Arc;

use tollgate_alerts::{AlertOptions, Applied as LedgerApplied, Content, Entry, Message, Transition};
use tollgate_peers::environment::Event;

use super::{AlertMsg, AlertState, Evaluation};
use crate::alerts::ledger::write;

/// Maximum transitions per entry. Notifications are planned only once no transition remains.
const MAX_TRANSITIONS: usize = 500;

impl AlertState {
    /// Commits the daily digest. Returns `false` if none is due.
    pub(super) fn write_digest(&mut self) -> bool {
        let Some(evaluation) = &self.evaluation else { return false };
        let Some(schedule) = &evaluation.options.digest else { return false };
        let at_ms = evaluation.clock.now_ms();
        let entry = self.args.group.state().read(|state| {
            let ledger = state.alerts();
            let day = schedule.due(at_ms, ledger.digested())?;

            // A cluster's first entry only records the day. Digests start the day after.
            let content = ledger.digested().map(|_| Content::Digest(ledger.digest(&day)));
            let message = content.map(|content| Message { receiver: schedule.to.clone(), at_ms, content });
            Some(Entry::Digest { day, messages: message.into_iter().collect() })
        });

        entry.map(|entry| self.write(entry)).is_some()
    }

    /// Commits pending transitions. The last batch also carries the notifications.
    pub(super) fn write_transitions(&mut self) {
        let Some(evaluation) = &mut self.evaluation else { return };
        let count = evaluation.transitions.len().min(MAX_TRANSITIONS);
        let transitions: Vec<Transition> = evaluation.transitions.drain(..count).collect();
        let (at_ms, is_all) = (evaluation.clock.now_ms(), evaluation.transitions.is_empty());
        let AlertOptions { rules, policy, .. } = &evaluation.options;

        // Messages depend on the final ledger state, so plan them only with the last batch of transitions.
        let (after, messages) = self.args.group.state().read(|state| {
            let ledger = state.alerts();
            let after = ledger.advances();
            let messages = match (is_all && !state.is_paused(), transitions.is_empty()) {
                (false, _) => Vec::new(),
                (true, true) => ledger.plan(rules, policy, at_ms),
                (true, false) => {
                    let mut next = ledger.clone();
                    let transitions = transitions.clone();
                    next.apply(&Entry::Advance { after, at_ms, transitions, messages: Vec::new() });
                    next.plan(rules, policy, at_ms)
                }
            };

            (after, messages)
        });

        if !transitions.is_empty() || !messages.is_empty() {
            self.write(Entry::Advance { after, at_ms, transitions, messages });
        }
    }

    fn write(&mut self, entry: Entry) {
        let Some(evaluation) = &mut self.evaluation else { return };
        debug_assert!(evaluation.writing.is_none(), "another ledger write is in flight");
        self.entries += 1;
        let number = self.entries;
        evaluation.writing = Some(number);
        let (group, leadership) = (Arc::clone(&self.args.group), evaluation.leadership);
        let (events, myself) = (Arc::clone(&self.args.environment.events), self.myself.clone());
        tokio::spawn(async move {
            events.on(Event::Alerting);

            // A separate task, so that a panic is reported as a failed write.
            let written = tokio::spawn(async move { write(&group, leadership, entry).await }).await;
            let is_written = matches!(written, Ok(Some(LedgerApplied::Done)));
            if is_written {
                events.on(Event::Alerted);
            }

            drop(myself.cast(AlertMsg::Written(number, is_written)));
        });
    }

    /// Handles the result of a write. After a failure, evaluation restarts from the committed state.
    pub(super) fn written(&mut self, number: u64, is_written: bool) {
        // Ignore writes of an abandoned evaluation.
        let is_awaited = |evaluation: &&mut Evaluation| evaluation.writing == Some(number);
        let Some(evaluation) = self.evaluation.as_mut().filter(is_awaited) else { return };
        let leadership = evaluation.leadership;

        evaluation.writing = None;
        evaluation.advances = self.args.group.state().read(|state| state.alerts().advances());

        // A failed write may still have changed the ledger, so reload it.
        if !is_written {
            let Some(before) = self.evaluation.take() else { return };
            self.evaluation = Some(self.start_evaluation(leadership, before.options.clone(), Some(before)));
        } else if evaluation.transitions.is_empty() {
            self.deliver();
        } else {
            self.write_transitions();
        }
    }
}
