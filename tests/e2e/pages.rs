//! Tests that cross-site browser requests can neither read nor change a node's state.

use reqwest::Method;
use reqwest::header::{ACCESS_CONTROL_ALLOW_ORIGIN, CONTENT_TYPE, HOST, ORIGIN};
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::node::{Home, Node};

/// A page's request that needs no permission of the browser.
const BODY: &str = r#"{"endpoint":"a"}"#;

async fn ask(node: &Node, method: Method, path: &str, headers: &[(&str, &str)]) -> reqwest::Response {
    let mut request = client().request(method, format!("{}{path}", node.url)).body(BODY);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.send_checked().await.expect("the node answers")
}

#[tokio::test]
async fn a_page_of_another_site_can_neither_change_nor_read_anything() {
    let config = "hosts: [tollgate.internal]\ncors: ['https://console.example']\n";
    let node = Home::with_config(config).start();
    let own = node.url.clone();
    let (post, put, delete, get) = (Method::POST, Method::PUT, Method::DELETE, Method::GET);
    let foreign = ("origin", "https://evil.example");
    for (method, path, headers, expected) in [
        // As curl sends it.
        (&post, "/v1/acquire", &[("content-type", "application/x-www-form-urlencoded")][..], 200),
        (&post, "/v1/acquire", &[("content-type", "text/plain"), foreign], 403),
        (&post, "/v1/acquire", &[("origin", "null")], 403),
        (&post, "/v1/acquire", &[("sec-fetch-site", "cross-site")], 403),
        (&post, "/v1/acquire", &[("origin", own.as_str())], 200),
        (&post, "/v1/acquire", &[("host", "evil.example")], 421),
        (&post, "/v1/acquire", &[("host", "tollgate.internal")], 200),
        (&post, "/v1/cluster/nodes/1/drain", &[foreign], 403),
        (&post, "/v1/silences", &[foreign], 403),
        (&put, "/v1/limits/pro", &[foreign], 403),
        (&delete, "/v1/limits/pro", &[foreign], 403),
        (&get, "/v1/limits", &[("host", "evil.example:8080")], 421),
    ] {
        let answer = ask(&node, method.clone(), path, headers).await;
        assert_eq!(answer.status(), expected, "{method} {path} {headers:?}");
        assert!(answer.headers().get(CONTENT_TYPE).is_some_and(|media| media.as_bytes().starts_with(b"application/")));
    }

    // A browser shows an answer to the page that it allows, and asks before it sends what a form could not.
    let allowed = async |method: Method, origin: &str| {
        let headers =
            [(ORIGIN.as_str(), origin), ("access-control-request-method", "PUT"), (HOST.as_str(), "localhost")];
        let answer = ask(&node, method, "/v1/limits", &headers).await;
        answer.headers().get(ACCESS_CONTROL_ALLOW_ORIGIN).map(|origin| origin.as_bytes().to_vec())
    };
    for method in [Method::GET, Method::OPTIONS] {
        let console = "https://console.example";
        assert_eq!(allowed(method.clone(), console).await.as_deref(), Some(console.as_bytes()), "{method}");
        assert_eq!(allowed(method.clone(), "https://evil.example").await, None, "{method}");
    }
}
