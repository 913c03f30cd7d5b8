//! Runs the unmodified integration examples against a real node.

use std::collections::BTreeSet;

use tempfile::TempDir;
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::programs::{find, python, search_path};
use tollgate_test_support::{binary, repository};

use crate::files::{deployed, text};
use crate::network::Network;
use crate::tools::{Process, copy_of_deploy, run, scratch, try_run, until, until_success, write};

/// Five requests, and no refill during a test.
const CONFIG: &str = "
cluster: {deadline: 10s}
limits: [{name: slow, match: {tier: basic}, by: [user], rate: 1, per: 1d, burst_limit: 5}]";

/// A node on port 8080, where the examples expect it.
struct Backend {
    node: Process,
    network: Network,
    _folder: TempDir,
}

impl Backend {
    fn start() -> Option<Self> {
        let (network, folder) = (Network::new()?, scratch());
        write(&folder.path().join("tollgate.yaml"), CONFIG);
        let node = Process::start(
            network.command(binary::path()).args(["serve", "--config=tollgate.yaml"]).current_dir(&folder),
        );
        until_success(network.command(binary::path()).args(["health", "--ready"]));
        Some(Self { node, network, _folder: folder })
    }

    /// The example's answer to a client at this address, with its headers, in lower case.
    fn get(&self, client: &str) -> String {
        let arguments = ["-si", "-m", "30", "--interface", client, "http://127.0.0.1:8000/search"];
        try_run(self.network.command("curl").args(arguments)).unwrap_or_else(|problem| problem).to_lowercase()
    }

    fn check_example(&mut self) {
        let passed = |answer: &String| answer.starts_with("http/1.1 200") && answer.contains("results");
        until(|| self.get("127.0.0.1"), passed);

        assert!((0..5).all(|_| passed(&self.get("127.0.0.2"))));
        let denial = self.get("127.0.0.2");
        assert!(denial.starts_with("http/1.1 429") && denial.contains("\nretry-after: "), "{denial}");
        assert!(passed(&self.get("127.0.0.3")), "another client has a bucket of its own");

        // The node decided, and not a fallback of the example.
        let metrics = run(self.network.command("curl").arg("http://127.0.0.1:8080/metrics"));
        let counts_denials = |line: &str| line.contains(r#""denied""#) && !line.ends_with(" 0");
        assert!(metrics.lines().any(counts_denials), "{metrics}");

        assert!(self.node.terminate());
        let outage = self.get("127.0.0.4");
        assert!(outage.starts_with("http/1.1 503"), "{outage}");
    }
}

#[test]
fn fastapi_limits_each_client_and_admits_nothing_in_an_outage() {
    let (Some(uvicorn), Some(mut backend)) = (find("uvicorn"), Backend::start()) else { return };
    let mut command = backend.network.command(uvicorn);
    command.env("TOLLGATE_URL", "http://127.0.0.1:8080").env("PYTHONDONTWRITEBYTECODE", "1");
    let _server = Process::start(command.arg("app:app").current_dir(deployed("fastapi")));
    backend.check_example();
}

#[tokio::test]
async fn operations_have_unique_ids_and_their_bodies_schemas_as_client_generators_require() {
    let document = Node::start().get("/openapi.json").await.body;
    let paths = document["paths"].as_object().expect("it has paths").values();
    let mut seen = BTreeSet::new();
    for operation in paths.flat_map(|path| path.as_object().expect("a path has operations").values()) {
        assert!(seen.insert(text(operation, "operationId")), "{} is repeated", operation["operationId"]);
        let responses = operation["responses"].as_object().expect("an operation has responses").values();
        let contents = responses.chain([&operation["requestBody"]]).filter_map(|body| body["content"].as_object());
        for (media_type, content) in contents.flatten() {
            assert!(content["schema"].is_object(), "{}: {media_type} has no schema", operation["operationId"]);
        }
    }
    assert!(seen.contains("get_limits_by_name"));
}

#[test]
#[ignore = "needs Java and Node.js: cargo xtask test --all"]
fn a_client_generated_from_the_openapi_document_is_allowed_and_then_denied() {
    let Some(backend) = Backend::start() else { return };
    let copy = copy_of_deploy();
    let folder = copy.path().join("deploy/openapi");
    run(backend.network.command(folder.join("generate.sh")).env("PATH", search_path()));

    let example = || run(backend.network.command("node").arg(folder.join("example.js")));
    (0..5).rev().for_each(|left| assert_eq!(example(), format!("allowed, {left} left\n")));
    let denial = example();
    assert!(denial.starts_with("denied, retry in 86"), "{denial}");
}

#[test]
#[ignore = "needs Go and Java: cargo xtask test --all"]
fn a_client_generated_for_go_or_java_compiles_and_runs_the_guides_example() {
    let Some(mut script) = python("deploy-python", &["openapi_generator_cli"]) else { return };
    let (Some(_), Some(_)) = (find("go"), find("javac")) else { return };
    let node = Home::with_config("limits: []").start();
    script.args(["tests/deploy/generated_clients/check.py", "crates/server/http/openapi.json"].map(repository));
    run(script.arg(&node.url).env("PATH", search_path()));
}
