//! Tests what `tollgate doctor` reports about open access and certificates.

use std::fs;
use std::time::Duration;

use tollgate_test_support::Authority;
use tollgate_test_support::binary::run;
use tollgate_test_support::wait::until;

use crate::single::Single;

#[tokio::test]
async fn following_the_advice_removes_the_findings() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let authority = Authority::new("ca", folder.path());
    let [expired, renewed] = [("old", 2020), ("new", 4000)].map(|(name, year)| authority.certify(&[name], year));
    let [cert, key] = [&expired.cert, &expired.key].map(|file| file.to_str().expect("it is text"));
    let data = folder.path().join("data");
    let _node =
        Single::start("0.0.0.0:0", &data, &[("TOLLGATE_TLS__CERT_FILE", cert), ("TOLLGATE_TLS__KEY_FILE", key)], 5);
    let (socket, patience) = (data.join("admin.sock"), Duration::from_secs(30));
    until("the admin socket exists", patience, async || socket.exists()).await;
    let url = format!("unix:{}", socket.display());

    let text = run(&url, "doctor", 1);
    assert!(text.contains("error (certificates): node 1: `tls.cert_file` expired"), "{text}");
    assert!(!text.contains("(access)"), "{text}");

    // A single node always has warnings.
    let strict = || run(&url, "doctor --strict", 1);
    fs::copy(&renewed.cert, cert).expect("it is replaced");
    until("the old key is reported", patience, async || strict().contains("does not match")).await;

    fs::copy(&renewed.key, key).expect("it is replaced");
    until("the finding is gone", patience, async || !strict().contains("(certificates)")).await;
}

#[test]
fn anonymous_access_on_a_network_is_reported() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let node = Single::start(
        "0.0.0.0:0",
        &folder.path().join("data"),
        &[("TOLLGATE_AUTH", "{anonymous: [acquire, read]}")],
        5,
    );
    let text = run(&node.url, "doctor --strict", 1);
    assert!(text.contains("warning (access): node 1: open to the network without a token: acquire, read"), "{text}");
}
