//! Tests peer authentication with cluster keys, certificates and join tokens.

#![expect(clippy::disallowed_types, reason = "these tests read what goes over the wire")]

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::sign::CertifiedKey;
use tollgate_transport::{
    ClusterKey, ClusterKeys, Gatekeeper, HelloRejection, Instance, Introduction, PeerAddress, PeerCertificates,
    PeerTrust, ProbeError, Transport, join, probe,
};

use crate::nodes::{
    CLUSTER, LOOPBACK, ONE, OTHER, address_of, data_of, introduction, peer_address, reach, start_with, until_refused,
};

const LONG: Duration = Duration::from_secs(20);

/// The authority of the nodes' certificates.
type Authority = CertifiedIssuer<'static, KeyPair>;

fn key(byte: u8) -> ClusterKey {
    ClusterKey::new([byte; 32])
}

fn keys(keys: &[ClusterKey]) -> PeerTrust {
    let text: String = keys.iter().map(|key| key.expose() + "\n").collect();
    PeerTrust::Keys(text.parse().expect("one key or two"))
}

fn authority() -> Authority {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().expect("it is made")).expect("it is signed")
}

/// The certificate of a node with these names, good until a year, which takes nodes of the same authority.
fn certificate_until(authority: &Authority, names: &[&str], year: i32) -> PeerTrust {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut params = CertificateParams::new(names).expect("they are names");
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    let own = KeyPair::generate().expect("it is made");
    let certificate = params.signed_by(&own, authority).expect("it is signed");
    let secret = PrivateKeyDer::try_from(own.serialize_der()).expect("it is a key");
    let own = CertifiedKey::from_der(vec![certificate.der().clone()], secret, &aws_lc_rs::default_provider());
    let mut authorities = RootCertStore::empty();
    authorities.add(authority.der().clone()).expect("it is an authority");
    let certificates = PeerCertificates::new(own.expect("they belong together"), authorities);
    PeerTrust::Certificates(certificates.expect("there is an authority"))
}

fn certificate(authority: &Authority, names: &[&str]) -> PeerTrust {
    certificate_until(authority, names, 4000)
}

/// Passes on what is said to a node, and keeps it.
fn overhear(listener: TcpListener, address: SocketAddr) -> Arc<Mutex<Vec<u8>>> {
    let heard = Arc::new(Mutex::new(Vec::new()));
    let keeps = Arc::clone(&heard);
    tokio::spawn(async move {
        while let Ok((from, _)) = listener.accept().await {
            let to = TcpStream::connect(address).await.expect("the node listens");
            let ((mut says, mut hears), (mut answers, mut takes)) = (from.into_split(), to.into_split());
            tokio::spawn(async move { drop(tokio::io::copy(&mut answers, &mut hears).await) });
            let keeps = Arc::clone(&keeps);
            tokio::spawn(async move {
                let mut buffer = vec![0; 65_536];
                while let Ok(length @ 1..) = says.read(&mut buffer).await {
                    keeps.lock().extend_from_slice(&buffer[..length]);
                    if takes.write_all(&buffer[..length]).await.is_err() {
                        break;
                    }
                }
            });
        }
    });
    heard
}

#[tokio::test]
async fn what_members_say_to_each_other_is_read_by_nobody_else() {
    let authority = authority();
    let by_certificate = || certificate(&authority, &["127.0.0.1"]);
    for (trust, is_readable) in [
        ((PeerTrust::Everybody, PeerTrust::Everybody), true),
        ((keys(&[key(1)]), keys(&[key(1)])), false),
        ((by_certificate(), by_certificate()), false),
    ] {
        // The node itself says that it is reached there.
        let listener = TcpListener::bind(LOOPBACK).await.expect("loopback can be listened on");
        let address = listener.local_addr().expect("it is bound").to_string();
        let overheard = Introduction { address: address.clone(), ..introduction(ONE) };
        let (one, mut to_one) = start_with(overheard, trust.0).await;
        let heard = overhear(listener, address_of(&one));
        let (other, _to_other) = start_with(introduction(OTHER), trust.1).await;
        other.connect(ONE, PeerAddress { address, instance: None });

        // Larger than what is protected at once, and than what is read at once.
        let large = Bytes::from("a secret ".repeat(11_000));
        other.send(ONE, large.clone());
        other.send(ONE, "and another".into());
        let mut arrived = Vec::new();
        while arrived.len() < 2 {
            arrived
                .push(tokio::time::timeout(LONG, to_one.recv()).await.expect("it arrives").expect("it is open").frame);
        }
        assert_eq!(arrived, [large, "and another".into()]);
        let heard = heard.lock();
        assert_eq!(heard.windows(8).any(|bytes| bytes == b"a secret"), is_readable);
    }
}

