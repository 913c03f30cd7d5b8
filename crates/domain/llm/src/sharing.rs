//! Cache keys and cache directives: which calls may share a response, and for how long.

use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;

use crate::{CallBody, Operation};

/// Default TTL of a cached response.
const USUAL_TTL: Duration = Duration::from_secs(3_600);

/// Maximum TTL of a cached response.
const MAX_TTL: Duration = Duration::from_secs(86_400);

/// Responses above this temperature are meant to vary, so they are shared only on request.
const MAX_TEMPERATURE: f64 = 0.3;

/// Fields that identify the caller. They are not part of the cache key.
const OF_CALLER: [&str; 4] = ["metadata", "prompt_cache_key", "safety_identifier", "user"];

/// Fields that refer to state at the provider or beyond it.
const STATEFUL: [&str; 6] =
    ["container", "conversation", "mcp_servers", "previous_response_id", "thread", "web_search_options"];

/// The cache directives of a request.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct CacheControl {
    /// How long to cache the response, or `None` for the default.
    pub ttl: Option<Duration>,
    /// Maximum acceptable age of a cached response, or `None` for any age.
    pub max_age: Option<Duration>,
    /// Do not serve a cached response.
    pub no_cache: bool,
    /// Do not cache the response.
    pub no_store: bool,
    /// Only calls in the same namespace share responses.
    pub namespace: String,
}

/// A cache directive is unknown or malformed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error(
    "must be a comma-separated list of `ttl=SECONDS`, `s-maxage=SECONDS`, `no-cache`, `no-store` and `namespace=NAME`"
)]
pub struct CacheControlError;

impl CacheControl {
    /// Parses directives such as `ttl=600, namespace=beta`.
    ///
    /// # Errors
    /// Fails if a directive is unknown or malformed.
    pub fn parse(text: &str) -> Result<Self, CacheControlError> {
        let mut control = Self::default();
        for wish in text.split(',').map(str::trim).filter(|wish| !wish.is_empty()) {
            let (name, value) = wish.split_once('=').unwrap_or((wish, ""));
            let seconds = || value.trim().parse().map(Duration::from_secs).map_err(|_| CacheControlError);
            match name.trim() {
                "ttl" => control.ttl = Some(seconds()?),
                "s-maxage" => control.max_age = Some(seconds()?),
                "no-cache" if wish == "no-cache" => control.no_cache = true,
                "no-store" if wish == "no-store" => control.no_store = true,
                "namespace" => control.namespace = value.trim().to_owned(),
                _ => return Err(CacheControlError),
            }
        }
        Ok(control)
    }

    /// Returns whether identical calls may share this call's response. Sampled and stateful calls need a `ttl`.
    pub fn shares(&self, body: &CallBody, operation: Operation) -> bool {
        operation.returns_json()
            && (self.ttl.is_some() || !is_sampled(body, operation) && !is_stateful(body, operation))
    }

    /// Returns the TTL of this call's response, or `None` if it must not be cached.
    pub fn keeps(&self, body: &CallBody, operation: Operation) -> Option<Duration> {
        let ttl = self.ttl.unwrap_or(USUAL_TTL).min(MAX_TTL);
        (!self.no_store && !ttl.is_zero() && self.shares(body, operation)).then_some(ttl)
    }
}

/// Returns whether the responses to identical calls are meant to vary.
fn is_sampled(body: &CallBody, operation: Operation) -> bool {
    let is_computed = operation.is_free() || matches!(operation, Operation::Embeddings | Operation::Rerank);

    // Providers default to temperature 1.
    !is_computed && body.temperature().is_none_or(|temperature| temperature > MAX_TEMPERATURE)
}

