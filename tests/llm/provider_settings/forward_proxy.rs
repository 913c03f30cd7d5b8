//! A loopback HTTP proxy that requires credentials, and a TLS front for the example provider.

#![expect(clippy::disallowed_types, reason = "a proxy relays between sockets")]

use std::io;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tollgate_test_support::CertificateFiles;

/// The credentials that the proxy accepts, as written in a URL.
pub(super) const CREDENTIALS: &str = "user:canary%40password";

type Heads = Arc<Mutex<Vec<String>>>;

/// A server that records the first request head of each connection.
pub(super) struct Relay {
    pub(super) address: String,
    heads: Heads,
}

impl Relay {
    /// Starts a proxy that accepts `CONNECT` and absolute URLs.
    pub(super) async fn proxy() -> Self {
        Self::start(|mut client, heads| async move {
            let head = read_head(&mut client, &heads).await?;
            if !head.contains(&format!(": Basic {}\r\n", BASE64_STANDARD.encode("user:canary@password"))) {
                client.write_all(b"HTTP/1.1 407 No\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").await?;
                return client.read_to_end(&mut Vec::new()).await.map(drop);
            }
            let target = head.split(' ').nth(1).expect("a request has a target");
            if head.starts_with("CONNECT ") {
                client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
                return forward(client, target, "").await;
            }
            let (host, _) = target.strip_prefix("http://").and_then(|url| url.split_once('/')).expect("absolute URL");
            forward(client, host, &head).await
        })
        .await
    }

    /// Starts a server that terminates TLS for `upstream`.
    pub(super) async fn tls(files: &CertificateFiles, upstream: &str) -> Self {
        let certificate = CertificateDer::from_pem_file(&files.cert).expect("the file is PEM");
        let key = PrivateKeyDer::from_pem_file(&files.key).expect("the file is PEM");
        let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|config| config.with_no_client_auth().with_single_cert(vec![certificate], key));
        let acceptor = TlsAcceptor::from(Arc::new(config.expect("the key matches")));
        let upstream = upstream.trim_start_matches("http://").to_owned();
        Self::start(move |client, heads| {
            let (accepting, upstream) = (acceptor.accept(client), upstream.clone());
            async move {
                let mut client = accepting.await?;
                let head = read_head(&mut client, &heads).await?;
                forward(client, &upstream, &head).await
            }
        })
        .await
    }

    async fn start<F>(serve: impl Fn(TcpStream, Heads) -> F + Send + 'static) -> Self
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has free ports");
        let relay = Self { address: listener.local_addr().expect("it is bound").to_string(), heads: Heads::default() };
        let heads = Arc::clone(&relay.heads);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serve(client, Arc::clone(&heads)));
            }
        });
        relay
    }

    /// Returns the most recent head, in lowercase.
    pub(super) fn last_head(&self) -> String {
        self.heads.lock().last().expect("a request has arrived").to_lowercase()
    }
}

async fn read_head(client: &mut (impl AsyncRead + Unpin), heads: &Heads) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(client.read_u8().await?.into());
    }
    heads.lock().push(head.clone());
    Ok(head)
}

async fn forward(mut client: impl AsyncRead + AsyncWrite + Unpin, address: &str, head: &str) -> io::Result<()> {
    assert!(address.starts_with("127.0.0.1:"), "{address} is not on loopback");
    let mut server = TcpStream::connect(address).await?;
    server.write_all(head.as_bytes()).await?;
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}
