//! API tokens, their scopes, and their prefix and label bindings. The crate does no I/O: callers supply time and
//! randomness.
//!
//! A client holds a [`Credential`], and the cluster stores a [`Token`] with its keyed hash. [`Tokens`] verifies
//! credentials. [`AnonymousAccess`] defines the permissions of clients without a token.

#![warn(missing_docs)]

mod anonymous;
mod credential;
mod failures;
mod scope;
pub mod secrets;
mod session;
mod token;
mod tokens;

pub use anonymous::AnonymousAccess;
pub use credential::{Credential, TokenKey};
pub use failures::FailedAttempts;
pub use scope::{Scope, Scopes};
pub use session::{SESSION_LIFETIME_MS, Session, SessionKey};
pub use token::Token;
pub use tokens::{ENDED_SESSION, FIRST_TOKEN_ID, MAX_TOKENS, Rejection, Tokens};
