//! `tollgate doctor` finds a proxy that reports its load balancer as the client.

use super::PORT;
use super::balancer::{BALANCER_ADDRESS, BALANCER_PORTS, start_balancer};
use crate::proxy::Proxy;
use crate::site::Site;
use crate::tools::until;

#[test]
fn any_node_reports_a_shared_client_address_until_the_proxy_is_fixed() {
    let Some((site, _nodes)) = Site::start(3) else { return };

    // The proxy calls the second node, and doctor the first.
    let start = |option| {
        let config = Proxy::Nginx.config(option).replace("127.0.0.1:8080", "127.0.0.2:8080");
        Proxy::Nginx.start(&site, PORT, &config, &site.token)
    };
    let Some(proxy) = start("none") else { return };
    let Some(_balancer) = start_balancer(&site, PORT) else { return };
    let visit = |requests: usize| (0..2).for_each(|_| drop(site.visitor(BALANCER_PORTS[0]).burst(requests / 2)));

    visit(50);
    let report = site.doctor();
    assert!(report.contains("too few requests") && !report.contains("(proxies)"), "{report}");

    visit(160);
    let finding = format!(
        "warning (proxies): node 2: nearly all requests of the proxy 127.0.0.1 have the client address {BALANCER_ADDRESS}"
    );
    until(|| site.doctor(), |report| report.contains(&finding) && report.contains("`balancer` option"));

    drop(proxy);
    let _proxy = start("balancer");
    visit(20);
    until(|| site.doctor(), |report| report.contains("client addresses vary") && !report.contains("(proxies)"));
}
