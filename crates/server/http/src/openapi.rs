//! Generates `openapi.json` and the HTTP reference from the route tables.
//!
//! A node serves the committed file, so that a build of the binary compiles neither utoipa nor the schemas.

mod page;

use serde_json::{Value, json};
use tollgate_api::Problem;
use tollgate_test_support::generated;
use utoipa::OpenApi as _;

use crate::jobs::Jobs;
use crate::routes::{Decisions, Management};
use crate::{access, stale_reads};

/// The routes at and below these paths take labels as query parameters.
const LABELS_IN_QUERY: [&str; 3] = ["/v1/buckets", "/v1/usage", "/v1/alerts/explain"];

#[derive(utoipa::OpenApi)]
#[openapi(
    info(
        title = "Tollgate",
        description = "A clustered rate limiter that decides from memory and keeps its limits through crashes and \
            failovers. Fields that end in `_ms` are whole milliseconds, rounded up. Errors are \
            `application/problem+json` (RFC 9457). The routes under `/openai/v1` and `/anthropic/v1` use those \
            providers' formats, also for errors, and are not listed here. Neither is `/v1/forward_auth`, which reverse \
            proxies call with any method and path.",
        license(name = "Apache-2.0", identifier = "Apache-2.0")
    ),
    components(schemas(Problem))
)]
struct Document;

#[test]
fn the_reference_is_current() {
    let document = generate();
    generated::assert_file("crates/server/http/openapi.json", &format!("{document:#}\n"));
    generated::assert_page("http-api", &page::render(&document));
}

fn generate() -> Value {
    let mut merged = Document::openapi();
    let mut routes = Vec::new();
    let tables = [Jobs::descriptions(), Decisions::descriptions(), Management::descriptions()];
    for (method, path, description) in tables.into_iter().flatten() {
        assert!(json!(description.paths)[path][method].is_object(), "{method} {path} describes another route");
        merged.merge(description);
        routes.push((method, path));
    }

    let mut document = json!(merged);
    for (method, path) in routes {
        let operation = &mut document["paths"][path][method];
        name(operation, method, path);
        add_labels(operation, path);
        add_errors(operation, method, path);
        add_security(operation, method, path);
    }
    add_security_components(&mut document["components"]);
    add_batch_limits(&mut document["components"]["schemas"]);
    add_missing_nodes(&mut document["components"]["schemas"]);
    add_degraded(&mut document["components"]["schemas"]);
    inline_queue_settings(&mut document["components"]["schemas"]);
    for (name, schema) in document["components"]["schemas"].as_object_mut().expect("it has schemas") {
        name_constants(name, schema);
        allow_overlap(schema);
    }
    remove_unusable_defaults(&mut document);
    document
}

/// Names an operation after its method and path, such as `get_limits_by_name`. utoipa uses the handler's name, which is
/// not unique, and client generators reject such a document.
fn name(operation: &mut Value, method: &str, path: &str) {
    let name = path.trim_start_matches("/v1").replace('/', "_").replace('{', "by_").replace('}', "");
    operation["operationId"] = json!(format!("{method}{name}"));
    // Generators name their classes after tags, so a tag would rename `DefaultApi` in existing programs.
    operation.as_object_mut().expect("an operation is an object").remove("tags");
}

/// Declares the labels in a route's query, because a generated client can send only declared parameters.
fn add_labels(operation: &mut Value, path: &str) {
    if LABELS_IN_QUERY.iter().any(|start| path.starts_with(start)) {
        operation["parameters"].as_array_mut().expect("the route has other parameters").push(json!({
            "name": "labels",
            "in": "query",
            "description": "Each label as a parameter of its own, such as `user=42`",
            "required": false,
            "style": "form",
            "explode": true,
            // With a type for the values, the Java client would send the whole map as one parameter.
            "schema": {"type": "object"},
        }));
    }
}

/// Adds the 503 of reads that need a quorum, and gives a problem document to each error without a body of its own.
fn add_errors(operation: &mut Value, method: &str, path: &str) {
    let responses = operation["responses"].as_object_mut().expect("an operation has responses");
    if method == "get" && stale_reads::is_rejected(path) {
        let description = "This node has no quorum. `Cache-Control: max-stale` reads its stale copy";
        responses.insert("503".to_owned(), json!({"description": description}));
    }
    for (status, response) in responses {
        if status.starts_with(['4', '5']) && response.get("content").is_none() {
            response["content"] = problem_content();
        }
    }
}

