//! Mirrors batch progress in the legacy batch service's format: `req.count` and `res.count` in the hash `batch:<id>`.

use std::collections::BTreeMap;

use redis::Pipeline;
use tollgate_jobs::BatchId;
use tollgate_jobs::query::{Found, Query};
use tollgate_node::Node;

/// TTL of a hash in seconds: seven days, like the retention of results.
const TTL_S: u64 = 7 * 86_400;

/// Number of recent batches queried per job group.
const LATEST: usize = 200;

/// Total and completed message counts, by batch.
pub(crate) type Counts = BTreeMap<BatchId, (u32, u32)>;

/// Returns the counts of recent batches in the groups that this node leads. Includes older batches that were incomplete
/// when last written.
pub(crate) async fn counts(node: &Node, told: &Counts) -> Counts {
    let mut counts = Counts::new();
    for group in (0..node.jobs().groups() as u8).filter(|group| node.jobs().leads(*group)) {
        if let Ok(Found::Batches(batches)) = node.jobs().query(group, Query::Batches(None, LATEST)).await {
            let count = |progress: &tollgate_jobs::Progress| (progress.messages(), progress.ended.total());
            counts.extend(batches.iter().map(|(batch, progress)| (batch.submitted.id, count(progress))));
            let is_left = |(id, (requests, responses)): &(&BatchId, &(u32, u32))| {
                id.group() == group && responses < requests && !counts.contains_key(*id)
            };
            let left: Vec<BatchId> = told.iter().filter(is_left).map(|(id, _)| *id).collect();
            for id in left {
                let Ok(Found::Batches(found)) = node.jobs().query(group, Query::Batch(id)).await else { continue };
                counts.extend(found.iter().map(|(_, progress)| (id, count(progress))));
            }
        }
    }
    counts
}

/// Builds the commands that write the changed counts.
pub(crate) fn write(told: &Counts, now: &Counts) -> Pipeline {
    let mut commands = Pipeline::new();
    commands.ignore_errors();
    for (batch, (requests, responses)) in now.iter().filter(|(batch, counts)| told.get(*batch) != Some(*counts)) {
        let key = format!("batch:{batch}");
        commands.hset_multiple(&key, &[("req.count", requests), ("res.count", responses)]);
        commands.expire(&key, TTL_S as i64);
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_has_changed_is_written() {
        let (one, other) = (BatchId::new(1, 0, 1), BatchId::new(2, 0, 2));
        let told = Counts::from([(one, (2, 1)), (other, (3, 3))]);
        let written = write(&told, &Counts::from([(one, (2, 2)), (other, (3, 3))])).get_packed_pipeline();
        let text = String::from_utf8_lossy(&written);
        assert!(text.contains(&format!("batch:{one}")) && text.contains("res.count"), "{text}");
        assert!(!text.contains(&other.to_string()), "{text}");
    }
}
