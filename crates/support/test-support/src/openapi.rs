//! Checks a node's responses against its OpenAPI document.
//!
//! The check is stricter than JSON Schema: an object whose schema lists fields may have no others. The document itself stays
//! open, so that generated clients accept the fields of later releases.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use boon::{Compiler, SchemaIndex, Schemas};
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};

const LOCATION: &str = "urn:tollgate:openapi";

/// Any response with an error status can be a problem document, such as that for an overload or a wrong `Host`.
const PROBLEM: (&str, &str) = ("application/problem+json", "/components/schemas/Problem");

static DOCUMENT: LazyLock<Value> = LazyLock::new(|| {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../server/http/openapi.json");
    serde_json::from_slice(&std::fs::read(path).expect("the document exists")).expect("the document is JSON")
});

/// The schemas that were needed so far, by their JSON pointer.
static COMPILED: LazyLock<Mutex<(Schemas, BTreeMap<String, SchemaIndex>)>> = LazyLock::new(Mutex::default);

/// A JSON response, and what it responds to.
#[derive(Clone, Copy)]
pub struct Exchange<'a> {
    /// The request's method.
    pub method: &'a Method,
    /// The request's path, without a query.
    pub path: &'a str,
    /// The response's status.
    pub status: u16,
    /// The response's `Content-Type`, without parameters.
    pub media_type: &'a str,
    /// The response's body.
    pub body: &'a Value,
}

/// Returns how a response differs from the document. A route that the document lacks belongs to another server, and passes.
pub fn check(exchange: Exchange<'_>) -> Result<(), String> {
    let Exchange { method, path, status, media_type, body } = exchange;
    let Some(responses) = responses_of(method, path) else { return Ok(()) };
    let response = [status.to_string(), format!("{}XX", status / 100), "default".to_owned()]
        .map(|key| format!("{responses}/{key}"))
        .into_iter()
        .find_map(|pointer| Some(reference(DOCUMENT.pointer(&pointer)?).map_or(pointer, str::to_owned)));
    let content = response.map(|response| format!("{response}/content/{}", escaped(media_type)));
    let schema = match content.filter(|content| DOCUMENT.pointer(content).is_some()) {
        Some(content) => format!("{content}/schema"),
        None if status >= 400 && media_type == PROBLEM.0 => PROBLEM.1.to_owned(),
        None => return Err(format!("{method} {path} does not document status {status} with {media_type}")),
    };

    let (schemas, indexes) = &mut *COMPILED.lock();
    let index = *indexes.entry(schema).or_insert_with_key(|pointer| compile(pointer, schemas));
    schemas.validate(body, index).map_err(|error| format!("{method} {path}, status {status}: {error:#}"))
}

/// Returns the pointer to the responses of the operation that serves a request. Literal segments go before parameters.
fn responses_of(method: &Method, path: &str) -> Option<String> {
    let is_match = |template: &str| {
        let is_alike = |(part, segment): (&str, &str)| part == segment || part.starts_with('{') && !segment.is_empty();
        template.split('/').count() == path.split('/').count() && template.split('/').zip(path.split('/')).all(is_alike)
    };
    let templates = DOCUMENT["paths"].as_object()?.keys().filter(|template| is_match(template));
    let template = templates.min_by_key(|template| template.matches('{').count())?;
    let pointer = format!("/paths/{}/{}/responses", escaped(template), method.as_str().to_lowercase());
    DOCUMENT.pointer(&pointer).map(|_| pointer)
}

fn compile(pointer: &str, schemas: &mut Schemas) -> SchemaIndex {
    let schema = strict(DOCUMENT.pointer(pointer).unwrap_or(&json!({})), true);
    let (location, mut compiler) = (format!("{LOCATION}:{}", schemas.size()), Compiler::new());
    compiler.add_resource(&location, schema).expect("the location is a URI");
    compiler.compile(&location, schemas).unwrap_or_else(|error| panic!("{pointer} is not a valid schema: {error:#}"))
}

/// Returns a schema with its references inlined, and its objects closed. A part of an `allOf` stays open, because the other
/// parts add fields. `is_whole` is false for such a part.
fn strict(schema: &Value, is_whole: bool) -> Value {
    if let Some(pointer) = reference(schema) {
        return strict(DOCUMENT.pointer(pointer).expect("the reference resolves"), is_whole);
    }
    let mut schema = schema.clone();
    let Some(keywords) = schema.as_object_mut() else { return schema };
    for (keyword, value) in keywords.iter_mut() {
        match (keyword.as_str(), value) {
            ("items" | "additionalProperties", value) => *value = strict(value, true),
            ("properties", Value::Object(fields)) => fields.values_mut().for_each(|field| *field = strict(field, true)),
            ("oneOf" | "anyOf", Value::Array(cases)) => {
                cases.iter_mut().for_each(|case| *case = strict(case, is_whole))
            }
            ("allOf", Value::Array(parts)) => parts.iter_mut().for_each(|part| *part = strict(part, false)),
            _ => {}
        }
    }
    if is_whole && (keywords.contains_key("properties") || keywords.contains_key("allOf")) {
        keywords.insert("unevaluatedProperties".to_owned(), Value::Bool(false));
    }
    schema
}

fn reference(value: &Value) -> Option<&str> {
    value["$ref"].as_str()?.strip_prefix('#')
}

/// Escapes a key for a JSON pointer.
fn escaped(key: &str) -> String {
    key.replace('~', "~0").replace('/', "~1")
}
