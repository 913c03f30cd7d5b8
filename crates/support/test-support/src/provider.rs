//! Runs the example LLM provider in a child process.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use reqwest::Method;
use serde_json::{Value, json};

use crate::binary::tollgate;
use crate::http::{call, client};

/// An example provider that is killed when it is dropped.
pub struct Provider {
    child: Child,
    /// Its address, without `/v1`.
    pub url: String,
}

impl Provider {
    /// Starts it on a free port, with further arguments of `tollgate example-provider`.
    pub fn start(arguments: &[&str]) -> Self {
        Self::start_at("127.0.0.1:0", arguments)
    }

    /// Starts it at a given host and port.
    pub fn start_at(address: &str, arguments: &[&str]) -> Self {
        let mut command = tollgate();
        command.args(["example-provider", "--address", address]).args(arguments).stdout(Stdio::piped());
        let mut child = command.spawn().expect("the binary starts");
        let mut greeting = String::new();
        let mut output = BufReader::new(child.stdout.take().expect("it is piped"));
        output.read_line(&mut greeting).expect("it is text");
        let url = greeting.trim().strip_prefix("example provider listens on ").expect("it has started");
        Self { child, url: url.to_owned() }
    }

    /// The JSON that registers this provider as OpenAI-compatible, with the extra fields in `more`.
    pub fn document(&self, id: &str, more: &Value) -> Value {
        let mut document = json!({"id": id, "kind": "openai_compatible", "base_url": format!("{}/v1", self.url)});
        let fields = document.as_object_mut().expect("it is an object");
        fields.extend(more.as_object().cloned().unwrap_or_default());
        document
    }

    /// Calls and tokens as the provider has counted them.
    pub async fn counted(&self) -> Counted {
        let told = call(&client(), Method::GET, format!("{}/calls", self.url), "").await.expect("it answers").body;
        let figure = |name: &str| told[name].as_u64().expect("it is a number");
        Counted {
            answered: figure("answered"),
            refused: figure("refused"),
            tokens: figure("input_tokens") + figure("output_tokens"),
        }
    }
}

/// Totals that a provider has counted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Counted {
    /// Calls that succeeded.
    pub answered: u64,
    /// Calls that were rejected.
    pub refused: u64,
    /// Input and output tokens.
    pub tokens: u64,
}

impl Drop for Provider {
    fn drop(&mut self) {
        self.child.kill().expect("it is there to be killed");
        self.child.wait().expect("it ends");
    }
}
