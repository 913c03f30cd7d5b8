//! `tollgate example-provider`: a deterministic mock of the OpenAI and Anthropic APIs, for demos and tests.
//!
//! Slash commands in a message inject faults: see [`Script`]. `/calls` reports the server's own call and token counts,
//! so tests can verify limits independently.

#![warn(missing_docs)]
#![expect(clippy::disallowed_types, reason = "a standalone mock of an external server")]

mod model_request;
mod responses;
mod script;
mod tally;

use std::io::{self, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use clap::Args;
use futures::future::BoxFuture;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use model_request::ModelRequest;
use responses::Form;
use tally::Tally;

pub use script::Script;

/// Models listed by `/v1/models`. Requests may use any model name.
const MODELS: [&str; 2] = ["example-large", "example-small"];

/// Arguments of `example-provider`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  tollgate example-provider &
  tollgate providers add example --base-url http://127.0.0.1:9555/v1 --tpm 1000
  curl http://127.0.0.1:8080/openai/v1/chat/completions -d '{\"model\": \"example\", \"messages\": [{\"role\": \"user\", \"content\": \"Hello\"}]}'

To inject a fault, put one of these lines into a message:
  /status 429 2   Return status 429 with Retry-After: 2
  /fail 2 500     Return status 500 for the first 2 calls
  /delay 500      Delay the response by 500 ms
  /tokens 200     Generate 200 tokens
  /tool NAME JSON Call a tool with these arguments
  /break 3        Abort the stream after 3 events
  /html           Return HTML instead of JSON
  /usage -1       Report -1 tokens of usage
  /left 100       Set x-ratelimit-remaining-tokens to 100
  /holds 5000     Set x-ratelimit-limit-tokens to 5000
  /needs MODEL    Return a context length error for any other model")]
pub struct ExampleProviderArgs {
    /// Address to listen on; port 0 selects a free port
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9555")]
    address: SocketAddr,
    /// API key to require [default: no authentication]
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
}

struct Provider {
    key: Option<String>,
    tally: Tally,
}

/// Serves requests until the process exits.
///
/// # Errors
/// Fails if the address cannot be bound.
pub fn run(arguments: ExampleProviderArgs) -> BoxFuture<'static, io::Result<()>> {
    Box::pin(async move {
        let (address, serving) = bind(arguments.address, arguments.key).await?;
        writeln!(io::stdout(), "example provider listens on http://{address}")?;
        serving.await
    })
}

/// Returns the bound address, and a future that serves requests. If `key` is set, requests must send it.
///
/// # Errors
/// Fails if the address cannot be bound.
pub async fn bind(
    address: SocketAddr,
    key: Option<String>,
) -> io::Result<(SocketAddr, BoxFuture<'static, io::Result<()>>)> {
    let listener = TcpListener::bind(address).await?;
    Ok((listener.local_addr()?, serve(listener, key)))
}

fn serve(listener: TcpListener, key: Option<String>) -> BoxFuture<'static, io::Result<()>> {
    let provider = Arc::new(Provider { key, tally: Tally::default() });
    let router = Router::new()
        .route("/v1/chat/completions", post(chat))
        .route("/v1/embeddings", post(embeddings))
        .route("/v1/messages", post(messages))
        .route("/v1/messages/count_tokens", post(count_tokens))
        .route("/v1/models", get(models))
        .route("/calls", get(calls))
        // Like real providers, accept requests with large images.
        .layer(axum::extract::DefaultBodyLimit::max(32 << 20))
        .with_state(provider);
    Box::pin(async move { axum::serve(listener, router).await })
}

async fn chat(State(provider): State<Arc<Provider>>, headers: HeaderMap, body: Json<Value>) -> Response {
    provider.answer(Form::Chat, &headers, &body).await
}

async fn messages(State(provider): State<Arc<Provider>>, headers: HeaderMap, body: Json<Value>) -> Response {
    provider.answer(Form::Messages, &headers, &body).await
}

async fn embeddings(State(provider): State<Arc<Provider>>, headers: HeaderMap, body: Json<Value>) -> Response {
    provider.answer(Form::Embeddings, &headers, &body).await
}

async fn count_tokens(body: Json<Value>) -> Json<Value> {
    Json(json!({"input_tokens": ModelRequest::read(&body).input_tokens}))
}

/// Lists the models with the fields of both APIs.
async fn models() -> Json<Value> {
    let entry = |name| {
        json!({
            "id": name, "object": "model", "created": 0, "owned_by": "example",
            "type": "model", "display_name": name, "created_at": "1970-01-01T00:00:00Z",
        })
    };
    Json(json!({"object": "list", "has_more": false, "data": MODELS.map(entry)}))
}

async fn calls(State(provider): State<Arc<Provider>>) -> Json<Value> {
    Json(provider.tally.told())
}

impl Provider {
    async fn answer(&self, form: Form, headers: &HeaderMap, body: &Value) -> Response {
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let given = header("authorization").and_then(|value| value.strip_prefix("Bearer ")).or(header("x-api-key"));
        if self.key.is_some() && given != self.key.as_deref() {
            let message = format!("Incorrect API key provided: {}", given.unwrap_or_default());
            return form.error(StatusCode::UNAUTHORIZED, &message);
        }

        let request = ModelRequest::read(body);
        let script = Script::read(&request.text);
        let slow = script.slow.filter(|(calls, _)| self.tally.is_among_first(&request.text, *calls));
        tokio::time::sleep(script.delay + slow.map_or(Duration::ZERO, |(_, delay)| delay)).await;
        if let Some(status) = self.tally.refusal(&request.text, &script) {
            let mut response = if script.is_html {
                (status, Html("<html><body>Try again later</body></html>")).into_response()
            } else {
                form.error(status, "simulated failure")
            };
            if let Some(pause) = script.retry_after.as_deref().and_then(|pause| pause.parse().ok()) {
                response.headers_mut().insert("retry-after", pause);
            }
            return response;
        }
        if script.is_error {
            return form.broken(&request);
        }
        if script.is_html && script.status.is_none() {
            return Html("<html><body>It works!</body></html>").into_response();
        }
        if script.model.as_ref().is_some_and(|model| *model != request.model) {
            return form.error(StatusCode::BAD_REQUEST, "This model's maximum context length is 0 tokens.");
        }
        let output = responses::output_of(&request, &script);
        self.tally.count(request.input_tokens, form.output_tokens(&output));
        let mut response = form.answer(&request, &output, &script);
        let told = [("x-ratelimit-remaining-tokens", script.left), ("x-ratelimit-limit-tokens", script.holds)];
        for (name, figure) in told {
            figure.into_iter().for_each(|figure| drop(response.headers_mut().insert(name, figure.into())));
        }
        response
    }
}
