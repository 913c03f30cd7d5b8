//! A load balancer that appends to `X-Forwarded-For` and passes on every other header, as cloud balancers do.

use tollgate_test_support::programs::find;

use crate::site::Site;
use crate::tools::{Process, until, write};

/// The first port adds a header line, and the second extends the visitor's line.
pub(super) const BALANCER_PORTS: [u16; 2] = [7000, 7001];

pub(super) const BALANCER_ADDRESS: &str = "127.2.0.1";

/// Starts the balancer in front of the proxy on `port`. Its visitors share connections to the proxy.
pub(super) fn start_balancer(site: &Site, port: u16) -> Option<Process> {
    let config = format!(
        r#"
defaults
    mode http
    timeout connect 1m
    timeout client 1m
    timeout server 1m
frontend balancer
    bind :7000-7001
    monitor-uri /balancer
    http-request replace-header X-Forwarded-For (.*) "\1, %[src]" if {{ dst_port 7001 }}
    http-request add-header X-Forwarded-For %[src] unless {{ dst_port 7001 }} {{ req.fhdr(X-Forwarded-For) -m found }}
    default_backend proxy
backend proxy
    http-reuse always
    server proxy 127.0.0.1:{port} source {BALANCER_ADDRESS}
"#
    );
    write(&site.path("balancer.cfg"), config);
    let process = Process::start(site.network.command(find("haproxy")?).arg("-f").arg(site.path("balancer.cfg")));
    until(|| site.visitor(BALANCER_PORTS[1]).get("/balancer").status, |status| *status == 200);
    Some(process)
}
