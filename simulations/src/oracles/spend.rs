//! Checks that a report counts no call twice, and includes every call that was acknowledged or reported before.

use std::collections::BTreeSet;

use tollgate_ledger::SpendRow;

use super::Violation;

/// Each call has its own user, which identifies it in reports.
#[derive(Default)]
pub(crate) struct Spend {
    /// The calls that every later report must include.
    pub(crate) durable: BTreeSet<String>,
}

impl Spend {
    /// Judges a report by user.
    pub(crate) fn judge(&mut self, rows: Vec<SpendRow>) -> Result<(), Violation> {
        let violation = |how| Err(Violation { promise: "spend counts exactly once", how });
        if let Some(row) = rows.iter().find(|row| row.amount.calls != 1) {
            return violation(format!("call {} counts {} times", row.labels.user, row.amount.calls));
        }

        let reported = rows.into_iter().map(|row| row.labels.user).collect();
        if let Some(call) = self.durable.difference(&reported).next() {
            return violation(format!("call {call} is missing"));
        }
        self.durable = reported;
        Ok(())
    }
}
