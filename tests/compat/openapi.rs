//! The routes, parameters, statuses and fields in `/openapi.json`.
//!
//! References are resolved, so schemas may be renamed and descriptions rewritten.

use serde_json::{Value, json};
use tollgate_test_support::node::Node;

use crate::fixture::Fixture;
use crate::surface::{Surface, assert_compatible, assert_reported};

const DOCUMENT: &str = "openapi.json.xz";

/// The ends of the breaks that the changelog announces for the next release.
const ANNOUNCED: [&str; 1] = [r#".reason can be "older_version""#];

/// Deepest nesting of schemas. Only a schema that contains itself reaches it.
const MAX_DEPTH: usize = 24;

/// Keywords that constrain a request. They may be dropped or relaxed, but not added or tightened.
const UPPER_BOUNDS: [&str; 4] = ["maximum", "maxLength", "maxItems", "maxProperties"];
const LOWER_BOUNDS: [&str; 3] = ["minimum", "minLength", "minItems"];

#[derive(Clone, Copy, PartialEq)]
enum Direction {
    Request,
    Response,
}

struct Reader<'a> {
    document: &'a Value,
    surface: Surface,
    /// The place, keyword and value of each bound on a request.
    bounds: Vec<(String, &'static str, f64)>,
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// The elements of an array, or a single value as the only element.
fn elements(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(elements) => elements,
        single => std::slice::from_ref(single),
    }
}

fn text(value: &Value) -> &str {
    value.as_str().expect("the keyword has a string")
}

impl<'a> Reader<'a> {
    fn read(document: &'a Value) -> Self {
        let mut reader = Self { document, surface: Surface::default(), bounds: Vec::new() };
        for (path, methods) in entries(&document["paths"]) {
            for (method, operation) in entries(methods) {
                reader.operation(&format!("{} {path}", method.to_uppercase()), operation);
            }
        }
        reader
    }

    fn operation(&mut self, route: &str, operation: &Value) {
        self.surface.offer(route);
        for parameter in elements(&operation["parameters"]) {
            let place = format!("{route} {} parameter {}", text(&parameter["in"]), text(&parameter["name"]));
            self.schema(&place, &parameter["schema"], Direction::Request, 0);
            if parameter["required"] == true {
                self.surface.demand(format!("{place} is required"), route);
            }
        }

        if operation["requestBody"]["required"] == true {
            self.surface.demand(format!("{route} request body is required"), route);
        }
        for (media_type, content) in entries(&operation["requestBody"]["content"]) {
            self.schema(&format!("{route} request {media_type} $"), &content["schema"], Direction::Request, 0);
        }

        for (status, response) in entries(&operation["responses"]) {
            let place = format!("{route} response {status}");
            self.surface.offer(&place);
            entries(&response["headers"]).for_each(|(name, _)| self.surface.offer(format!("{place} header {name}")));
            for (media_type, content) in entries(&response["content"]) {
                self.schema(&format!("{place} {media_type} $"), &content["schema"], Direction::Response, 0);
            }
        }
    }

    fn schema(&mut self, place: &str, schema: &Value, direction: Direction, depth: usize) {
        if depth == MAX_DEPTH {
            return;
        }
        self.surface.offer(place);
        self.values(place, schema, direction);

        let document = self.document;
        let target = schema["$ref"].as_str().map(|name| document.pointer(&name[1..]).expect("the reference resolves"));
        let alternatives = ["oneOf", "anyOf", "allOf"].into_iter().flat_map(|keyword| elements(&schema[keyword]));
        for part in target.into_iter().chain(alternatives) {
            self.schema(place, part, direction, depth + 1);
        }

        for (name, field) in entries(&schema["properties"]) {
            self.schema(&format!("{place}.{name}"), field, direction, depth + 1);
        }
        for (keyword, suffix) in [("items", "[]"), ("additionalProperties", ".*")] {
            if schema[keyword].is_object() {
                self.schema(&format!("{place}{suffix}"), &schema[keyword], direction, depth + 1);
            }
        }
        for name in elements(&schema["required"]).iter().map(text) {
            match direction {
                Direction::Request => self.surface.demand(format!("{place}.{name} is required"), place),
                Direction::Response => self.surface.offer(format!("{place}.{name} is always present")),
            }
        }
    }

    /// The types and values at a place. A request may accept more types than before, and a response fewer.
    fn values(&mut self, place: &str, schema: &Value, direction: Direction) {
        for name in elements(&schema["type"]).iter().map(text) {
            let statement = format!("{place} can be of type {name}");
            if direction == Direction::Response {
                self.surface.demand(&statement, place);
            }
            if direction == Direction::Request || name != "null" {
                self.surface.offer(statement);
            }
        }
        elements(&schema["enum"]).iter().for_each(|value| self.surface.offer(format!("{place} can be {value}")));

        if direction == Direction::Request {
            for keyword in UPPER_BOUNDS.into_iter().chain(LOWER_BOUNDS) {
                self.bounds.extend(schema[keyword].as_f64().map(|bound| (place.to_owned(), keyword, bound)));
            }
        }
    }
}

fn breaks(recorded: &Value, current: &Value) -> Vec<String> {
    let (recorded, mut current) = (Reader::read(recorded), Reader::read(current));
    for (place, keyword, bound) in &current.bounds {
        let is_as_strict =
            |earlier: f64| if UPPER_BOUNDS.contains(keyword) { earlier <= *bound } else { earlier >= *bound };
        let mut earlier = recorded.bounds.iter().filter(|earlier| (&earlier.0, &earlier.1) == (place, keyword));
        if !earlier.any(|earlier| is_as_strict(earlier.2)) {
            current.surface.demand(format!("{place} has the {keyword} {bound}"), place);
        }
    }
    recorded.surface.breaks_in(&current.surface)
}

#[tokio::test]
async fn documented_routes_are_compatible() {
    let current = Node::start().get("/openapi.json").await.body;
    let mut breaks = breaks(&Fixture::BASELINE.json(DOCUMENT), &current);
    breaks.retain(|found| !ANNOUNCED.iter().any(|announced| found.ends_with(announced)));
    assert_compatible("/openapi.json", Fixture::BASELINE.0, &breaks);
}

#[test]
fn planted_breaks_are_reported_and_additions_pass() {
    let recorded: Value = Fixture::BASELINE.json(DOCUMENT);
    // Sets the value at a JSON pointer, or removes it if the new value is null.
    let check = |pointer: &str, value: Value, expected: &str| {
        let mut changed = recorded.clone();
        let (parent, key) = pointer.rsplit_once('/').expect("it is a JSON pointer");
        let parent = changed.pointer_mut(parent).and_then(Value::as_object_mut).expect("the parent exists");
        let key = key.replace("~1", "/");
        if value.is_null() {
            parent.remove(&key).expect("the key exists");
        } else {
            parent.insert(key, value);
        }
        assert_reported(&breaks(&recorded, &changed), expected);
    };
    let removed = |pointer: &str, value, item: &str| check(pointer, value, &format!("removed or changed: {item}"));

    removed("/paths/~1v1~1settle", Value::Null, "POST /v1/settle");
    removed("/paths/~1v1~1mode/put", Value::Null, "PUT /v1/mode");
    removed("/paths/~1v1~1acquire/post/responses/429", Value::Null, "POST /v1/acquire response 429");
    removed("/paths/~1v1~1stats/get/parameters", Value::Null, "GET /v1/stats query parameter endpoint");

    let (schema, place) = ("/components/schemas/SettleRequest", "POST /v1/settle request application/json $");
    let field = format!("{schema}/properties/actual");
    removed(&field, Value::Null, &format!("{place}.actual"));
    removed(&field, json!({"type": "string"}), &format!("{place}.actual can be of type integer"));
    check(&format!("{schema}/required"), json!(["actual"]), &format!("new: {place}.actual is required"));
    check(&format!("{field}/maximum"), json!(9), &format!("new: {place}.actual has the maximum 9"));
    check(&field, json!({"type": ["integer", "string"]}), "");
    check(&format!("{schema}/properties/more"), json!({"required": ["a"], "maxProperties": 1}), "");

    let (schema, place) = ("/components/schemas/SettleAnswer", "POST /v1/settle response 200 application/json $");
    let field = format!("{schema}/properties/charged");
    removed(&field, Value::Null, &format!("{place}.charged"));
    removed(&format!("{schema}/required"), json!([]), &format!("{place}.charged is always present"));
    check(&field, json!({"type": ["integer", "null"]}), &format!("new: {place}.charged can be of type null"));
    check(&format!("{schema}/properties/more"), json!({"type": "string"}), "");

    let item = r#"PUT /v1/limits/{name} request application/json $.consistency can be "eventual""#;
    removed("/components/schemas/Consistency/enum", json!(["exact"]), item);
    check("/components/schemas/Consistency/enum", json!(["exact", "eventual", "more"]), "");
    check("/paths/~1v1~1more", json!({"post": {"requestBody": {"required": true}}}), "");
}
