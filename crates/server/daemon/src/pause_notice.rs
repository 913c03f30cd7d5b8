//! Reports the pause of a restored cluster in the log. The pause silences alerts, so nothing else would call attention to it.

use std::sync::Weak;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tollgate_node::Node;
use tollgate_system::output::announce;
use tracing::Level;

use crate::terminal;

/// Polling interval for the end of the pause.
const POLL: Duration = Duration::from_millis(250);

/// Interval between reminders.
const REMINDER: Duration = Duration::from_secs(60);

const HEADLINE: &str = "This cluster was restored from a backup, and is paused.";

/// What a pause means, and how it ends.
pub(crate) const PAUSE_EXPLANATION: &str = "It serves requests, but runs no jobs, sends no alerts or webhooks, and mirrors nothing to Redis.\n\
    Once the original cluster is stopped, resume this one with: tollgate cluster resume";

/// Warns until the pause has ended or the node is dropped.
pub(crate) async fn warn_while_paused(node: Weak<Node>) {
    let is_paused = || node.upgrade().map(|node| node.is_paused());
    if is_paused() != Some(true) {
        return;
    }

    announce(Level::WARN, &terminal::notice(HEADLINE, PAUSE_EXPLANATION));
    let mut next_reminder = Instant::now();
    while let Some(is_paused) = is_paused() {
        if !is_paused {
            return tracing::info!("the cluster is resumed");
        }
        if Instant::now() >= next_reminder {
            tracing::warn!("the cluster is paused: no jobs run and no alerts are sent until `tollgate cluster resume`");
            next_reminder = Instant::now() + REMINDER;
        }
        sleep(POLL).await;
    }
}
