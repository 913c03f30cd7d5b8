//! Tokens of clients: their scopes, and the prefixes and labels to which they are bound. Pure: the time and random bits are passed in.
//!
//! A token is a [`Credential`] in the hands of a client, and a [`Token`] here, which holds a keyed hash of it. [`Tokens`] judges credentials;
//! [`AnonymousAccess`] says what a client may do that has none.

#![warn(missing_docs)]

mod anonymous;
mod credential;
mod failures;
mod scope;
pub mod secrets;
mod token;
mod tokens;

pub use anonymous::AnonymousAccess;
pub use credential::{Credential, TokenKey};
pub use failures::FailedAttempts;
pub use scope::{Scope, Scopes};
pub use token::Token;
pub use tokens::{MAX_TOKENS, Rejection, Tokens};
