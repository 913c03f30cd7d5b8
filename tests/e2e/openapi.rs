//! The served OpenAPI document is valid, and describes authentication as the node enforces it.

use std::fs;

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::node::Node;
use tollgate_test_support::openapi::{Exchange, check};
use tollgate_test_support::programs::python;

#[tokio::test]
async fn the_document_is_valid_and_a_null_default_is_not() {
    let Some(mut validator) = python("python", &["openapi_spec_validator"]) else { return };
    let folder = tempfile::tempdir().expect("a temporary directory");
    validator.args(["-m", "openapi_spec_validator", "openapi.json"]).current_dir(&folder);
    let mut validate = |document: &Value| {
        fs::write(folder.path().join("openapi.json"), document.to_string()).expect("the directory is writable");
        validator.output().expect("Python starts")
    };

    let mut document = Node::start().get("/openapi.json").await.body;
    let output = validate(&document);
    assert!(output.status.success(), "{output:?}");

    document["components"]["schemas"]["QueueQuota"]["properties"]["tokens"]["default"] = Value::Null;
    assert!(!validate(&document).status.success());
}

#[tokio::test]
async fn the_check_of_responses_finds_each_kind_of_difference() {
    let path = "/v1/acquire_batch";
    let valid = Node::start().post(path, json!({"endpoint": "e", "count": 1})).await.body;
    let check_with = |status: u16, field: &str, value: Value| {
        let mut body = valid.clone();
        body[field] = value;
        check(Exchange { method: &Method::POST, path, status, media_type: "application/json", body: &body })
    };

    assert_eq!(check_with(200, "degraded", json!(true)), Ok(()));
    for (status, field, value, expected) in [
        (200, "undocumented", json!(1), "undocumented"),
        (200, "granted", json!("1"), "want integer"),
        (200, "reason", json!("other"), "must be one of"),
        (201, "granted", json!(1), "does not document status 201"),
    ] {
        let error = check_with(status, field, value).expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn exactly_the_routes_that_list_401_require_a_token() {
    let node = Node::start();
    let document = node.get("/openapi.json").await.body;
    assert_eq!(node.post("/v1/tokens", json!({"name": "admin", "scopes": ["admin"]})).await.status, 201);

    for (path, methods) in document["paths"].as_object().expect("it has paths") {
        for (method, operation) in methods.as_object().expect("a path has operations") {
            let verb = method.to_uppercase().parse().expect("an HTTP method");
            let is_protected = node.send(verb, &path.replace(['{', '}'], ""), "").await.status() == 401;
            // Signing in and reading a session need no token, but reject an invalid one.
            let checks_token = is_protected || path == "/v1/session" && method != "delete";
            assert_eq!(operation["responses"]["401"].is_object(), checks_token, "{method} {path}");
            assert_eq!(operation["security"][0]["bearerToken"].is_array(), is_protected, "{method} {path}");
        }
    }
}
