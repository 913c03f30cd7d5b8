//! Fill levels of queues.

/// Fill level of a bounded queue.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct QueueFill {
    /// The number of queued requests.
    pub length: u64,
    /// The queue's capacity; at least 1.
    pub limit: u64,
}

impl QueueFill {
    pub fn new(length: usize, limit: usize) -> Self {
        let (length, limit) = (length as u64, limit as u64);
        Self { length: length.min(limit), limit }
    }

    /// Returns the fullest queue relative to its capacity, or an empty one if `fills` is empty.
    pub fn fullest(fills: impl IntoIterator<Item = Self>) -> Self {
        let share = |fill: &Self| fill.length.saturating_mul(1_000_000) / fill.limit.max(1);
        fills.into_iter().max_by_key(share).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fullest_queue_is_chosen_relative_to_its_capacity() {
        let fills = [(900, 16_384), (700, 1_024), (5_000, 65_536)].map(|(length, limit)| QueueFill::new(length, limit));
        assert_eq!(QueueFill::fullest(fills), QueueFill { length: 700, limit: 1_024 });
        assert_eq!(
            QueueFill::new(2_000, 1_024),
            QueueFill { length: 1_024, limit: 1_024 },
            "a rejected request is not queued"
        );
        assert_eq!(QueueFill::fullest([]), QueueFill::default());
    }
}
