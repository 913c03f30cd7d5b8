//! Sends JSON requests to the demo's node.

use std::time::Duration;

use futures::future::BoxFuture;
use reqwest::{Client, Method};
use serde_json::Value;
use tokio::time::sleep;

use crate::error::DemoError;

/// A starting node responds with 503 until it has leaders. These retries cover a minute.
const RETRIES: u32 = 600;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A client of the node, with an optional LLM key.
#[derive(Clone)]
pub(crate) struct Api {
    client: Client,
    url: String,
    key: Option<String>,
}

impl Api {
    pub(crate) fn new(url: &str) -> reqwest::Result<Self> {
        let client = Client::builder().no_proxy().tls_certs_only([]).timeout(Duration::from_mins(1)).build()?;
        Ok(Self { client, url: url.to_owned(), key: None })
    }

    pub(crate) fn with_key(&self, key: Option<&str>) -> Self {
        Self { key: key.map(str::to_owned), ..self.clone() }
    }

    /// Sends a request once. `Value::Null` stands for an empty body, in both directions.
    pub(crate) fn send(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> BoxFuture<'static, Result<Value, DemoError>> {
        let mut request = self.client.request(method, format!("{}{path}", self.url));
        if let Some(key) = &self.key {
            request = request.bearer_auth(key);
        }
        if !body.is_null() {
            request = request.json(body);
        }

        let path = path.to_owned();
        Box::pin(async move {
            let response = request.send().await?;
            let (status, body) = (response.status(), response.text().await?);
            if !status.is_success() {
                return Err(DemoError::Rejected { path, status: status.as_u16(), body });
            }
            Ok(serde_json::from_str(&body).unwrap_or_default())
        })
    }

    /// Sends a request, and retries it while the node is unavailable.
    pub(crate) async fn retry(&self, method: Method, path: &str, body: &Value) -> Result<Value, DemoError> {
        for _ in 0..RETRIES {
            match self.send(method.clone(), path, body).await {
                Err(DemoError::Rejected { status: 503, .. }) => sleep(RETRY_DELAY).await,
                result => return result,
            }
        }
        self.send(method, path, body).await
    }
}
