//! Clients that decide by themselves let no more pass than their limit allows, whether they die, pause or come back.

use super::Violation;
use super::admission;
use super::charges::Leaders;
use crate::slices::SlicedClients;

pub(super) fn judge(clients: &SlicedClients, leaders: &Leaders) -> Option<Violation> {
    admission::judge_granted(clients.limit.as_ref()?, &clients.passed, leaders)
}
