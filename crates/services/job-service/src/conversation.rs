//! Builds provider requests from messages.

use serde::Serialize;
use tollgate_api::{FieldError, RawJson, RawObject};
use tollgate_jobs::QueueSettings;
use tollgate_llm::Operation;
use tollgate_llm_proxy::FORWARDED_HEADERS;

use crate::defaults::{Defaults, check_parameters};
use crate::message::RawMessage;

/// The names of the output cap. One overrides the others, because providers reject a request with two.
const CAPS: [&str; 3] = ["max_completion_tokens", "max_output_tokens", "max_tokens"];

/// Parameters that Anthropic's OpenAI-compatible API ignores. Translation applies or rejects them.
const IGNORED_BY_ANTHROPIC: [&str; 7] =
    ["frequency_penalty", "logit_bias", "logprobs", "presence_penalty", "reasoning_effort", "response_format", "seed"];

/// The provider request for a message.
#[derive(Debug, PartialEq)]
pub(crate) struct ProviderRequest {
    pub(crate) operation: Operation,
    /// The body's model, prefixed with the queue's route if it has one.
    pub(crate) model: String,
    /// The route or provider that served the model when it was chosen, if that is known.
    pub(crate) destination: Option<String>,
    pub(crate) body: RawObject,
    pub(crate) headers: Vec<(&'static str, String)>,
    /// Whether to use each provider's own API format, even if the route does not translate.
    pub(crate) translates: bool,
}

/// Maps an API path to its operation. The default is chat completions.
///
/// # Errors
/// Fails if the path is not supported.
pub(crate) fn operation_of(url: Option<&str>) -> Result<Operation, FieldError> {
    match versioned(url.unwrap_or("/v1/chat/completions")).as_str() {
        "/v1/chat/completions" => Ok(Operation::ChatCompletions),
        "/v1/completions" => Ok(Operation::Completions),
        "/v1/responses" => Ok(Operation::Responses),
        "/v1/embeddings" => Ok(Operation::Embeddings),
        "/v1/messages" => Ok(Operation::Messages),
        "/v1/moderations" => Ok(Operation::Moderations),
        "/v1/images/generations" => Ok(Operation::ImageGenerations),
        "/v1/images/edits" => Ok(Operation::ImageEdits),
        _ => Err(FieldError::new(
            "url",
            "must be /v1/chat/completions, /v1/completions, /v1/responses, /v1/embeddings, /v1/messages, \
             /v1/moderations, /v1/images/generations or /v1/images/edits",
        )),
    }
}

/// Adds the version to an API path. Azure's batches omit it.
pub(crate) fn versioned(url: &str) -> String {
    if url.starts_with("/v1/") { url.to_owned() } else { format!("/v1{url}") }
}

/// Builds the provider request for a message. Its settings override its batch's, which override its queue's. A `body`
/// inherits only the model and the batch's parameters, because a queue serves bodies of any API.
///
/// # Errors
/// Fails if the path is not supported, or if there is neither a model nor a route.
pub(crate) fn request(
    message: &RawMessage,
    batch_defaults: &str,
    settings: &QueueSettings,
) -> Result<ProviderRequest, FieldError> {
    let operation = operation_of(message.url.as_deref())?;
    let mut batch = Defaults::decode(batch_defaults)?;
    let (model, destination) = model_of(message, &batch, settings)?;

    let mut body = message.body.clone().unwrap_or_default();
    body.insert("model", RawJson::of(&model));
    if message.body.is_some() {
        inherit(&mut body, [&batch.parameters]);
    } else {
        let queue = Defaults::decode(&settings.defaults)?;
        let system = [&message.system_prompt, &batch.system_prompt, &queue.system_prompt].into_iter().flatten().next();
        body.insert(
            "messages",
            turns(system.map_or("", String::as_str), message.prompt.as_deref().unwrap_or_default()),
        );
        inherit(&mut body, message.parameters.iter().chain([&batch.parameters, &queue.parameters]));
    }

    // The response is stored whole, and OpenAI rejects `stream_options` without a stream.
    if body.get("stream").is_some_and(|stream| stream.get() != "false") {
        body.remove("stream");
    }
    body.remove("stream_options");

    let headers = FORWARDED_HEADERS.into_iter().filter_map(|name| Some((name, batch.headers.remove(name)?))).collect();

    // A prompt chooses no API format, and a conversation no endpoint.
    let has = |name: &&str| body.get(name).is_some();
    let translates = message.body.is_none() && IGNORED_BY_ANTHROPIC.iter().any(has)
        || message.url.is_none() && ["reasoning_effort", "response_format"].iter().any(has);
    Ok(ProviderRequest { operation, model, destination, body, headers, translates })
}

/// Rewrites a message's `messages` or `params` as a `body`. Like a prompt, a conversation
/// inherits the system prompt and the parameters.
///
/// # Errors
/// Fails if the message also has another kind of request.
pub(crate) fn to_body(
    message: &mut RawMessage,
    batch_defaults: &str,
    settings: &QueueSettings,
) -> Result<(), FieldError> {
    let field = match (&message.messages, &message.params) {
        (None, None) => return Ok(()),
        (Some(_), _) => "messages",
        (None, Some(_)) => "params",
    };
    let has_both = message.messages.is_some() && message.params.is_some();
    if has_both || message.prompt.is_some() || message.body.is_some() || message.url.is_some() {
        return Err(FieldError::new(field, "cannot be combined with `prompt`, `url` or another kind of request"));
    }
    let Some(mut turns) = message.messages.take() else {
        (message.url, message.body) = (Some("/v1/messages".to_owned()), message.params.take());
        return Ok(());
    };
    let roles: Option<Vec<String>> = turns.iter().map(|turn| turn.parse::<RawObject>()?.get("role")?.parse()).collect();
    let roles = roles.filter(|roles| !roles.is_empty());
    let roles = roles.ok_or_else(|| FieldError::new(field, "must be a list of objects with a `role`"))?;

    let (batch, queue) = (Defaults::decode(batch_defaults)?, Defaults::decode(&settings.defaults)?);
    let has_system = roles.iter().any(|role| role == "system" || role == "developer");
    let inherited = batch.system_prompt.or(queue.system_prompt).filter(|_| !has_system);
    if let Some(system) = message.system_prompt.take().or(inherited).filter(|system| !system.is_empty()) {
        turns.insert(0, RawJson::of(&Turn { role: "system", content: &system }));
    }
    let (mut body, own) = (RawObject::default(), message.parameters.take());
    own.as_ref().map_or(Ok(()), check_parameters)?;
    body.insert("messages", RawJson::of(&turns));
    inherit(&mut body, own.iter().chain([&batch.parameters, &queue.parameters]));
    message.body = Some(body);
    Ok(())
}

/// Returns the model of the first level that has one, with the destination that it had there.
fn model_of(
    message: &RawMessage,
    batch: &Defaults,
    settings: &QueueSettings,
) -> Result<(String, Option<String>), FieldError> {
    let (model, destination) = match (message.own_model(), &batch.model) {
        (Some(model), _) => (model, message.destination.clone()),
        (None, Some(model)) => (model.clone(), batch.destination.clone()),
        (None, None) => match batch.inherited_destination.clone().filter(|(model, _)| *model == settings.model) {
            Some((model, destination)) => (model, Some(destination)),
            None => (settings.model.clone(), Defaults::decode(&settings.defaults)?.destination),
        },
    };
    let model = match (settings.route.as_str(), model.as_str()) {
        ("", "") => return Err(FieldError::new("model", "is missing, and the queue has neither a model nor a route")),
        ("", _) => model,
        (route, "") => route.to_owned(),
        (route, model) => format!("{route}/{model}"),
    };
    Ok((model, destination))
}

#[derive(Serialize)]
struct Turn<'a> {
    role: &'a str,
    content: &'a str,
}

