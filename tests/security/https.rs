//! Tests the HTTP API over TLS.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use reqwest::{Certificate, Client, Identity};
use rustix::process::Signal;
use tollgate_test_support::Authority;
use tollgate_test_support::binary::tollgate;
use tollgate_test_support::http::{SendChecked, client_builder};
use tollgate_test_support::wait::until;

use crate::single::Single;

const FAR: i32 = 4000;

/// Output of `openssl s_client` at the node, to which nothing is said.
fn openssl(url: &str, arguments: &[&str]) -> String {
    let address = url.strip_prefix("https://").expect("it speaks TLS");
    let mut command = Command::new("openssl");
    command.args(["s_client", "-connect", address]).args(arguments).stdin(std::process::Stdio::null());
    let output = command.output().expect("openssl is installed");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

fn curl(url: &str, arguments: &[&str]) -> String {
    let output = Command::new("curl").args(["-s", "-i", url]).args(arguments).output().expect("curl is installed");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn text(path: &Path) -> &str {
    path.to_str().expect("it is text")
}

fn client(authority: &Authority, identity: Option<Identity>) -> Client {
    let ca = Certificate::from_pem(&fs::read(authority.certificate()).expect("it is there")).expect("it is one");
    let builder = client_builder().tls_certs_only([ca]).timeout(Duration::from_secs(10));
    identity.into_iter().fold(builder, |builder, identity| builder.identity(identity)).build().expect("it can be made")
}

#[tokio::test]
async fn clients_come_by_tls_and_see_a_new_certificate_without_losing_a_connection() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let authority = Authority::new("ca", folder.path());
    let (first, second) = (authority.certify(&["127.0.0.1"], FAR), authority.certify(&["localhost", "127.0.0.1"], FAR));
    let settings = [("TOLLGATE_TLS__CERT_FILE", text(&first.cert)), ("TOLLGATE_TLS__KEY_FILE", text(&first.key))];
    let node = Single::start("127.0.0.1:0", &folder.path().join("data"), &settings, 5);
    let ca = authority.certificate();

    // By both versions of HTTP, and by the command line.
    for (version, first_line) in [("--http1.1", "HTTP/1.1 200"), ("--http2", "HTTP/2 200")] {
        let body = r#"{"endpoint":"e"}"#;
        let answer = curl(&format!("{}/v1/acquire", node.url), &[version, "--cacert", text(&ca), "-d", body]);
        assert!(answer.starts_with(first_line) && answer.contains("strict-transport-security"), "{answer}");
    }
    let asked = tollgate().args(["limits", "--url", &node.url, "--ca-file", text(&ca)]).output().expect("it starts");
    assert!(asked.status.success(), "{asked:?}");
    assert_eq!(curl(&node.url.replace("https", "http"), &[]), "", "nothing is said without TLS");
    let older = openssl(&node.url, &["-tls1_1"]);
    assert!(older.contains("no peer certificate available"), "{older}");

    // A connection that is open outlives the certificate that it was made with.
    let client = client(&authority, None);
    let health = format!("{}/health", node.url);
    assert_eq!(client.get(&health).send_checked().await.expect("it answers").status(), 200);
    let open = || {
        Command::new("ss")
            .args([
                "-Htn",
                "state",
                "established",
                "dport",
                &format!("= :{}", node.url.rsplit(':').next().expect("a port")),
            ])
            .output()
            .expect("ss runs")
            .stdout
    };
    let before = open();
    fs::copy(&second.cert, &first.cert).expect("it is replaced");
    fs::copy(&second.key, &first.key).expect("it is replaced");
    node.tell(Signal::HUP);
    let is_shown = async || {
        openssl(&node.url, &["-CAfile", text(&ca), "-verify_hostname", "localhost"])
            .contains("Verify return code: 0 (ok)")
    };
    until("the new certificate is shown", Duration::from_secs(10), is_shown).await;
    assert_eq!(client.get(&health).send_checked().await.expect("it answers").status(), 200);
    assert_eq!(open(), before, "the same connection");

    // One that has expired is shown, too, because clients may take it; but the log tells of it.
    let expired = authority.certify(&["expired"], 2020);
    fs::copy(&expired.cert, &first.cert).expect("it is replaced");
    fs::copy(&expired.key, &first.key).expect("it is replaced");
    node.tell(Signal::HUP);
    let is_told = async || node.log().contains("expired on Jan  1 00:00:00 2020");
    until("the log tells of it", Duration::from_secs(10), is_told).await;
}

/// Only some versions of curl, such as 7.88, lose a response if its stream is reset.
#[test]
fn curl_receives_a_rejection_that_does_not_depend_on_the_body() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let authority = Authority::new("ca", folder.path());
    let (own, ca, body) = (authority.certify(&["127.0.0.1"], FAR), authority.certificate(), folder.path().join("body"));
    let settings = [
        ("TOLLGATE_TLS__CERT_FILE", text(&own.cert)),
        ("TOLLGATE_TLS__KEY_FILE", text(&own.key)),
        ("TOLLGATE_AUTH__ANONYMOUS", "[]"),
    ];
    let node = Single::start("127.0.0.1:0", &folder.path().join("data"), &settings, 1);

    // Whether curl is still sending when the response arrives is a race, so repeat the requests.
    fs::write(&body, vec![b' '; 200_000]).expect("the folder is writable");
    let upload = format!("@{}", text(&body));
    let (short, long) = ("x-pad: a", format!("x-pad: {}", "a".repeat(90_000)));
    let cases = [
        ("2", "/v1/acquire", short, 401),
        ("2", "/health", short, 405),
        ("1.1", "/v1/acquire", short, 401),
        ("1.1", "/health", short, 405),
        ("1.1", "/v1/acquire", &long, 431),
    ];
    for (version, path, header, status) in cases.repeat(15) {
        let url = format!("{}{path}", node.url);
        let mut command = Command::new("curl");
        command.args(["-sSi", &format!("--http{version}"), "--cacert", text(&ca), "-H", header]);
        let output = command.args(["--data-binary", &upload, &url]).output().expect("curl is installed");
        assert!(output.status.success(), "{path}: {output:?}");
        assert!(output.stdout.starts_with(format!("HTTP/{version} {status}").as_bytes()), "{path}: {output:?}");
    }
}

