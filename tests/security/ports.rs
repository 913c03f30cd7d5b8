//! Tests that the optional client ports are protected like the HTTP port, unless they have their own settings.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use tollgate_test_support::Authority;
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::resp::RespClient;
use tollgate_test_support::wait::until;

use crate::single::Single;

/// Starts a node with TLS on all client ports.
fn start_with_tls(folder: &Path, cert: &Path, key: &Path) -> Single {
    let settings = [
        ("TOLLGATE_TLS__CERT_FILE", cert.to_str().expect("UTF-8")),
        ("TOLLGATE_TLS__KEY_FILE", key.to_str().expect("UTF-8")),
        ("TOLLGATE_RESP", "127.0.0.1:0"),
        ("TOLLGATE_RLS", "127.0.0.1:0"),
    ];
    Single::start("127.0.0.1:0", &folder.join("data"), &settings, 3)
}

#[tokio::test]
async fn any_exposed_port_ends_anonymous_access() {
    for variable in ["TOLLGATE_RESP", "TOLLGATE_RLS"] {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let node = Single::start("127.0.0.1:0", &folder.path().join("data"), &[(variable, "0.0.0.0:0")], 8);
        assert!(node.greeting.contains("/data/admin.token"), "{}", node.greeting);

        let change = client().delete(format!("{}/v1/limits/pro", node.url)).send_checked().await.expect("a response");
        assert_eq!(change.status(), 401);
    }
}

#[tokio::test]
async fn all_ports_serve_the_rotated_certificate_with_their_own_alpn() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let authority = Authority::new("ca", folder.path());
    let (old, new) = (authority.certify(&["old"], 4000), authority.certify(&["new"], 4000));
    let node = start_with_tls(folder.path(), &old.cert, &old.key);
    let all_serve = |name: &str| {
        node.greeting.lines().skip(1).zip(["ALPN protocol: h2", "No ALPN negotiated"]).all(|(line, alpn)| {
            let address = line.rsplit(' ').next().expect("an address");
            let mut openssl = Command::new("openssl");
            openssl.args([
                "s_client",
                "-connect",
                address,
                "-alpn",
                "http/1.1,h2",
                "-verify_hostname",
                name,
                "-CAfile",
            ]);
            let output = openssl.arg(authority.certificate()).stdin(Stdio::null()).output().expect("openssl runs");
            let output = String::from_utf8_lossy(&output.stdout);
            ["BEGIN CERTIFICATE", "Verify return code: 0 (ok)", alpn].iter().all(|text| output.contains(text))
        })
    };
    assert!(all_serve("old") && !all_serve("new"));

    fs::copy(&new.cert, &old.cert).expect("a writable file");
    fs::copy(&new.key, &old.key).expect("a writable file");
    node.tell(Signal::HUP);
    until("all ports serve the new certificate", Duration::from_secs(30), async || all_serve("new")).await;
}

#[tokio::test]
async fn failed_handshakes_are_reported_but_tcp_probes_are_not() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let own = Authority::new("ca", folder.path()).certify(&["localhost"], 4000);
    let node = start_with_tls(folder.path(), &own.cert, &own.key);
    let addresses = node.greeting.lines().filter_map(|line| line.rsplit([' ', '/']).next());
    let cases = [("http", "GET / HTTP/1.1\r\n\r\n", 2), ("rls", "", 0), ("resp", "PING\r\n", 2)];
    for (address, (_, input, _)) in addresses.zip(cases).flat_map(|case| [case; 2]) {
        let mut stream = TcpStream::connect(address).expect("the node listens");
        stream.write_all(input.as_bytes()).expect("an open connection");
        // The node reports a failure before it closes or resets the connection.
        stream.shutdown(Shutdown::Write).ok();
        stream.read_to_end(&mut Vec::new()).ok();
    }

    let mut admin = UnixStream::connect(folder.path().join("data/admin.sock")).expect("the node listens");
    admin.write_all(b"GET /metrics HTTP/1.0\r\nhost: localhost\r\n\r\n").expect("an open connection");
    let metrics = std::io::read_to_string(admin).expect("a response");
    for (protocol, _, count) in cases {
        let line = format!("tollgate_tls_handshake_failures_total{{protocol=\"{protocol}\"}} {count}\n");
        assert!(metrics.contains(&line), "{line}{metrics}");
    }
    let warnings = || node.log().matches("TLS handshake failed").count();
    until("both ports warn", Duration::from_secs(30), async || warnings() >= 2).await;
    assert_eq!(warnings(), 2);
}

