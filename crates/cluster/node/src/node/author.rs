//! On whose behalf a task changes the cluster.

use tollgate_metadata::audit::Author;

tokio::task_local! {
    static AUTHOR: Author;
}

/// Has all changes that `task` asks for be written down with their author, in the entry that makes each.
pub async fn acting_for<T>(author: Author, task: impl Future<Output = T>) -> T {
    AUTHOR.scope(author, task).await
}

/// The author of what this task changes; `None` for what the cluster does by itself.
pub(crate) fn author() -> Option<Author> {
    AUTHOR.try_with(Clone::clone).ok()
}