#[tokio::test]
async fn whoever_does_not_prove_that_it_belongs_here_is_refused_with_the_reason() {
    let (authority, other_authority) = (authority(), authority());
    let by = |names: &[&str]| certificate(&authority, names);
    let open = || PeerTrust::Everybody;
    let cases = [
        ("no key", keys(&[key(1)]), open(), Some(HelloRejection::KeyRequired)),
        ("another key", keys(&[key(1)]), keys(&[key(2)]), Some(HelloRejection::OtherKey)),
        ("a key where there is none", open(), keys(&[key(1)]), Some(HelloRejection::NoKey)),
        ("no certificate", by(&["127.0.0.1"]), open(), Some(HelloRejection::CertificateRequired)),
        ("a key for a certificate", by(&["127.0.0.1"]), keys(&[key(1)]), Some(HelloRejection::CertificateRequired)),
        ("that of another node", by(&["node-1"]), by(&["node-3"]), Some(HelloRejection::OtherCertificate)),
        ("that of the node itself", by(&["node-1"]), by(&["node-2"]), None),
        ("one of the new key and the old", keys(&[key(1), key(2)]), keys(&[key(2), key(1)]), None),
    ];
    for (case, trust, other_trust, expected) in cases {
        let (one, mut to_one) = start_with(introduction(ONE), trust).await;
        let (other, _to_other) = start_with(introduction(OTHER), other_trust).await;
        other.connect(ONE, peer_address(&one, None));
        if expected.is_some() {
            until_refused(&other, ONE, expected).await;
            other.send(ONE, "never".into());
            let arrived = tokio::time::timeout(Duration::from_millis(30), to_one.recv()).await;
            assert!(arrived.is_err(), "{case}: {arrived:?}");
        } else {
            assert_eq!(reach(&other, ONE, &mut to_one).await.from, OTHER, "{case}");
        }
    }

    let (one, _to_one) = start_with(introduction(ONE), keys(&[key(1)])).await;
    let told = probe(&address_of(&one).to_string(), &by(&["127.0.0.1"]), LONG).await;
    assert!(told.as_ref().is_err_and(|error| error.to_string().contains("during the TLS handshake")), "{told:?}");

    // Of these TLS itself tells, in its own words.
    let strangers = [
        ("invalid peer certificate", certificate(&other_authority, &["127.0.0.1"])),
        ("certificate expired", certificate_until(&authority, &["127.0.0.1"], 2020)),
    ];
    for (reason, stranger) in strangers {
        let (one, _to_one) = start_with(introduction(ONE), stranger).await;
        let error = probe(&address_of(&one).to_string(), &by(&["127.0.0.1"]), LONG).await;
        assert!(error.as_ref().is_err_and(|error| error.to_string().contains(reason)), "{error:?}");
    }
}

#[tokio::test]
async fn a_rejected_probe_names_the_missing_or_wrong_credential() {
    let certified = certificate(&authority(), &["127.0.0.1"]);
    for (cluster, joiner, expected) in [
        (keys(&[key(1)]), PeerTrust::Everybody, HelloRejection::KeyRequired),
        (keys(&[key(1)]), keys(&[key(2)]), HelloRejection::OtherKey),
        (PeerTrust::Everybody, keys(&[key(1)]), HelloRejection::NoKey),
        (certified.clone(), PeerTrust::Everybody, HelloRejection::CertificateRequired),
        (certified, keys(&[key(1)]), HelloRejection::CertificateRequired),
    ] {
        let (one, _inbound) = start_with(introduction(ONE), cluster).await;
        let probed = probe(&address_of(&one).to_string(), &joiner, LONG).await;
        assert!(matches!(probed, Err(ProbeError::Rejected { rejection, .. }) if rejection == expected), "{probed:?}");
    }
}

