//! An nginx that only forwards requests: the peer of the LLM proxy.

use std::net::SocketAddr;
use std::process::Command;

use anyhow::Result;
use xtask::prepare::target;

use crate::install;
use crate::process::{Server, free_address};

/// Starts a single nginx process that reuses its connections to `provider`.
pub(crate) fn nginx(provider: SocketAddr) -> Result<Server> {
    let mut command = Command::new(install::nginx()?);
    let (folder, address) = (tempfile::tempdir_in(target())?, free_address());

    // As root, nginx looks up the group `nobody`, which Debian lacks. A single process never changes its user.
    let user = if rustix::process::geteuid().is_root() { "user root;" } else { "" };
    let config = format!(
        "{user} daemon off; master_process off; error_log stderr; pid nginx.pid; events {{ worker_connections 1024; }}
         http {{ access_log off; keepalive_requests 100000000; client_body_temp_path body; proxy_temp_path proxy;
           fastcgi_temp_path a; uwsgi_temp_path b; scgi_temp_path c; client_body_buffer_size 1m;
           upstream provider {{ server {provider}; keepalive 128; keepalive_requests 100000000; }}
           server {{ listen {address}; location / {{
             proxy_pass http://provider; proxy_http_version 1.1; proxy_set_header Connection \"\"; }} }} }}"
    );
    let file = folder.path().join("nginx.conf");
    std::fs::write(&file, config)?;
    command.args(["-e", "stderr", "-p"]).arg(folder.path()).arg("-c").arg(&file);
    Server::start_at(address, command, Some(folder))
}