fn turns(system: &str, prompt: &str) -> RawJson {
    let turns = [Turn { role: "system", content: system }, Turn { role: "user", content: prompt }];
    RawJson::of(&turns[usize::from(system.is_empty())..])
}

/// Adds each parameter that neither the body nor an earlier level sets. A null parameter only hides later levels.
fn inherit<'a>(body: &mut RawObject, levels: impl IntoIterator<Item = &'a RawObject>) {
    let mut unset = Vec::new();
    for level in levels {
        let is_capped = CAPS.iter().any(|cap| body.get(cap).is_some_and(|value| !value.is_null()));
        for (name, value) in level.iter() {
            let is_overridden = body.get(name).is_some() || unset.contains(&name) || is_capped && CAPS.contains(&name);
            if value.is_null() {
                unset.push(name);
            } else if !is_overridden {
                body.insert(name, value.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(message: &str, batch: &str, expected: &str) {
        let defaults = r#"{"system_prompt":"q","parameters":{"max_tokens":9,"seed":1}}"#.to_owned();
        let settings = QueueSettings { route: "r".to_owned(), defaults, ..QueueSettings::default() };
        let request = request(&serde_json::from_str(message).expect("a message"), batch, &settings);
        assert_eq!(request.expect("a request").body.to_string(), expected);
    }

    #[test]
    fn a_message_overrides_its_batch_which_overrides_its_queue() {
        let turns = r#""messages":[{"role":"system","content":"q"},{"role":"user","content":"p"}]"#;
        let batch = r#"{"model":"b","parameters":{"seed":2}}"#;
        check(r#""p""#, "", &format!(r#"{{"model":"r",{turns},"max_tokens":9,"seed":1}}"#));
        check(r#""p""#, batch, &format!(r#"{{"model":"r/b",{turns},"seed":2,"max_tokens":9}}"#));
        check(
            r#"{"prompt":"p","model":"m","system_prompt":"","parameters":{"seed":null,"max_completion_tokens":5}}"#,
            batch,
            r#"{"model":"r/m","messages":[{"role":"user","content":"p"}],"max_completion_tokens":5}"#,
        );
    }

    #[test]
    fn a_body_loses_its_stream_and_inherits_no_parameters_from_the_queue() {
        let body = r#"{"body":{"n":1,"stream":true,"model":"m","stream_options":{}}}"#;
        check(body, "", r#"{"n":1,"model":"r/m"}"#);
        check(body, r#"{"parameters":{"n":2,"seed":2}}"#, r#"{"n":1,"model":"r/m","seed":2}"#);
    }
}
