//! `cargo xtask bench tls`: compares the cost of TLS and mutual TLS with plain HTTP.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tollgate_test_support::{Authority, CertificateFiles};

use crate::load::{ACQUIRE, Load, Measured, Target, Way, bodies_of};
use crate::process::node_server;
use crate::report::{median, print_table};
use xtask::command::build_release;

/// Options of `cargo xtask bench tls`.
#[derive(Args)]
pub(crate) struct TlsArgs {
    /// Concurrent connections, each with one request in flight.
    #[arg(long, default_value_t = 32)]
    connections: usize,
    /// Duration of each measurement, in seconds.
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// Number of rounds. The median is reported.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

/// The year in which the certificates expire.
pub(crate) const GOOD_UNTIL: i32 = 2100;

/// Measures the ways in turns: over connections that stay open, and with one for each request.
pub(crate) fn tls(args: &TlsArgs) -> Result<()> {
    build_release()?;
    let folder = tempfile::tempdir()?;
    let authority = Authority::new("ca", folder.path());
    let ca = authority.certificate();
    let (node, client) = (authority.certify(&["127.0.0.1"], GOOD_UNTIL), authority.certify(&["client"], GOOD_UNTIL));
    let by_tls = [("TOLLGATE_TLS__CERT_FILE", &*node.cert), ("TOLLGATE_TLS__KEY_FILE", &*node.key)];
    let for_clients = [by_tls[0], by_tls[1], ("TOLLGATE_TLS__CLIENT_CA_FILE", &*ca)];
    let ways = [
        ("HTTP", &[][..], None),
        ("TLS", &by_tls[..], Some(connector(&ca, None)?)),
        ("mutual TLS", &for_clients[..], Some(connector(&ca, Some(&client))?)),
    ];

    let load =
        Load { connections: args.connections, duration: Duration::from_secs(args.seconds), pace: Duration::ZERO };
    for (is_brief, title) in [(false, "persistent connections"), (true, "a connection for each request")] {
        let mut measured = ways.each_ref().map(|_| Vec::new());
        for _ in 0..args.rounds {
            for ((_, files, tls), measured) in ways.iter().zip(&mut measured) {
                measured.push(measure(files, &Way { tls: tls.clone(), is_brief }, &load)?);
            }
        }
        let medians = measured.map(median);
        let rows: Vec<_> = ways.iter().zip(&medians).map(|((name, ..), measured)| (*name, measured)).collect();
        println!("\n{title}:\n");
        print_table(&rows);
    }
    Ok(())
}

fn measure(files: &[(&str, &Path)], way: &Way, load: &Load) -> Result<Measured> {
    let server = node_server(files)?;
    let body = bodies_of("users", (0..10_000).collect());
    let targets = [Target { address: server.address(), path: ACQUIRE, batch: 1, body }];
    Load { duration: load.duration / 5, ..*load }.run_by(way, &targets, &[&server])?;
    load.run_by(way, &targets, &[&server])
}

/// A client that trusts an authority, and may have a certificate of its own.
pub(crate) fn connector(authority: &Path, own: Option<&CertificateFiles>) -> Result<TlsConnector> {
    let mut authorities = RootCertStore::empty();
    authorities.add(CertificateDer::from_pem_file(authority)?)?;
    let builder = ClientConfig::builder().with_root_certificates(authorities);
    let config = match own {
        Some(CertificateFiles { cert, key }) => {
            let chain = vec![CertificateDer::from_pem_file(cert)?];
            builder.with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(key)?)?
        }
        None => builder.with_no_client_auth(),
    };
    Ok(TlsConnector::from(Arc::new(config)))
}
