//! Prints the startup banner.

use std::io::Write;
use std::path::Path;

use crate::ports::Addresses;

/// Prints the node's addresses and three example requests.
pub(crate) fn greet(url: &str, Addresses { rls, resp, .. }: Addresses) {
    let rls = rls.map(|address| format!("Envoy rate limit service on {address}\n")).unwrap_or_default();
    let resp = resp.map(|address| format!("Redis protocol on {address}\n")).unwrap_or_default();
    say(&format!(
        "tollgate listens on {url}
{rls}{resp}
  curl -d '{{\"endpoint\":\"users\",\"labels\":{{\"user\":\"42\",\"tier\":\"pro\"}}}}' {url}/v1/acquire
  curl {url}/v1/limits/pro
  curl {url}/metrics
"
    ));
}

/// Prints the address of the web console.
pub(crate) fn announce_console(url: &str) {
    // A wildcard address is not a destination that a browser can open.
    let url = url.replace("//0.0.0.0:", "//127.0.0.1:").replace("//[::]:", "//[::1]:");
    say(&format!("\nWeb console: {url}/console/\n"));
}

/// Warns that the node allows anonymous network access, and explains how to require tokens.
pub(crate) fn tell_what_is_open(addresses: &str, admin_socket: &Path) {
    let socket = std::path::absolute(admin_socket).unwrap_or_else(|_| admin_socket.to_owned());
    say(&format!(
        "
Any client that can reach {addresses} can acquire and read. Changes require an admin token, and none exists yet.
Creating one ends anonymous access, unless the `auth` setting allows it:

  tollgate tokens create --name admin --scope admin --url unix:{}
",
        socket.display()
    ));
}

/// Writes to standard output, ignoring errors such as a closed pipe.
fn say(text: &str) {
    drop(std::io::stdout().write_all(text.as_bytes()).and_then(|()| std::io::stdout().flush()));
}
