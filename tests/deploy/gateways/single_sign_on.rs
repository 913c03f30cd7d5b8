//! nginx's `sso` option: a location that has both the limit and an `auth_request` of its own.

use super::{PORT, check_websockets, reports_remaining};
use crate::proxy::Proxy;
use crate::site::{LIMIT, Site};

#[test]
fn nginx_applies_the_limit_and_then_single_sign_on() {
    let Some((site, _nodes)) = Site::start(1) else { return };
    let config = Proxy::Nginx.config("sso").replace(":4180", ":3000");
    let Some(_proxy) = Proxy::Nginx.start(&site, PORT, &config, &site.token) else { return };

    // Each request costs one unit, whatever the sign-on service decides.
    let visitor = site.visitor(PORT);
    for (count, (cookie, status)) in (1..).zip([("user=nobody", 401), ("user=banned", 403), ("user=ann", 200)]) {
        let response = visitor.send("/private/", &["-b", cookie]);
        assert_eq!(response.status, status, "{response:?}");
        assert!(reports_remaining(Proxy::Nginx, &response.head, LIMIT - count), "{response:?}");
    }

    let response = visitor.send("/private/a?b", &["-b", "user=ann", "-H", "X-User: forged", "-d", "body"]);
    assert!(response.body.starts_with("/private/a?b received 4 bytes"), "{response:?}");
    assert!(response.body.contains("x-user: ann") && !response.body.contains("forged"), "{response:?}");

    // An application may route these paths to its private pages.
    for (path, status) in [("/private", 401), ("/Private/a", 401), ("/private/../a", 200)] {
        let response = site.visitor(PORT).send(path, &["--path-as-is", "-b", "user=nobody", "-H", "X-User: forged"]);
        assert!(response.status == status && !response.body.contains("x-user"), "{path}: {response:?}");
    }

    for _ in 4..LIMIT {
        assert_eq!(visitor.send("/private/", &["-b", "user=ann"]).status, 200);
    }
    for cookie in ["user=ann", "user=nobody"] {
        let response = visitor.send("/private/", &["-b", cookie]);
        assert!(response.status == 429 && response.head.contains("\nretry-after: "), "{response:?}");
    }

    check_websockets(&site, "/private/socket", &["-b", "user=ann"]);
}
