//! Sends `acquire` over plain HTTP/1.1 from the caller's own task or thread, without reqwest's task and channels per connection.
//!
//! A request owns its connection, and returns it to the pool only after a complete response. Cancellation therefore closes it.
//! Nothing is resent here: [`Sender`](crate::sender::Sender) decides on retries.

mod connection;
mod pool;
mod response;
mod socket;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use http::uri::PathAndQuery;
use http::{HeaderMap, Uri};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::proxy::matcher::Matcher;
use reqwest::Url;
use tokio::time::Instant;
use tower_service::Service;

use crate::Error;
use crate::call::{Call, CallBody};
use crate::reply::Reply;
use crate::sender::{address, root_cause, url};
use connection::Connection;
use pool::Pool;
use socket::Socket;
pub(crate) use socket::allow_blocking;

/// Largest request body. A server may reject a larger one without reading it, and only reqwest reads while it writes.
const MAX_BODY_BYTES: usize = 16 << 10;

/// Idle time before a TCP keepalive probe, and the interval between probes, as in reqwest.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// Unacknowledged probes after which a connection fails, as in reqwest.
const KEEPALIVE_PROBES: u32 = 3;

/// The connections of a client that bypass reqwest.
pub(crate) struct Direct {
    /// The connector that reqwest uses, so address fallback and error messages are the same.
    connector: HttpConnector,
    /// `None` if the client ignores proxies.
    proxies: Option<Matcher>,
    /// Headers of every request.
    headers: HeaderMap,
    pool: Arc<Pool>,
}

impl Direct {
    pub(crate) fn new(headers: HeaderMap, proxies: Option<Matcher>, connect_timeout: Option<Duration>) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_connect_timeout(connect_timeout);
        connector.set_nodelay(true);
        connector.set_keepalive(Some(KEEPALIVE));
        connector.set_keepalive_interval(Some(KEEPALIVE));
        connector.set_keepalive_retries(Some(KEEPALIVE_PROBES));
        #[cfg(target_os = "linux")]
        connector.set_tcp_user_timeout(Some(2 * KEEPALIVE));
        Self { connector, proxies, headers, pool: Arc::default() }
    }

    /// Makes one attempt, which the caller must cancel at `until`. Returns `None`, with nothing sent, if the call needs reqwest.
    ///
    /// # Errors
    /// [`Error::Connect`] or [`Error::Interrupted`].
    pub(crate) async fn attempt(&self, node: &Arc<Url>, call: &Call, until: Instant) -> Result<Option<Reply>, Error> {
        let Some(body) = &call.body else { return Ok(None) };
        if !call.is_acquire || body.content.len() > MAX_BODY_BYTES || !is_plain(node) {
            return Ok(None);
        }

        let mut connection = match self.pool.take(node) {
            Some(connection) => connection,
            None => {
                let Some(uri) = self.unproxied(&url(node, call)?) else { return Ok(None) };
                let connected = self.connect(uri, body).await;
                connected.map_err(|problem| Error::Connect { url: address(node), problem })?
            }
        };

        let response = connection.request(&body.content, until).await;
        let response =
            response.map_err(|error| Error::Interrupted { url: address(node), problem: error.to_string() })?;
        if response.is_reusable {
            self.pool.put(node, connection);
        }
        Ok(Some(response.reply))
    }

    fn unproxied(&self, url: &Url) -> Option<Uri> {
        let uri = url.as_str().parse().ok()?;
        self.proxies.as_ref().is_none_or(|proxies| proxies.intercept(&uri).is_none()).then_some(uri)
    }

    async fn connect(&self, uri: Uri, body: &CallBody) -> Result<Connection, String> {
        let head = self.head(&uri, body.media_type);
        // The system's resolver is always ready, so `poll_ready` is not needed.
        let stream = self.connector.clone().call(uri).await.map_err(|error| root_cause(&error))?;
        let socket = Socket::new(stream.into_inner()).map_err(|error| error.to_string())?;
        Ok(Connection::new(socket, head))
    }

    /// The request line and all headers except `Content-Length`.
    fn head(&self, uri: &Uri, media_type: &str) -> Vec<u8> {
        let path = uri.path_and_query().map_or("/", PathAndQuery::as_str);
        let host = uri.authority().map_or("", |authority| authority.as_str());
        let mut head = format!("POST {path} HTTP/1.1\r\nhost: {host}\r\naccept: */*\r\ncontent-type: {media_type}\r\n")
            .into_bytes();
        for (name, value) in &self.headers {
            head.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
        }
        head
    }
}

/// Omits the connections, whose request heads contain the token.
impl fmt::Debug for Direct {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Direct").finish_non_exhaustive()
    }
}

/// False for TLS, for credentials in the URL, and for a Unix socket, which the fragment names.
fn is_plain(node: &Url) -> bool {
    node.scheme() == "http" && node.username().is_empty() && node.password().is_none() && node.fragment().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_http_without_a_proxy_bypasses_reqwest() {
        let proxies = Matcher::builder().http("http://proxy.test").no("near.test").build();
        let direct = Direct::new(HeaderMap::new(), Some(proxies), None);
        for (node, expected) in [
            ("http://near.test:8080/base", true),
            ("http://far.test", false),
            ("https://near.test", false),
            ("http://user@near.test", false),
            ("http://:password@near.test", false),
            ("http://near.test#unix:admin.sock", false),
        ] {
            let url = Url::parse(node).expect("a URL");
            assert_eq!(is_plain(&url) && direct.unproxied(&url).is_some(), expected, "{node}");
        }
    }
}
