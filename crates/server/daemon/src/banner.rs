//! Prints the startup banner.

use std::io::{self, IsTerminal};

use tollgate_system::output::{announce, is_json};
use tracing::Level;

use crate::ports::Addresses;
use crate::terminal;

/// Prints the node's addresses and, in the text format, three example requests.
pub(crate) fn print_banner(url: &str, Addresses { rls, resp, .. }: Addresses, requires_token: bool) {
    announce(Level::INFO, &format!("tollgate listens on {url}\n"));
    for (protocol, address) in [("Envoy rate limit service", rls), ("Redis protocol", resp)] {
        if let Some(address) = address {
            announce(Level::INFO, &format!("{protocol} on {address}\n"));
        }
    }
    if is_json() {
        return;
    }
    let curl = if requires_token { r#"curl -H "Authorization: Bearer $TOLLGATE_TOKEN""# } else { "curl" };
    let examples = format!(
        "
  {curl} -d '{{\"endpoint\":\"users\",\"labels\":{{\"user\":\"42\",\"tier\":\"pro\"}}}}' {url}/v1/acquire
  {curl} {url}/v1/limits/pro
  {curl} {url}/metrics
"
    );
    announce(Level::INFO, &examples);
}

/// Prints the address of the web console.
pub(crate) fn announce_console(url: &str) {
    // A wildcard address is not a destination that a browser can open.
    let url = url.replace("//0.0.0.0:", "//127.0.0.1:").replace("//[::]:", "//[::1]:");
    announce(Level::INFO, &format!("\nWeb console: {url}/console/\n"));
}

/// Warns, in the output and on the terminal, that the node has started with the limits that it had before.
pub(crate) fn warn_of_unapplied_config(reason: &str) {
    let notice = terminal::notice("This node enforces its earlier limits, not those of its configuration.", reason);
    announce(Level::WARN, &notice);
    if !io::stdout().is_terminal() {
        terminal::show(&notice);
    }
}

/// Says where the first admin token is. The output may be shipped elsewhere, so it never has the token itself.
pub(crate) fn announce_first_token(location: &str) {
    announce(Level::INFO, &format!("\nClients need a token. The first admin token is in {location}\n"));
}
