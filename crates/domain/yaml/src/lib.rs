//! Parses the YAML and JSON that people write: the configuration, limits on the command line, and Envoy's rules.
//!
//! [`read_file`] builds a tree of [`Node`]s that records the source location of each value, and [`Node::read`] converts
//! it to a type. An error is one line with the location, the key and the fix. It never quotes a value, because any
//! value may be a misplaced secret.

#![warn(missing_docs)]

mod deserializer;
mod error;
mod node;
mod parser;
mod quoting;

pub use error::{Place, SourceError};
pub use node::{FILE_SUFFIX, Node, Value};
pub use parser::{read_documents, read_file};
