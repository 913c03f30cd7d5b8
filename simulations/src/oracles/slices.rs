//! Checks that clients with slices stay within their limit when they crash, pause or resume.

use super::Violation;
use super::admission;
use super::charges::Leaders;
use crate::slices::SlicedClients;

pub(super) fn judge(clients: &SlicedClients, leaders: &Leaders) -> Option<Violation> {
    admission::judge_granted(clients.limit.as_ref()?, &clients.passed, leaders)
}
