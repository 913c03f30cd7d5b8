//! A Unix socket in the data directory, over which whoever owns the directory may do everything: so the first token can be made, and the next if
//! all are lost.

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
use tokio::net::{UnixListener, UnixStream};

use crate::Api;
use crate::access::Origin;

/// The pause after an error that concerns more than one connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The socket, until it is dropped.
pub struct AdminSocket {
    listener: UnixListener,
    path: PathBuf,
}

impl AdminSocket {
    /// Listens at `path`, in place of what a node left there that was killed.
    ///
    /// # Errors
    /// A path that is too long for a socket (107 bytes), or cannot be written to.
    pub fn bind(path: PathBuf) -> io::Result<Self> {
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let listener = UnixListener::bind(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        Ok(Self { listener, path })
    }

    /// Answers everything that comes, until it is aborted.
    // Inline for the build time: see the module `routes`.
    #[inline]
    pub fn serve(self, api: Api) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let router = api.router.layer(Extension(Origin::Operator));
            loop {
                match self.listener.accept().await {
                    Ok((stream, _)) => drop(tokio::spawn(answer(stream, router.clone()))),
                    Err(error) => {
                        tracing::warn!(%error, "no connection to the admin socket could be taken");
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

async fn answer(stream: UnixStream, router: Router) {
    let service = TowerToHyperService::new(router.into_service::<Incoming>());
    let mut connection = http1::Builder::new();
    let served = connection.timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service).await;
    if let Err(error) = served {
        tracing::debug!(%error, "a connection to the admin socket broke off");
    }
}
