//! Adapts a new definition of a limit to the present one, where a difference would needlessly refill its buckets.

use tollgate_limiter::{Limit, Planted};

use crate::state::{Change, ClusterState};

impl ClusterState {
    /// Makes the limits of a change keep their buckets. The leader calls this before it proposes the change, so that
    /// the entry means the same whatever release applies it.
    pub fn keep_buckets(&self, change: &mut Change) {
        let keep = |limit: &mut Limit| {
            if let Some((_, present)) = self.limits().get(limit.name.as_str()) {
                adopt_counting(limit, present);
            }
        };
        if let Change::Signed(signed) = change {
            self.keep_buckets(&mut signed.change);
        } else if let Change::PutLimit(limit) = change {
            keep(limit);
        } else if let Change::PutLimits(limits) = change {
            limits.iter_mut().for_each(keep);
        } else if let Change::ApplyFile(node, file) = change {
            for limit in &mut file.limits {
                // An unedited limit must match its recorded form, or it would undo later changes made through the API.
                let recorded = self.in_file(*node, &limit.name);
                if let Some(recorded) = recorded {
                    adopt_counting(limit, recorded);
                }
                if recorded != Some(limit) {
                    keep(limit);
                }
            }
        }
    }
}

fn adopt_counting(limit: &mut Limit, model: &Limit) {
    // Bucket keys depend on the order of the labels.
    if limit.by.len() == model.by.len() && model.by.iter().all(|label| limit.by.contains(label)) {
        limit.by.clone_from(&model.by);
    }

    // A ban needs no algorithm of its own, and one of another kind would reset the usage.
    if limit.is_ban && !Planted::BanRefills.is_made() {
        limit.algorithm = model.clone().at_load(1_000).algorithm;
        limit.adaptive = limit.adaptive.as_ref().map(|_| Box::new(limit.algorithm));
    }
}
