//! Chooses how to read a path with parameters.
//!
//! A servlet container serves `/api;a/orders` as `/api/orders`. To other servers, `/files/a;b.zip` names a ZIP file.
//! Tollgate does not know the server, so it takes the reading with which the visitor avoids no limit.

use std::sync::Arc;

use tollgate_limiter::{Limit, Limits};
use tollgate_node::Request;

use crate::forward_auth::subrequest::Ambiguous;

/// Returns one of two readings of a request. Fails if each has a limit that the other lacks.
///
/// It prefers the path without parameters, so that they do not select a new bucket.
pub(super) fn stricter<'a>(
    limits: &Limits,
    written: Request<'a>,
    stripped: Request<'a>,
) -> Result<Request<'a>, Ambiguous> {
    let applying = |request: &Request<'_>| {
        let mut applying = Vec::new();
        let label = |name: &str| request.label(name);
        limits.select(request.prefix, request.costs, label, |selected| applying.push(Arc::clone(selected.limit())));
        applying
    };
    let (of_written, of_stripped) = (applying(&written), applying(&stripped));
    let has = |limits: &[Arc<Limit>], limit: &Limit| limits.iter().any(|other| other.name == limit.name);

    // A limit that matches but is replaced counts as kept. Otherwise, `/login;jsessionid=1` would be ambiguous if a
    // limit on `/login` replaced that of the whole site. With `..;`, however, a visitor could choose the replacement.
    let leaves_its_folder = written.label("path").is_some_and(|path| path.contains("/..;"));
    let is_kept = |limit: &Arc<Limit>| {
        has(&of_stripped, limit) || !leaves_its_folder && limit.matches(stripped.prefix, |name| stripped.label(name))
    };
    if of_written.iter().all(is_kept) {
        Ok(stripped)
    } else if of_stripped.iter().all(|limit| has(&of_written, limit)) {
        Ok(written)
    } else {
        Err(Ambiguous)
    }
}