/// Returns whether a call reads or changes state outside its request.
pub fn is_stateful(body: &CallBody, operation: Operation) -> bool {
    #[derive(Deserialize)]
    struct Tool {
        r#type: Option<String>,
    }
    let runs_at_provider = |tool: &Tool| !matches!(tool.r#type.as_deref(), None | Some("function" | "custom"));
    let is_response = operation == Operation::Responses;
    body.field("store").unwrap_or(is_response)
        || body.is_background()
        || is_response && body.has_field("prompt")
        || STATEFUL.iter().any(|name| body.has_field(name))
        || body.field::<Vec<Tool>>("tools").is_some_and(|tools| tools.iter().any(runs_at_provider))
}

/// The parts of a cache key that do not come from the request body.
#[derive(Clone, Copy, Debug)]
pub struct Sharers<'a> {
    /// The tenant that owns the response. Responses are never shared between tenants.
    pub tenant: &'a str,
    /// Route and model.
    pub served_by: (&'a str, &'a str),
    /// Headers forwarded to the provider, such as the API version.
    pub terms: &'a str,
    /// The call's context, such as the calling function.
    pub context: &'a str,
    /// Tags of the call.
    pub tags: &'a [String],
    /// The call's invalidation epoch.
    pub epoch: u64,
}

/// Computes a call's cache key: 128 bits of BLAKE3 over the caller and the request. The order of the request's and
/// the messages' own fields does not matter. The order within schemas and tool arguments does.
pub fn call_identity(sharers: Sharers<'_>, control: &CacheControl, operation: Operation, body: &CallBody) -> u128 {
    let mut hasher = blake3::Hasher::new();
    let mut add = |text: &str| {
        hasher.update(&(text.len() as u64).to_le_bytes());
        hasher.update(text.as_bytes());
    };
    let Sharers { tenant, served_by: (route, model), terms, context, tags, epoch } = sharers;
    [tenant, route, model, terms, context, &control.namespace, operation.endpoint()].into_iter().for_each(&mut add);
    tags.iter().for_each(|tag| add(tag));
    add(&epoch.to_string());

    let mut text = Vec::with_capacity(body.text_bytes() + 256);
    for ((name, value), (_, raw)) in body.parsed_fields().zip(body.raw_fields()) {
        if name == "model" || OF_CALLER.contains(&name) {
            continue;
        }
        add(name);
        text.clear();
        write_canonical(&value, &mut text);
        if needs_exact_text(name, &value) {
            // The canonical form covers the whitespace within strings.
            text.extend(raw.get().bytes().filter(|byte| !byte.is_ascii_whitespace()));
        }
        add(str::from_utf8(&text).expect("JSON is valid UTF-8"));
    }
    body.files().for_each(|file| add(&blake3::hash(file).to_hex()));
    u128::from_le_bytes(*hasher.finalize().as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

/// Returns whether parsing a field may have lost key order or digits that affect the response.
fn needs_exact_text(name: &str, value: &Value) -> bool {
    if matches!(name, "input" | "messages" | "system") {
        return has_tool_json(value);
    }
    value.is_object() || value.is_array() || value.as_f64().is_some_and(|number| number.abs() >= i64::MAX as f64)
}

/// Returns whether a conversation contains a tool's arguments or schema as JSON.
fn has_tool_json(value: &Value) -> bool {
    match value {
        Value::Array(values) => values.iter().any(has_tool_json),
        Value::Object(fields) => fields.iter().any(|(name, value)| {
            value.is_object() && matches!(name.as_str(), "arguments" | "input" | "properties") || has_tool_json(value)
        }),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

/// Serializes a value for hashing, with object fields sorted by name.
fn write_canonical(value: &Value, text: &mut Vec<u8>) {
    match value {
        Value::Object(fields) => {
            let mut fields: Vec<_> = fields.iter().collect();
            fields.sort_unstable_by_key(|(name, _)| *name);
            text.push(b'{');
            for (name, value) in fields {
                serde_json::to_writer(&mut *text, name).expect("a field name serializes to JSON");
                text.push(b':');
                write_canonical(value, text);
                text.push(b',');
            }
            text.push(b'}');
        }
        Value::Array(values) => {
            text.push(b'[');
            for value in values {
                write_canonical(value, text);
                text.push(b',');
            }
            text.push(b']');
        }
        scalar => serde_json::to_writer(text, scalar).expect("a scalar serializes to JSON"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOBODY: Sharers<'_> =
        Sharers { tenant: "app", served_by: ("chat", "m"), terms: "", context: "", tags: &[], epoch: 0 };

    fn identity(sharers: Sharers<'_>, namespace: &str, body: &str) -> u128 {
        let body = CallBody::parse(body.as_bytes()).expect("it is an object");
        let control = CacheControl { namespace: namespace.to_owned(), ..CacheControl::default() };
        call_identity(sharers, &control, Operation::ChatCompletions, &body)
    }

    #[test]
    fn calls_share_an_answer_if_they_ask_the_same_for_the_same_tenant() {
        let call = r#"{"model":"a","messages":[{"role":"user","content":"Hi"}],"seed":1}"#;
        let own = identity(NOBODY, "", call);
        let alike = r#"{"seed": 1, "user": "42", "model": "chat/m", "messages": [{"content": "Hi", "role": "user"}]}"#;
        assert_eq!(identity(NOBODY, "", alike), own);
        let tags = ["a".to_owned()];
        for (claim, other) in [
            ("another question", identity(NOBODY, "", &call.replace("Hi", "Hello"))),
            ("another field", identity(NOBODY, "", &call.replace("seed", "top_k"))),
            ("another tenant", identity(Sharers { tenant: "other", ..NOBODY }, "", call)),
            ("another route", identity(Sharers { served_by: ("other", "m"), ..NOBODY }, "", call)),
            ("other terms", identity(Sharers { terms: "beta", ..NOBODY }, "", call)),
            ("another context", identity(Sharers { context: "summarise", ..NOBODY }, "", call)),
            ("other tags", identity(Sharers { tags: &tags, ..NOBODY }, "", call)),
            ("an invalidation", identity(Sharers { epoch: 1, ..NOBODY }, "", call)),
            ("another namespace", identity(NOBODY, "beta", call)),
        ] {
            assert_ne!(other, own, "{claim}");
        }
    }

    #[test]
    fn key_order_and_digits_that_the_model_sees_are_part_of_the_key() {
        for body in [r#"{"response_format":@}"#, r#"{"tools":[@]}"#, r#"{"messages":[{"content":[{"input":@}]}]}"#] {
            let key = |json| identity(NOBODY, "", &body.replace('@', json));
            assert_eq!(key(r#"{"b":1,"a":2}"#), key(r#"{"b": 1, "a": 2}"#), "{body}");
            assert_ne!(key(r#"{"b":1,"a":2}"#), key(r#"{"a":2,"b":1}"#), "{body}");
            assert_ne!(key(r#"{"a":"b c"}"#), key(r#"{"a":"bc"}"#), "{body}");
            assert_ne!(key(r#"{"a":18446744073709551616}"#), key(r#"{"a":18446744073709551617}"#), "{body}");
        }
    }

    #[test]
    fn answers_are_kept_that_would_be_alike_or_that_the_client_wants_kept() {
        let hour = Some(Duration::from_secs(3_600));
        for (wishes, fields, expected) in [
            ("", r#","temperature":0"#, hour),
            ("", r#","temperature":0.9"#, None),
            ("", "", None),
            ("", r#","temperature":0,"store":true"#, None),
            ("", r#","temperature":0,"conversation":"c""#, None),
            ("", r#","temperature":0,"conversation":null,"tools":[{"type":"function"}]"#, hour),
            ("", r#","temperature":0,"tools":[{"type":"web_search"}]"#, None),
            ("ttl=60", "", Some(Duration::from_secs(60))),
            ("ttl=0", r#","temperature":0"#, None),
            ("ttl=999999999", "", Some(Duration::from_secs(86_400))),
            ("no-store, ttl=60", r#","temperature":0"#, None),
        ] {
            let control = CacheControl::parse(wishes).expect("they are wishes");
            let body = CallBody::parse(format!(r#"{{"model":"m"{fields}}}"#).as_bytes()).expect("it is an object");
            assert_eq!(control.keeps(&body, Operation::ChatCompletions), expected, "{wishes} {fields}");
        }
        let read = CacheControl::parse("s-maxage=5, no-cache, namespace=beta").expect("they are wishes");
        let expected = CacheControl {
            max_age: Some(Duration::from_secs(5)),
            no_cache: true,
            namespace: "beta".to_owned(),
            ..CacheControl::default()
        };
        assert_eq!(read, expected);
        assert!(["ttl", "ttl=-1", "public", "no-cache=5"].iter().all(|text| CacheControl::parse(text).is_err()));
    }
}
