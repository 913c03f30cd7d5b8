//! Runs the recipes for Istio and Contour without their control planes: the node has the chart's rules and settings,
//! and Envoy has the filter that each control plane would give it.

use serde_json::{Value, json};
use tollgate_test_support::node::{Home, Node};

use crate::envoy::{Envoy, Setup, filter};
use crate::files::{list, read, text, yaml};
use crate::manifests::{Manifests, helm};
use crate::tools::write;

/// Renders the chart as the recipe installs it, with a certificate for the HTTP API if `has_tls`.
fn install(recipe: &str, has_tls: bool) -> Option<Manifests> {
    let mut values = yaml(&format!("{recipe}/values.yaml"));
    if has_tls {
        values["tls"] = json!({"existingSecret": "certificate"});
    }
    Some(Manifests::parse(&helm(&["template", "tollgate", "--namespace", "tollgate"], &values)?.expect("it renders")))
}

/// Returns the port of the rate limit service, which must be gRPC without TLS.
fn service_port(release: &Manifests) -> &Value {
    let ports = list(&release.named("Service", "tollgate")["spec"], "ports");
    &ports.iter().find(|port| port["appProtocol"] == "grpc").expect("a gRPC port")["port"]
}

/// Starts a node that requires tokens, with the recipe's settings and a limit of two requests. Returns a token too.
async fn start(recipe: &str) -> (Node, String) {
    let (home, values) = (Home::with_config(""), yaml(&format!("{recipe}/values.yaml")));
    let rules = home.path().join("web.yaml");
    write(&rules, values["rls"]["rules"]["web"].to_string().replace("minute", "year").replace(":100", ":2"));
    let mut rls = values["config"]["rls"].clone();
    (rls["address"], rls["config"]) = (json!("127.0.0.1:0"), json!(rules));
    home.write_config(&json!({"cluster": {"deadline": "10s"}, "rls": rls}).to_string());

    let node = home.start();
    let token = node.post("/v1/tokens", json!({"name": "gateway", "scopes": ["acquire"]})).await.body;
    node.post("/v1/tokens", json!({"name": "admin", "scopes": ["admin"]})).await;
    assert_eq!(node.get("/v1/limits").await.status, 401);
    (node, text(&token, "token").to_owned())
}

fn assert_limits_each_visitor(envoy: &Envoy) {
    for visitor in ["127.0.0.2", "127.0.0.3"] {
        assert_eq!(envoy.statuses(visitor, "", 3), "200 200 429");
    }
}

#[tokio::test]
async fn the_istio_filter_finds_the_service_and_sends_its_token() {
    let Some(release) = install("istio", false) else { return };
    let patches = yaml("istio/envoy-filter.yaml");
    let [mut filter, virtual_host] =
        [0, 1].map(|index| patches["spec"]["configPatches"][index]["patch"]["value"].clone());
    let cluster = &filter["typed_config"]["rate_limit_service"]["grpc_service"]["envoy_grpc"]["cluster_name"];
    assert_eq!(*cluster, format!("outbound|{}||tollgate.tollgate.svc.cluster.local", service_port(&release)));

    // A debug build on a busy machine can exceed the shipped timeout.
    filter["typed_config"]["timeout"] = json!("30s");
    let (node, token) = start("istio").await;
    let Some(envoy) = Envoy::start(&node, &Setup { filter, virtual_host, token: &token }) else { return };
    assert_limits_each_visitor(&envoy);
}

#[tokio::test]
async fn contour_needs_neither_a_token_nor_tls_while_the_api_has_both() {
    let Some(release) = install("contour", true) else { return };
    let objects = Manifests::parse(&read("contour/contour.yaml"));
    let extension = &objects.of_kind("ExtensionService")["spec"];
    assert_eq!(extension["services"], json!([{"name": "tollgate", "port": service_port(&release)}]));

    let (node, _) = start("contour").await;
    let virtual_host = json!({"rate_limits": [{"actions": [{"remote_address": {}}]}]});
    let Some(envoy) = Envoy::start(&node, &Setup { filter: filter(&json!({})), virtual_host, token: "" }) else {
        return;
    };
    assert_limits_each_visitor(&envoy);
}
