//! Typed tables over an ordered map of bytes.
//!
//! The map stores replicated state that is too large for memory. State machines access it through [`Store`], backed by
//! a file. All tables of a state share one map. Each key starts with its [`Table`]'s byte and sorts by its components.
//!
//! The feature `testing` adds `MemoryStore`.

#![warn(missing_docs)]

mod extensible;
mod key;
#[cfg(any(test, feature = "testing"))]
mod memory_store;
mod store;
mod table;

pub use extensible::{Extended, Extensible};
pub use key::Key;
#[cfg(any(test, feature = "testing"))]
pub use memory_store::MemoryStore;
pub use store::{Read, Store, StoreError, Visit};
pub use table::Table;
