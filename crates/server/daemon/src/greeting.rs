//! Text for whoever starts a node.

use std::io::Write;
use std::path::Path;

/// Says where the node listens, and three lines to try it by.
pub(crate) fn greet(url: &str) {
    say(&format!(
        "tollgate listens on {url}

  curl -d '{{\"endpoint\":\"users\",\"labels\":{{\"user\":\"42\",\"tier\":\"pro\"}}}}' {url}/v1/acquire
  curl {url}/v1/limits/pro
  curl {url}/metrics
"
    ));
}

/// Says of a node on a network what is open as long as there is no token, and how to close it.
pub(crate) fn tell_what_is_open(url: &str, admin_socket: &Path) {
    let socket = std::path::absolute(admin_socket).unwrap_or_else(|_| admin_socket.to_owned());
    say(&format!(
        "
whoever reaches {url} may acquire and read; to change anything takes a token, and there is none. This makes one, and from then on
nobody may do anything without a token (`auth` in the configuration says otherwise):

  tollgate tokens create --name admin --scope admin --url unix:{}
",
        socket.display()
    ));
}

/// Prints a text, unless our output is closed: then nobody is in need of it.
fn say(text: &str) {
    drop(std::io::stdout().write_all(text.as_bytes()).and_then(|()| std::io::stdout().flush()));
}