/// Adds the scope that the access check requires for the route, and that check's responses.
fn add_security(operation: &mut Value, method: &str, path: &str) {
    let method = method.to_uppercase().parse().expect("the table has HTTP methods");
    let Some(scope) = access::scope_of(&method, path) else {
        operation["security"] = json!([]);
        return;
    };
    operation["x-scope"] = json!(scope.name());
    // The empty alternative marks the token as optional, because a node can open a scope to anonymous clients.
    operation["security"] = json!([{"bearerToken": []}, {"apiKey": []}, {}]);

    let responses = operation["responses"].as_object_mut().expect("an operation has responses");
    for (status, name) in [("401", "Unauthorized"), ("403", "Forbidden")] {
        responses.entry(status).or_insert_with(|| json!({"$ref": format!("#/components/responses/{name}")}));
    }

    // The check also responds with 429, but has no decision to report.
    let denial =
        responses.get_mut("429").and_then(|denial| denial.pointer_mut("/content/application~1problem+json/schema"));
    let problem = json!({"$ref": "#/components/schemas/Problem"});
    if let Some(schema) = denial.filter(|schema| **schema != problem) {
        *schema = json!({"anyOf": [schema.take(), problem]});
    }
}

/// Adds the fields that `BatchBody` accepts beside those of `AcquireBatchRequest`.
fn add_batch_limits(schemas: &mut Value) {
    for field in ["limit", "limits"] {
        schemas["AcquireBatchRequest"]["properties"][field] = schemas["AcquireRequest"]["properties"][field].clone();
    }
}

/// Adds the field that `BatchResponse` has beside those of `AcquireBatchAnswer`.
fn add_degraded(schemas: &mut Value) {
    let description =
        "True if the node had no quorum, so that each limit followed its `on_unavailable`. Omitted otherwise.";
    schemas["AcquireBatchAnswer"]["properties"]["degraded"] = json!({"type": "boolean", "description": description});
}

/// Copies the fields of `QueueChange` into `QueueAnswer`. That request forbids other fields, so no response could match an
/// `allOf` that refers to it.
fn inline_queue_settings(schemas: &mut Value) {
    let mut answer = schemas["QueueAnswer"]["allOf"][1].take();
    answer["description"] = schemas["QueueAnswer"]["description"].take();
    for (field, schema) in schemas["QueueChange"]["properties"].as_object().expect("it has fields") {
        answer["properties"][field] = schema.clone();
    }
    schemas["QueueAnswer"] = answer;
}

/// Adds the field that `scope=cluster` returns beside those of `LlmStatsAnswer`.
fn add_missing_nodes(schemas: &mut Value) {
    schemas["LlmStatsAnswer"]["properties"]["missing"] = schemas["OverviewAnswer"]["properties"]["missing"].clone();
}

/// Names an enum's constants after their type, such as `ON_UNAVAILABLE_ERROR`. In Go, all constants share one namespace.
/// Every enum gets the prefix, so that a new one never renames the constants of another.
fn name_constants(name: &str, schema: &mut Value) {
    let Some(values) = schema["enum"].as_array() else { return };

    let mut prefix = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !prefix.is_empty() {
            prefix.push('_');
        }
        prefix.push(letter);
    }

    let constant = |value: &Value| {
        let value = value.as_str().expect("an enum's values are strings");
        format!("{prefix}_{value}").to_uppercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
    };
    let constants: Vec<_> = values.iter().map(constant).collect();
    schema["x-enum-varnames"] = json!(constants);
}

/// Turns a `oneOf` of references into an `anyOf`. Responses may have further fields, so a value can match several cases:
/// a denial is also a `Problem`.
fn allow_overlap(schema: &mut Value) {
    if schema["oneOf"].as_array().is_some_and(|cases| cases.iter().all(|case| case["$ref"].is_string())) {
        let cases = schema.as_object_mut().and_then(|keywords| keywords.remove("oneOf"));
        schema["anyOf"] = json!(cases);
    }
}

fn add_security_components(components: &mut Value) {
    components["securitySchemes"] = json!({
        "bearerToken": {
            "type": "http",
            "scheme": "bearer",
            "description": "An API token with the operation's `x-scope`, or with the scope `admin`.",
        },
        "apiKey": {"type": "apiKey", "in": "header", "name": "x-api-key", "description": "The same API token."},
    });
    components["responses"] = json!({
        "Unauthorized": {
            "description": "The API token is missing, unknown, expired or revoked. After too many failures from one \
                address, the status is 429 instead",
            "headers": {"WWW-Authenticate": {"description": "Always `Bearer`", "schema": {"type": "string"}}},
            "content": problem_content(),
        },
        "Forbidden": {
            "description": "The caller lacks the scope, or its API token does not cover this prefix or these labels",
            "content": problem_content(),
        },
    });
}

fn problem_content() -> Value {
    json!({Problem::MEDIA_TYPE: {"schema": {"$ref": "#/components/schemas/Problem"}}})
}

/// Removes two kinds of defaults. utoipa derives `default: null` for optional fields, but the API accepts only their
/// omission. Client generators paste a default beside a `$ref` into their code unquoted, such as `ttl = 200ms`.
fn remove_unusable_defaults(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            let is_reference = fields.contains_key("$ref");
            fields.retain(|key, value| key != "default" || !(value.is_null() || is_reference));
            fields.values_mut().for_each(remove_unusable_defaults);
        }
        Value::Array(elements) => elements.iter_mut().for_each(remove_unusable_defaults),
        _ => {}
    }
}
