//! The result type and confirmation helper shared by the renderers.

use crate::Error;
use crate::command::outcome::Verdict;
use crate::reply::Reply;

/// The text and verdict of a parsed reply.
pub(super) type Rendered = (String, Verdict);

/// Returns `text` as a confirmation if the call succeeded.
pub(super) fn done(reply: &Reply, text: &str) -> Result<Rendered, Error> {
    reply.succeeded()?;
    Ok((format!("{text}\n"), Verdict::Yes))
}
