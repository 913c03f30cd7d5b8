//! `FLUSHDB` and `FLUSHALL`, which delete the counters of all callers.

use tollgate_api_service::ApiService;
use tollgate_limiter::{CounterFilter, Database};
use tollgate_node::acting_for;

use crate::arguments::is_flush_mode;
use crate::error::CommandError;
use crate::frames::Words;
use crate::replies::Replies;
use crate::session::Session;

/// Deletes the counters of one database, or of all. Like Redis's `SYNC`, it replies once they are gone.
pub(crate) async fn flush(
    api_service: &ApiService,
    session: &Session<'_>,
    database: Option<Database>,
    words: Words<'_>,
    replies: &mut Replies,
) -> Result<(), CommandError> {
    if !is_flush_mode(words) {
        return Err(CommandError::invalid("syntax error"));
    }
    let deletion = api_service.delete_counters(CounterFilter { database, outlives_ms: None });
    acting_for(session.authorize_admin()?, deletion).await?;
    replies.status("OK");
    Ok(())
}
