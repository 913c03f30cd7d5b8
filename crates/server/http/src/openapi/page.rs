//! Renders the OpenAPI document as the generated part of the HTTP reference.

use serde_json::Value;
use tollgate_test_support::generated::{code_list, table};

/// The sections of the page, each with the first path segments (after `/v1`) of its routes.
const TOPICS: [(&str, &[&str]); 9] = [
    ("Decisions", &["acquire", "acquire_many", "explain", "reserve", "settle", "renew", "pipeline"]),
    ("Counters", &["counters", "counter"]),
    (
        "Limits and buckets",
        &[
            "limits",
            "limit_search",
            "limit_review",
            "limit_sync",
            "buckets",
            "usage",
            "reset",
            "activity",
            "decisions",
            "replay",
            "redis",
        ],
    ),
    ("Adaptive batching", &["acquire_batch", "report", "outcomes", "lanes", "mode", "sizing"]),
    ("LLM proxy", &["llm", "providers", "prices", "routes", "keys", "budget", "spend"]),
    ("Batch jobs", &["queues", "batches", "messages", "workers", "webhooks"]),
    ("Cluster", &["cluster", "doctor", "drain", "backup", "restore"]),
    ("Security", &["tokens", "session", "secrets", "audit"]),
    ("Monitoring", &["health", "ready", "metrics", "overview", "stats", "analytics", "alerts", "silences"]),
];

/// The order of the routes that share a path.
const METHODS: [&str; 5] = ["get", "post", "put", "patch", "delete"];

/// Returns the Markdown blocks for all routes and schemas.
pub(super) fn render(document: &Value) -> Vec<String> {
    let mut remaining: Vec<_> = entries(&document["paths"]).collect();
    let mut blocks = Vec::new();
    for (topic, resources) in TOPICS {
        blocks.push(format!("## {topic}"));
        for resource in resources {
            let is_below = |path: &str| path.trim_start_matches("/v1").split('/').nth(1) == Some(resource);
            for (path, methods) in remaining.extract_if(.., |(path, _)| is_below(path)) {
                let methods = METHODS.iter().filter_map(|method| Some((method, methods.get(method)?)));
                blocks.extend(methods.flat_map(|(method, operation)| route(method, path, operation)));
            }
        }
    }
    assert!(remaining.is_empty(), "add {} to TOPICS", remaining[0].0);

    blocks.push("## Schemas".to_owned());
    for (name, schema) in entries(&document["components"]["schemas"]) {
        blocks.extend([format!("### {name}"), description(schema)]);
        blocks.extend(definition(schema));
    }
    blocks
}

fn route(method: &str, path: &str, operation: &Value) -> [String; 6] {
    let mut facts = match operation["x-scope"].as_str() {
        Some(scope) => format!("Scope: `{scope}`."),
        None => "Needs no token.".to_owned(),
    };
    if let Some(request) = operation.get("requestBody") {
        facts += &format!(" Request body: {}. {}", body(request), description(request));
    }

    let parameters = elements(&operation["parameters"]).map(|parameter| {
        let name = field_name(text(&parameter["name"]), parameter["required"] == true);
        [name, text(&parameter["in"]).to_owned(), type_name(&parameter["schema"]), description(parameter)]
    });
    // The introduction of the page lists the shared responses once.
    let responses = entries(&operation["responses"]).filter(|(_, response)| response.get("$ref").is_none());
    let responses = responses.map(|(status, response)| [status.clone(), body(response), description(response)]);
    [
        format!("### `{} {path}`", method.to_uppercase()),
        text(&operation["summary"]).to_owned(),
        description(operation),
        facts,
        table(["Parameter", "In", "Type", "Description"], parameters),
        table(["Status", "Body", "Meaning"], responses),
    ]
}

fn body(message: &Value) -> String {
    let bodies = entries(&message["content"]).map(|(media_type, content)| match media_type.as_str() {
        "application/json" | "application/problem+json" => type_name(&content["schema"]),
        _ if content["schema"].get("$ref").is_some() => format!("{} as `{media_type}`", type_name(&content["schema"])),
        _ => format!("`{media_type}`"),
    });
    bodies.collect::<Vec<_>>().join(" or ")
}

fn definition(schema: &Value) -> Vec<String> {
    if let Some(parts) = schema.get("allOf") {
        return elements(parts).flat_map(definition).collect();
    }
    let Some(fields) = schema.get("properties") else {
        let lead = if schema.get("$ref").is_some() { "Includes the fields of" } else { "Values:" };
        return vec![format!("{lead} {}.", type_name(schema))];
    };
    let rows = entries(fields).map(|(name, field)| {
        let is_required = elements(&schema["required"]).any(|required| required == name);
        let mut description = description(field);
        if let Some(default) = field.get("default").filter(|_| !description.contains("Default")) {
            description += &format!(" Default: `{default}`.");
        }
        [field_name(name, is_required), type_name(field), description]
    });
    vec![table(["Field", "Type", "Description"], rows)]
}

fn field_name(name: &str, is_required: bool) -> String {
    if is_required { format!("**`{name}`**") } else { format!("`{name}`") }
}

fn type_name(schema: &Value) -> String {
    if let Some((_, name)) = text(&schema["$ref"]).rsplit_once('/') {
        return format!("[{name}](#{})", name.to_lowercase());
    }
    if let Some(values) = schema.get("enum") {
        return code_list(elements(values).map(text));
    }
    let types = elements(&schema["type"]).map(|name| match (text(name), &schema["additionalProperties"]) {
        ("array", _) => format!("list of {}", type_name(&schema["items"])),
        ("object", values @ Value::Object(_)) => format!("map of {}", type_name(values)),
        (name, _) => name.to_owned(),
    });
    let cases = elements(&schema["oneOf"]).chain(elements(&schema["anyOf"]));
    let names: Vec<_> = types.chain(cases.map(type_name)).collect();
    if names.is_empty() { "any".to_owned() } else { names.join(" or ") }
}

/// Returns an item's description. utoipa puts that of an optional reference inside its `oneOf`.
fn description(item: &Value) -> String {
    let mut places = std::iter::once(item).chain(elements(&item["oneOf"]).filter(|part| part.get("$ref").is_some()));
    places.find_map(|place| place["description"].as_str()).unwrap_or_default().to_owned()
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// Iterates over an array, or over a single string.
fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten().chain(value.is_string().then_some(value))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
