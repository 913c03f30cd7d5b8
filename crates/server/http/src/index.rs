//! Describes the API to programs: the OpenAPI document, and the list of calls at `/`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::http::header::{CONTENT_TYPE, VARY};
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::json;

use crate::respond::JSON;

/// The OpenAPI document. The module `openapi` generates it from the route tables, and tests that it is current.
static DOCUMENT: &str = include_str!("../openapi.json");

static CALLS: LazyLock<String> = LazyLock::new(list_calls);

#[derive(Deserialize)]
struct Document {
    /// Operations by path and method.
    paths: BTreeMap<String, BTreeMap<String, Operation>>,
}

#[derive(Deserialize)]
struct Operation {
    summary: Option<String>,
}

/// Serves `GET /openapi.json`.
pub(crate) async fn document() -> Response {
    ([(CONTENT_TYPE, JSON)], DOCUMENT).into_response()
}

/// Serves `GET /`, unless the client asks for HTML and gets the console.
pub(crate) async fn calls() -> Response {
    ([(CONTENT_TYPE, JSON), (VARY, "accept")], CALLS.as_str()).into_response()
}

fn list_calls() -> String {
    let document: Document = serde_json::from_str(DOCUMENT).expect("the OpenAPI document is valid");
    let mut calls = Vec::new();
    for (path, operations) in document.paths {
        for (method, Operation { summary }) in operations {
            calls.push(json!({"method": method.to_uppercase(), "path": path, "summary": summary}));
        }
    }
    let version = env!("CARGO_PKG_VERSION");
    format!("{:#}\n", json!({"name": "tollgate", "version": version, "openapi": "/openapi.json", "calls": calls}))
}
