//! Attributes cluster changes to their author, for the audit trail.

use tollgate_metadata::audit::Author;

tokio::task_local! {
    static AUTHOR: Author;
}

/// Runs `task`, recording `author` in the log entry of each change that it makes.
pub async fn acting_for<T>(author: Author, task: impl Future<Output = T>) -> T {
    AUTHOR.scope(author, task).await
}

/// Returns the current task's author, or `None` for the cluster's internal changes.
pub(crate) fn author() -> Option<Author> {
    AUTHOR.try_with(Clone::clone).ok()
}