#[tokio::test]
async fn a_key_is_replaced_while_nodes_run() {
    let (one, mut to_one) = start_with(introduction(ONE), keys(&[key(1)])).await;
    let (other, _to_other) = start_with(introduction(OTHER), keys(&[key(2)])).await;
    other.connect(ONE, peer_address(&one, None));
    until_refused(&other, ONE, Some(HelloRejection::OtherKey)).await;
    one.set_trust(keys(&[key(1), key(2)]));
    assert_eq!(reach(&other, ONE, &mut to_one).await.from, OTHER);

    // Whoever is connected by a key that is taken back has to leave.
    one.set_trust(keys(&[key(1)]));
    until_refused(&other, ONE, Some(HelloRejection::OtherKey)).await;
}

#[tokio::test]
async fn a_certificate_is_good_for_no_other_nodes_number() {
    let authority = authority();
    let (one, mut to_one) = start_with(introduction(ONE), certificate(&authority, &["127.0.0.1"])).await;
    one.connect(OTHER, PeerAddress { address: "node-2.example:7000".to_owned(), instance: None });

    // It says that node 2 is where its own certificate is good.
    let (thief, _to_thief) = start_with(introduction(OTHER), certificate(&authority, &["127.0.0.1", "node-3"])).await;
    thief.connect(ONE, peer_address(&one, None));
    until_refused(&thief, ONE, Some(HelloRejection::OtherCertificate)).await;
    let (moved, _to_moved) = start_with(introduction(OTHER), certificate(&authority, &["node-2"])).await;
    moved.connect(ONE, peer_address(&one, None));
    assert_eq!(reach(&moved, ONE, &mut to_one).await.from, OTHER);
}

/// Lets in the node that comes first.
#[derive(Default)]
struct Once(Mutex<Option<Instance>>);

impl Gatekeeper for Once {
    fn admit(
        &self,
        token: u128,
        expires_s: u64,
        instance: Instance,
    ) -> BoxFuture<'_, Option<Result<(), HelloRejection>>> {
        assert_eq!((token, expires_s), (7, 1000));
        let is_first = *self.0.lock().get_or_insert(instance) == instance;
        std::future::ready(Some(if is_first { Ok(()) } else { Err(HelloRejection::TokenSpent) })).boxed()
    }
}

#[tokio::test]
async fn a_join_token_gives_one_node_the_keys_and_nothing_else() {
    let (one, _to_one) = start_with(introduction(ONE), keys(&[key(1), key(2)])).await;
    one.set_gatekeeper(Once::default());
    let address = address_of(&one).to_string();
    for token in [key(3).join_token(7, 1000), key(1).join_token(7, 1000), key(1).join_token(7, 1000)] {
        let joined = join(&address, &token, data_of(OTHER), LONG).await;
        if token == key(3).join_token(7, 1000) {
            assert!(
                matches!(joined, Err(ProbeError::Rejected { rejection: HelloRejection::OtherKey, .. })),
                "{joined:?}"
            );
            continue;
        }
        let welcome = joined.expect("it is let in, and again should it have missed the answer");
        let expected: ClusterKeys = format!("{}\n{}", key(1).expose(), key(2).expose()).parse().expect("two keys");
        assert_eq!((welcome.introduced.cluster, welcome.introduced.node), (CLUSTER, ONE));
        assert_eq!(welcome.keys, expected);
    }
    let second = join(&address, &key(1).join_token(7, 1000), data_of(ONE), LONG).await;
    assert!(matches!(second, Err(ProbeError::Rejected { rejection: HelloRejection::TokenSpent, .. })), "{second:?}");
}

#[tokio::test]
async fn a_node_that_is_alone_opens_no_port_until_it_is_told() {
    let (one, mut to_one) =
        tollgate_transport::TcpTransport::alone(introduction(ONE), keys(&[key(1)]), crate::nodes::options())
            .expect("it has an address");
    assert_eq!(one.local_address(), None);
    one.listen(LOOPBACK).await.expect("loopback can be listened on");
    let address = one.local_address();
    one.listen(LOOPBACK).await.expect("it listens already");
    assert_eq!(one.local_address(), address);
    let (other, _to_other) = start_with(introduction(OTHER), keys(&[key(1)])).await;
    other.connect(ONE, peer_address(&one, None));
    assert_eq!(reach(&other, ONE, &mut to_one).await.from, OTHER);
}
