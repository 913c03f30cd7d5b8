//! Typed tables over an ordered map of bytes.
//!
//! A replicated state that is too large for memory is kept in such a map. What changes it works on a [`Store`] and does not know whether that is
//! a file or [`MemoryStore`]. All tables of a state share one map: a key begins with the byte of its [`Table`], and sorts as its parts do.

#![warn(missing_docs)]

mod key;
mod memory_store;
mod store;
mod table;

pub use key::Key;
pub use memory_store::MemoryStore;
pub use store::{Read, Store, StoreError, Visit};
pub use table::Table;
