//! Starts nodes with a queue that uses a provider's batch API.

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::Cluster;
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::llm::{nodes_with, set};
use tollgate_test_support::wait::until;

use crate::batch_api_mock::{self, Shared, price};
use crate::service::PATIENCE;

pub(crate) const GPT: &str = "gpt-5-mini";
pub(crate) const CLAUDE: &str = "claude-haiku-4-5";

/// The key's budget, in millionths of a dollar.
pub(crate) const BUDGET: u64 = 20_000_000;

/// Nodes with the provider `p`, the queue `mail` and a key with a budget.
pub(crate) struct Setup {
    pub(crate) cluster: Cluster,
    pub(crate) url: String,
    pub(crate) account: Shared,
    model: &'static str,
    pub(crate) key: String,
}

impl Setup {
    pub(crate) async fn start(nodes: usize, model: &'static str, timeout_s: u64) -> Self {
        // Some tests submit without the key, so that no budget applies.
        let settings = [("TOLLGATE_WEBHOOKS__ALLOW_PRIVATE", "true"), ("TOLLGATE_AUTH", "none")];
        let (cluster, mut urls) = nodes_with(nodes, &settings).await;
        let (url, account) = (urls.remove(0), Shared::default());
        let mut setup = Self { cluster, url, account, model, key: String::new() };
        setup.account = setup.add_provider("p", timeout_s).await;
        setup.run(&format!("queues create mail --model {model} --max-tokens 100 --batch-api"));
        let created = setup.run("keys create --name k --team search --budget $20/month --jobs --json");
        let start = created.find("tg_").expect("a secret");
        setup.key = created[start..].split('"').next().expect("a secret").to_owned();
        setup
    }

    pub(crate) async fn add_provider(&self, id: &str, timeout_s: u64) -> Shared {
        let (account, url) = batch_api_mock::start().await;
        let (kind, url) =
            if self.model.starts_with("gpt") { ("openai", format!("{url}/v1")) } else { ("anthropic", url) };

        // The rate limit of live calls would admit one message.
        let limits = json!({"rpm": 1});
        let provider = json!({"id": id, "kind": kind, "base_url": url, "api_key": "sk-test", "timeout_ms": timeout_s * 1_000, "limits": limits});
        set(&self.url, Method::POST, "/v1/providers", &provider).await;
        account
    }

    pub(crate) fn run(&self, line: &str) -> String {
        run(&self.url, line, 0)
    }

    /// Submits a prompt for each word, with these further settings, and returns the batch's ID.
    pub(crate) async fn submit(&self, words: &[&str], mut batch: Value) -> String {
        batch["messages"] = words.iter().enumerate().map(|(index, word)| prompt(word, index)).collect();
        let request = client().post(format!("{}/v1/queues/mail/batches", self.url)).timeout(PATIENCE);
        let request = request.header("x-api-key", &self.key).header("anthropic-workspace-id", "w1");
        let request = request.header("anthropic-user-profile-id", "u1");
        let batch: Value = request.json(&batch).send_checked().await.expect("a response").json().await.expect("JSON");
        batch["id"].as_str().unwrap_or_else(|| panic!("{batch}")).to_owned()
    }

    /// Reads from the first node that can respond.
    pub(crate) async fn get(&self, path: &str) -> Value {
        for node in self.cluster.numbers() {
            if let Ok(answer) = self.cluster.ask(node, Method::GET, path, Value::Null).await
                && answer.status == 200
            {
                return answer.body;
            }
        }
        Value::Null
    }

    pub(crate) async fn until_batch(&self, id: &str, field: &str, text: &str) -> Value {
        let (path, what) = (format!("/v1/batches/{id}"), format!("{field} has {text}"));
        until(&what, 2 * PATIENCE, async || self.get(&path).await[field].to_string().contains(text)).await;
        self.get(&path).await
    }

    pub(crate) async fn until_submitted(&self, batches: usize) {
        until("the provider has the batch", 2 * PATIENCE, async || self.account.lock().batches.len() >= batches).await;
    }

    pub(crate) async fn results(&self, id: &str) -> Vec<Value> {
        self.get(&format!("/v1/batches/{id}/results")).await["results"].as_array().expect("a list").clone()
    }

    pub(crate) async fn used(&self) -> u64 {
        let request = client().get(format!("{}/v1/budget", self.url)).header("x-api-key", &self.key);
        let budget: Value = request.send_checked().await.expect("a response").json().await.expect("JSON");
        let amount = |field| budget["limits"][0][field].as_u64().unwrap_or_else(|| panic!("{budget}"));
        amount("spent") + amount("reserved")
    }

    /// Checks that the provider's bill, the spend report and the budget all have this many responses.
    pub(crate) async fn assert_charged(&self, responses: u64) {
        let spend = self.get("/v1/spend").await;
        let charged = [self.account.lock().bill, spend["total"]["cost_micros"].as_u64().expect("a total")];
        assert_eq!((charged, self.used().await), ([responses * price(self.model); 2], responses * price(self.model)));
    }

    pub(crate) fn sizes(&self) -> Vec<usize> {
        self.account.lock().batches.iter().map(|batch| batch.requests.len()).collect()
    }

    /// Kills every node, and starts them again.
    pub(crate) async fn crash(&mut self) {
        self.cluster.numbers().for_each(|node| self.cluster.kill(node));
        self.cluster.start_all().await;
    }
}

pub(crate) fn prompt(word: &str, index: usize) -> String {
    format!("{word} is the first word of this question, whose number is {index}")
}
