//! A Unix socket in the data directory that gives the directory's owner full API access.
//!
//! Operators use it to create the first token, or to recover after losing all tokens.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use axum::{Extension, Router};
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::AsyncWriteExt;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::Api;
use crate::access::Origin;
use crate::conn::output::LINGER;

/// Backoff after a failed `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The admin socket's listener. Dropping it removes the socket file.
pub struct AdminSocket {
    listener: UnixListener,
    path: PathBuf,
}

impl AdminSocket {
    /// Listens at `path`, replacing any stale socket file.
    ///
    /// # Errors
    /// Fails if the path is longer than 107 bytes or is not writable.
    pub fn bind(path: PathBuf) -> io::Result<Self> {
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let listener = UnixListener::bind(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        Ok(Self { listener, path })
    }

    /// Serves requests until the future is dropped. Each connection uses the API that is current when it opens.
    pub fn serve(self, mut apis: watch::Receiver<Api>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let for_operator = |api: &Api| api.router.clone().layer(Extension(Origin::Operator));
            let mut router = for_operator(&apis.borrow_and_update());
            loop {
                let accepted = self.listener.accept().await;
                if apis.has_changed().unwrap_or(false) {
                    router = for_operator(&apis.borrow_and_update());
                }
                match accepted {
                    Ok((stream, _)) => drop(tokio::spawn(answer(stream, router.clone()))),
                    Err(error) => {
                        tracing::warn!(%error, "failed to accept admin socket connection");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                }
            }
        })
    }
}

impl Drop for AdminSocket {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.path));
    }
}

async fn answer(mut stream: UnixStream, router: Router) {
    let service = TowerToHyperService::new(router.into_service::<Incoming>());
    let mut connection = http1::Builder::new();
    let served = connection.timer(TokioTimer::new()).serve_connection(TokioIo::new(&mut stream), service).await;
    if let Err(error) = served {
        tracing::debug!(%error, "admin socket connection failed");
    }

    // The client of a rejected upload may still be sending, and would get a broken pipe instead of the response.
    let discard = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    drop(timeout(LINGER, discard).await);
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn an_upload_that_is_rejected_early_gets_its_response() {
        for (router, expected) in [(Router::new(), "HTTP/1.1 404"), (Api::starting().router, "HTTP/1.1 503")] {
            let (mut client, server) = UnixStream::pair().unwrap();
            tokio::spawn(answer(server, router));
            let body = vec![b' '; 1 << 20];
            let head = format!("POST /v1/acquire HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", body.len());
            client.write_all(&[head.as_bytes(), &body].concat()).await.unwrap();

            let mut response = String::new();
            client.read_to_string(&mut response).await.unwrap();
            assert!(response.starts_with(expected), "{response}");
        }
    }
}
