//! Admits requests from units that this node has reserved in advance.

pub mod prefetcher;
pub mod table;
