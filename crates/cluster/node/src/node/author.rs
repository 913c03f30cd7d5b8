//! Attributes cluster changes to their author, for the audit trail.

use tollgate_metadata::audit::Author;
use tollgate_raft::NodeId;

const CONFIGURATION: &str = "configuration of node ";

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

/// Returns the author of the changes that a node's configuration makes. Stored audit entries are recognized by its name.
pub fn configuration_author(node: NodeId) -> Author {
    Author { name: format!("{CONFIGURATION}{node}"), address: None, token: None }
}

/// Returns whether `author` is the configuration of any node.
pub(crate) fn is_configuration(author: &Author) -> bool {
    author.token.is_none() && author.name.starts_with(CONFIGURATION)
}
