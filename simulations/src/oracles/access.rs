//! Checks that every node accepts a token from its acknowledged creation until its revocation is requested, and rejects
//! it once the revocation is acknowledged. A join token must admit only one node.

use super::Violation;
use crate::access::Access;

pub(super) fn judge(access: &Access) -> Vec<Violation> {
    let violation = |how: &String| Violation { promise: "only who may is let in", how: how.clone() };
    access.broken.iter().map(violation).collect()
}
