//! Keys for the metadata that a Raft group stores with its log.

/// The key of a group's metadata value. The storage treats values as opaque bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MetadataKey {
    /// The term and candidate that the replica last voted for. Must be synced before the vote is sent.
    Vote,
    /// The last log position known to be committed. Losing its latest value costs a longer replay, nothing else.
    Committed,
    /// The last log position that was purged.
    Purged,
    /// The node's identity. Only in the metadata group.
    Identity,
    /// The data generations of this node and its peers. Only in the metadata group.
    Generations,
    /// For a replica that joined without data, the position that a log must reach before it can win this replica's
    /// vote.
    Fence,
    /// The limits in a joiner's configuration that the cluster did not have. Only in the metadata group.
    IgnoredLimits,
}

impl MetadataKey {
    /// All metadata keys.
    pub const ALL: [Self; 7] = [
        Self::Vote,
        Self::Committed,
        Self::Purged,
        Self::Identity,
        Self::Generations,
        Self::Fence,
        Self::IgnoredLimits,
    ];

    /// Returns the key's on-disk code. Never change or reuse a code. Code 8 is retired.
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Vote => 1,
            Self::Committed => 2,
            Self::Purged => 3,
            Self::Identity => 4,
            Self::Generations => 5,
            Self::Fence => 6,
            Self::IgnoredLimits => 7,
        }
    }
}
