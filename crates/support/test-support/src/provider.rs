//! The example provider of AI models, as a process.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use serde_json::{Value, json};

use crate::harness::tollgate;

/// An example provider that is killed when it is dropped.
pub(crate) struct Provider {
    child: Child,
    /// Its address, without `/v1`.
    pub(crate) url: String,
}

impl Provider {
    pub(crate) fn start(arguments: &[&str]) -> Self {
        let mut command = tollgate();
        command.args(["example-provider", "--address", "127.0.0.1:0"]).args(arguments).stdout(Stdio::piped());
        let mut child = command.spawn().expect("the binary starts");
        let mut greeting = String::new();
        let mut output = BufReader::new(child.stdout.take().expect("it is piped"));
        output.read_line(&mut greeting).expect("it is text");
        let url = greeting.trim().strip_prefix("example provider listens on ").expect("it has started");
        Self { child, url: url.to_owned() }
    }

    /// The document of this provider, by OpenAI's form, with further fields.
    pub(crate) fn document(&self, id: &str, more: &Value) -> Value {
        let mut document = json!({"id": id, "kind": "openai_compatible", "base_url": format!("{}/v1", self.url)});
        let fields = document.as_object_mut().expect("it is an object");
        fields.extend(more.as_object().cloned().unwrap_or_default());
        document
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        self.child.kill().expect("it is there to be killed");
        self.child.wait().expect("it ends");
    }
}
