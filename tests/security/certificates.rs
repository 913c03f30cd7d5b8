//! Tests nodes that authenticate each other with certificates.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use tollgate_test_support::cluster::{Cluster, Place, places};
use tollgate_test_support::wait::until;
use tollgate_test_support::{Authority, CertificateFiles};

const FAR: i32 = 4000;

fn with_certificate(place: Place, files: &CertificateFiles, authority: &Path) -> Place {
    let path = |path: &Path| path.to_str().expect("it is text").to_owned();
    place
        .with("TOLLGATE_CLUSTER__KEY_FILE", "")
        .with("TOLLGATE_CLUSTER__TLS__CERT_FILE", &path(&files.cert))
        .with("TOLLGATE_CLUSTER__TLS__KEY_FILE", &path(&files.key))
        .with("TOLLGATE_CLUSTER__TLS__CA_FILE", &path(authority))
}

/// Output of `openssl s_client` at an address, to which nothing is said.
fn openssl(address: &str, arguments: &[&str]) -> String {
    let mut command = Command::new("openssl");
    command.args(["s_client", "-connect", address]).args(arguments).stdin(Stdio::null());
    let output = command.output().expect("openssl is installed");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[tokio::test]
async fn nodes_with_certificates_of_one_authority_form_a_cluster() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let (ours, theirs) = (Authority::new("ours", folder.path()), Authority::new("theirs", folder.path()));
    let places = places(4);
    let numbered = |(place, number): (&Place, u32)| {
        with_certificate(place.clone(), &ours.certify(&[&format!("node-{number}")], FAR), &ours.certificate())
    };
    let three: Vec<_> = places[..3].iter().zip(1..).map(numbered).collect();
    let mut cluster = Cluster::of(&three).await;
    cluster.exact().await;

    // Nothing older than TLS 1.3 is spoken, and nobody without a certificate is heard.
    let older = openssl(&places[0].peer, &["-tls1_2"]);
    assert!(older.contains("alert protocol version"), "{older}");
    let nameless = openssl(&places[0].peer, &["-tls1_3", "-ign_eof"]);
    assert!(nameless.contains("alert certificate required"), "{nameless}");

    // A node that joins with another's certificate, an expired one, and one of another authority; then with its own.
    let ca = ours.certificate();
    let wrong = [
        ("matches neither the node's host nor its number", ours.certify(&["node-2"], FAR)),
        ("CertificateExpired", ours.certify(&["node-4"], 2020)),
        ("UnknownCA", theirs.certify(&["node-4"], FAR)),
    ];
    for (reason, files) in wrong {
        let place = with_certificate(places[3].clone(), &files, &ca);
        let joining = cluster.add(&place, &["--node", "4", "--join", &places[0].peer]);
        cluster.start(joining);
        let is_told = async || cluster.log(joining).contains(reason);
        until(reason, Duration::from_secs(20), is_told).await;
        cluster.kill(joining);
    }
    let place = with_certificate(places[3].clone(), &ours.certify(&["node-4"], FAR), &ca);
    let joining = cluster.add(&place, &["--node", "4", "--join", &places[0].peer]);
    cluster.start(joining);
    cluster.ready().await;
    cluster.exact().await;
}
