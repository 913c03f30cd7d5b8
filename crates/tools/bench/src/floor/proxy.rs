//! A pass-through from a hyper server to a hyper client.

use anyhow::Result;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::sync::Mutex;

/// Forwards one client's requests over a dedicated connection. Bodies are buffered, so that a message takes one write.
pub(super) async fn serve(client: TcpStream, provider: TcpStream) -> Result<()> {
    let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(provider)).await?;
    tokio::spawn(connection);

    let sender = &Mutex::new(sender);
    let forward = service_fn(|request: Request<Incoming>| async move {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, Full::new(body.collect().await?.to_bytes()));
        let mut sender = sender.lock().await;
        sender.ready().await?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        hyper::Result::Ok(Response::from_parts(head, Full::new(body.collect().await?.to_bytes())))
    });
    Ok(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(client), forward).await?)
}