#[tokio::test]
async fn clients_without_a_certificate_are_refused_where_one_is_asked_for() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let (ours, theirs) = (Authority::new("ours", folder.path()), Authority::new("theirs", folder.path()));
    let own = ours.certify(&["127.0.0.1"], FAR);
    let ca = ours.certificate();
    let settings = [
        ("TOLLGATE_TLS__CERT_FILE", text(&own.cert)),
        ("TOLLGATE_TLS__KEY_FILE", text(&own.key)),
        ("TOLLGATE_TLS__CLIENT_CA_FILE", text(&ca)),
    ];
    let node = Single::start("127.0.0.1:0", &folder.path().join("data"), &settings, 5);
    let identity = |authority: &Authority, until| {
        let files = authority.certify(&["client"], until);
        let pem = [fs::read(files.cert).expect("it is there"), fs::read(files.key).expect("it is there")].concat();
        Some(Identity::from_pem(&pem).expect("it is one"))
    };
    for (identity, is_let_in) in
        [(identity(&ours, FAR), true), (None, false), (identity(&theirs, FAR), false), (identity(&ours, 2020), false)]
    {
        let answered = client(&ours, identity).get(format!("{}/health", node.url)).send_checked().await;
        assert_eq!(answered.is_ok(), is_let_in, "{answered:?}");
    }
}

#[test]
fn a_log_can_be_read_by_machines_and_kept_in_files() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let file = folder.path().join("tollgate.log");
    let settings = [("TOLLGATE_LOG__FORMAT", "json"), ("TOLLGATE_LOG__FILE", text(&file)), ("TOLLGATE_LOG", "debug")];
    let node = Single::start("127.0.0.1:0", &folder.path().join("data"), &settings, 2);
    assert_eq!(node.log(), "", "nothing goes elsewhere");
    let files = fs::read_dir(folder.path()).expect("it is there").flatten().map(|entry| entry.path());
    let written: Vec<_> = files.filter(|path| text(path).contains("tollgate.log.")).collect();
    assert_eq!(written.len(), 1, "{written:?}");
    let log = fs::read_to_string(&written[0]).expect("it is text");
    let lines: Vec<serde_json::Value> =
        log.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("{line}"))).collect();
    assert!(lines.iter().any(|line| line["message"] == "joined cluster"), "{log}");
}
