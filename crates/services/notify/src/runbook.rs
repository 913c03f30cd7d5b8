//! Links from alerts to the runbook, which has a section for each signal.

use tollgate_alerts::Content;

/// Path of the runbook in the repository, used when no URL is configured.
const PAGE: &str = "docs/operations/runbook.md";

/// Anchor of the runbook's title.
const OVERVIEW: &str = "runbook";

/// Returns the link to a notification's runbook section, or `None` if the notification is not an alert.
pub(super) fn section(url: Option<&str>, content: &Content) -> Option<String> {
    let Content::Alerts(alerts) = content else { return None };
    let page = url.and_then(|url| url.split('#').next()).unwrap_or(PAGE);
    let anchor = alerts.named.first().map_or(OVERVIEW, |named| named.signal.name());
    Some(format!("{page}#{anchor}"))
}
