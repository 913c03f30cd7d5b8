//! The versions of the state machine's behavior: see [`crate::extension`].

/// The rules by which a group applies its entries. Each includes the earlier ones. The numbers are stored.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Rules {
    /// Records have no extensions.
    Base = 0,
    /// From the first [`crate::Change::Extended`] on.
    Extended = 1,
    /// From the first [`crate::Change::Itemized`] on. A batch is billed for every attempt, and keeps its idempotency key for as
    /// long as its results.
    Itemized = 2,
}
