//! Sentinel clients and wrong settings on a Redis port with TLS.

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use tempfile::TempDir;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use tollgate_test_support::Authority;
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::resp::RespClient;

use crate::rejected_commands::until_reported;

/// Starts a node whose certificate is for `localhost`, and returns it with the authority that has signed that.
fn start(folder: &Path) -> (Node, Authority) {
    let authority = Authority::new("ca", folder);
    let files = authority.certify(&["localhost"], 4000);
    let tls = format!("{{cert_file: {}, key_file: {}}}", files.cert.display(), files.key.display());
    (Home::with_config(&format!("resp: {{address: '127.0.0.1:0', tls: {tls}}}")).start(), authority)
}

/// Sends a command to `localhost`, and returns the first lines of its reply.
fn call(address: &str, trusted: &Authority, command: &str, lines: usize) -> io::Result<Vec<String>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(trusted.certificate()).expect("a certificate")).expect("a valid one");
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let config = config.with_safe_default_protocol_versions().expect("TLS is supported");
    let config = Arc::new(config.with_root_certificates(roots).with_no_client_auth());
    let connection = ClientConnection::new(config, ServerName::try_from("localhost").expect("a valid name"));

    let mut stream = StreamOwned::new(connection.expect("the settings are valid"), TcpStream::connect(address)?);
    stream.write_all(RespClient::encode(command).as_bytes())?;
    BufReader::new(stream).lines().take(lines).collect()
}

#[test]
fn a_sentinel_names_itself_by_the_name_in_the_handshake() {
    let folder = TempDir::new().expect("a temporary directory");
    let (node, authority) = start(folder.path());
    let reply = call(&node.resp(), &authority, "SENTINEL get-master-addr-by-name shop", 3).expect("the node replies");
    assert_eq!(reply, ["*2", "$9", "localhost"]);
}

#[tokio::test]
async fn plaintext_and_an_untrusted_certificate_are_reported_but_a_probe_is_not() {
    let folder = TempDir::new().expect("a temporary directory");
    let (node, _) = start(folder.path());
    drop(TcpStream::connect(node.resp()));
    assert!(call(&node.resp(), &Authority::new("other", folder.path()), "PING", 1).is_err());
    assert_eq!(RespClient::call_once(&node.resp(), "INCR a"), None);
    until_reported(&node, &["CONNECT,reason=plaintext_on_tls_port", "CONNECT,reason=tls_handshake"]).await;
}

#[tokio::test]
async fn tls_on_a_plain_port_fails_immediately_and_is_reported() {
    let folder = TempDir::new().expect("a temporary directory");
    let (node, _) = super::script::start("");
    assert!(call(&node.resp(), &Authority::new("ca", folder.path()), "PING", 1).is_err());
    until_reported(&node, &["CONNECT,reason=tls_on_plain_port"]).await;
}
