//! The `tls` option of each proxy.

use tollgate_test_support::Authority;

use super::{PORT, admitted};
use crate::proxy::Proxy;
use crate::site::{LIMIT, Site};
use crate::tools::scratch;

#[test]
fn every_proxy_uses_tls_and_verifies_the_node() {
    let folder = scratch();
    let [trusted, other] = ["trusted", "other"].map(|name| Authority::new(name, folder.path()));
    let files = trusted.certify(&["localhost", "127.0.0.1"], 4000);
    let settings = format!("tls: {{cert_file: {}, key_file: {}}}", files.cert.display(), files.key.display());
    let Some((site, _nodes)) = Site::start_with(1, &settings) else { return };

    for (proxy, port) in Proxy::ALL.into_iter().zip((PORT..).step_by(2)) {
        let start = |authority: &Authority, port| {
            let config =
                proxy.config("tls").replace("/etc/tollgate/ca.crt", &authority.certificate().to_string_lossy());
            let config = config.replace("http://tollgate/", "https://tollgate/");
            proxy.start(&site, port, &config.replace("address: http:", "address: https:"), &site.token)
        };
        let Some(_proxies) = start(&trusted, port).zip(start(&other, port + 1)) else { return };
        assert_eq!(admitted(&site.visitor(port).burst(LIMIT + 1)), LIMIT, "{proxy:?}");
        assert!(site.visitor(port + 1).get("/").status >= 500, "{proxy:?}");
    }
}