#[tokio::test]
async fn each_port_can_have_its_own_certificate_or_none() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let authority = Authority::new("ca", folder.path());
    let [shared, old, new] = ["localhost", "old", "new"].map(|name| authority.certify(&[name], 4000));
    let text = |path: &Path| path.to_str().expect("UTF-8").to_owned();
    let settings = [
        ("TOLLGATE_TLS__CERT_FILE", &*text(&shared.cert)),
        ("TOLLGATE_TLS__KEY_FILE", &text(&shared.key)),
        ("TOLLGATE_RLS", "127.0.0.1:0"),
        ("TOLLGATE_RLS__TLS__CERT_FILE", &text(&old.cert)),
        ("TOLLGATE_RLS__TLS__KEY_FILE", &text(&old.key)),
        ("TOLLGATE_RESP", "127.0.0.1:0"),
        ("TOLLGATE_RESP__PLAINTEXT", "true"),
    ];
    let node = Single::start("127.0.0.1:0", &folder.path().join("data"), &settings, 3);
    let addresses: Vec<_> = node.greeting.lines().filter_map(|line| line.rsplit([' ', '/']).next()).collect();
    let serves = |address: &str, name: &str| {
        let mut openssl = Command::new("openssl");
        openssl.args(["s_client", "-verify_return_error", "-connect", address, "-verify_hostname", name, "-CAfile"]);
        openssl.arg(authority.certificate()).stdin(Stdio::null()).output().expect("openssl runs").status.success()
    };
    assert!(serves(addresses[0], "localhost") && serves(addresses[1], "old") && !serves(addresses[1], "localhost"));
    assert_eq!(RespClient::connect(addresses[2]).call("ECHO clear"), "clear");

    fs::copy(&new.cert, &old.cert).expect("a writable file");
    fs::copy(&new.key, &old.key).expect("a writable file");
    node.tell(Signal::HUP);
    until("the port serves its new certificate", Duration::from_secs(30), async || serves(addresses[1], "new")).await;
    assert!(serves(addresses[0], "localhost"));
}

#[tokio::test]
async fn the_redis_port_has_its_own_anonymous_access_and_doctor_reports_it() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let settings =
        [("TOLLGATE_AUTH", "{anonymous: []}"), ("TOLLGATE_RESP", "0.0.0.0:0"), ("TOLLGATE_RESP__AUTH", "none")];
    let node = Single::start("127.0.0.1:0", &folder.path().join("data"), &settings, 2);
    let port = node.greeting.lines().nth(1).and_then(|line| line.rsplit(':').next()).expect("a port");
    let reply = RespClient::connect(&format!("127.0.0.1:{port}")).call("CL.THROTTLE key 4 1 9000");
    assert_eq!(reply[2], 4, "{reply}");
    assert_eq!(
        client().post(format!("{}/v1/acquire", node.url)).send_checked().await.expect("a response").status(),
        401
    );

    let mut admin = UnixStream::connect(folder.path().join("data/admin.sock")).expect("the node listens");
    admin.write_all(b"GET /v1/doctor HTTP/1.0\r\nhost: localhost\r\n\r\n").expect("an open connection");
    let report = std::io::read_to_string(admin).expect("a response");
    assert!(report.contains("the resp port is open to the network without a token"), "{report}");
}
