//! Full backups: the node that takes one copies each state from its leader.

pub(crate) mod attempts;
pub(crate) mod exports;
pub(crate) mod stream;
