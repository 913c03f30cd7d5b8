//! Links from alerts to the runbook, which has a section for each signal.

use tollgate_alerts::Content;

/// Path of the operations guide in the repository, for nodes that know no URL of it.
const GUIDE: &str = "deploy/OPERATIONS.md";

/// Anchor of the runbook as a whole.
const OVERVIEW: &str = "runbook";

/// The section for a message in the guide at `url`; `None` for a message that is no alert.
pub(super) fn section(url: Option<&str>, content: &Content) -> Option<String> {
    let Content::Alerts(alerts) = content else { return None };
    let guide = url.and_then(|url| url.split('#').next()).unwrap_or(GUIDE);
    let anchor = alerts.named.first().map_or(OVERVIEW, |named| named.signal.name());
    Some(format!("{guide}#{anchor}"))
}
