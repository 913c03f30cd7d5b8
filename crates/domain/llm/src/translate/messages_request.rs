//! Builds an Anthropic request from an OpenAI request.

use std::collections::BTreeMap;

use super::error::Result;
use super::reader::{Field, Object};
use super::tool_call::{ToolCall, portable_id};
use super::user::portable_user;
use super::writer::{Json, non_empty, object};
use super::{json_mode, reasoning, schema};
use crate::price_table::base_name;

/// Values that mean the same as omitting the field. Some Claude models reject sampling parameters even at 1.
const DEFAULTS: &[(&str, &str)] = &[
    ("frequency_penalty", "0"),
    ("logit_bias", "{}"),
    ("logprobs", "false"),
    ("metadata", "{}"),
    ("modalities", r#"["text"]"#),
    ("n", "1"),
    ("presence_penalty", "0"),
    ("service_tier", r#""auto""#),
    ("service_tier", r#""default""#),
    ("store", "false"),
    ("temperature", "1"),
    ("top_logprobs", "0"),
    ("top_p", "1"),
    ("verbosity", r#""medium""#),
];

/// Prompt caching hints, which do not affect the output.
const HINTS: &[&str] =
    &["cache_control", "prompt_cache_breakpoint", "prompt_cache_key", "prompt_cache_options", "prompt_cache_retention"];

/// The field with Gemini's thought signature, which no other model can read.
const GEMINI_SIGNATURE: &str = "extra_content";

pub(super) fn translate(mut request: Object<'_>) -> Result<Json> {
    request.skip_defaults(DEFAULTS);
    request.skip(HINTS);
    let mut stream_options = request.object("stream_options")?;
    stream_options.skip(&["include_usage", "include_obfuscation"]);
    stream_options.finish()?;

    let Conversation { mut system, turns, .. } = Conversation::read(&request.require("messages")?)?;
    let messages: Vec<_> = turns.into_iter().map(|(role, blocks)| object! {"role": role, "content": blocks}).collect();
    let tools = request.list("tools")?.iter().map(tool).collect::<Result<Vec<_>>>()?;
    let user = request.take("safety_identifier").or(request.take("user")).as_ref().map(portable_user).transpose()?;
    let format = output_format(request.object("response_format")?, &mut system)?;
    let model = request.take("model").map(|model| model.string()).transpose()?;
    let instructions = (!forces_tools(model.as_deref().unwrap_or_default())).then_some(&mut system);
    let (choice, is_forced) = tool_choice(&mut request, !tools.is_empty(), instructions)?.unzip();
    let (temperature, top_p) = (request.take("temperature").map(temperature).transpose()?, request.take("top_p"));

    let limits = reasoning::Restrictions {
        model: model.as_deref().unwrap_or_default(),
        max_tokens: request.integer("max_completion_tokens")?.or(request.integer("max_tokens")?),
        has_tools: !tools.is_empty(),
        forbids_thinking: is_forced == Some(true) || temperature.is_some() || top_p.is_some(),
    };
    let (thinking, effort) = reasoning::for_anthropic(&mut request, &limits)?;
    let config = (format.is_some() || effort.is_some()).then(|| object! {"format": format, "effort": effort});
    let translated = object! {
        "model": model.as_deref(),
        "max_tokens": limits.max_tokens,
        "system": non_empty(system),
        "messages": messages,
        "tool_choice": choice,
        "tools": non_empty(tools),
        "stop_sequences": request.take("stop").map(stop_sequences).transpose()?.and_then(non_empty),
        "temperature": temperature,
        "top_p": top_p,
        "thinking": thinking,
        "output_config": config,
        "stream": request.boolean("stream")?,
        "metadata": user.map(|user| object! {"user_id": user}),
    };
    request.finish().map(|()| translated)
}

/// Translates `response_format`, which may extend the `system` prompt.
fn output_format(mut format: Object<'_>, system: &mut Vec<Json>) -> Result<Option<Json>> {
    let translated = match format.string("type")?.as_str() {
        "" | "text" => None,
        "json_object" => {
            system.extend(text_block(json_mode::INSTRUCTION));
            None
        }
        "json_schema" => {
            let mut named = format.object("json_schema")?;
            let schema = schema::for_anthropic(&named.require("schema")?, named.string("description")?)?;
            named.skip(&["name", "strict"]);
            named.finish()?;
            Some(object! {"type": "json_schema", "schema": schema})
        }
        other => return Err(format.unsupported("type", other)),
    };
    format.finish().map(|()| translated)
}

/// The system prompt and the alternating turns of a request.
#[derive(Default)]
struct Conversation {
    system: Vec<Json>,
    turns: Vec<(&'static str, Vec<Json>)>,
    /// Number of calls with each ID. Some servers reuse IDs in every turn, which Anthropic rejects.
    calls: BTreeMap<String, usize>,
}

impl Conversation {
    fn read(messages: &Field<'_>) -> Result<Self> {
        let mut conversation = Self::default();
        for message in messages.list()? {
            conversation.add(message.object()?)?;
        }
        // Anthropic would continue a final assistant message instead of replying to it.
        match conversation.turns.last() {
            Some(("user", _)) => Ok(conversation),
            _ => Err(messages.error("must end with a user or tool message")),
        }
    }

    fn add(&mut self, mut message: Object<'_>) -> Result<()> {
        let role = message.string("role")?;
        let mut blocks = message.take("content").map_or(Ok(Vec::new()), |content| blocks(&content, &role))?;
        match role.as_str() {
            "system" | "developer" => self.system.append(&mut blocks),
            "user" if blocks.is_empty() => return Err(message.error("content", "must not be blank")),
            "user" => self.append("user", blocks),
            "assistant" => {
                blocks.extend(text_block(&message.string("refusal")?));
                for call in message.list("tool_calls")? {
                    blocks.push(self.tool_use(call.object()?)?);
                }
                // The SDK's `parsed` repeats the content.
                message.skip(&["parsed", GEMINI_SIGNATURE]);
                message.skip_defaults(&[("annotations", "[]"), ("reasoning_content", r#""""#)]);
                self.append("assistant", blocks);
            }
            "tool" => {
                let id = self.unique_id(&message.require("tool_call_id")?.string()?);
                // The ID already identifies the tool.
                message.skip(&["name"]);
                let result = object! {"type": "tool_result", "tool_use_id": id, "content": non_empty(blocks)};
                self.append("user", vec![result]);
            }
            other => return Err(message.unsupported("role", other)),
        }
        message.skip(HINTS);
        message.finish()
    }

    /// Merges consecutive messages of one role, because the results of parallel calls must share a turn.
    fn append(&mut self, role: &'static str, mut blocks: Vec<Json>) {
        match self.turns.last_mut() {
            Some((last, turn)) if *last == role => turn.append(&mut blocks),
            _ if blocks.is_empty() => {}
            _ => self.turns.push((role, blocks)),
        }
    }

    fn tool_use(&mut self, mut entry: Object<'_>) -> Result<Json> {
        let (mut call, mut function) = ToolCall::from_chat(&mut entry)?;
        let input = call.input().ok_or_else(|| function.error("arguments", "must contain a JSON object"))?;
        *self.calls.entry(call.id.clone()).or_default() += 1;
        call.id = self.unique_id(&call.id);

        entry.skip(&[GEMINI_SIGNATURE]);

        // The SDK's stream accumulator adds these.
        entry.skip(&["index"]);
        function.skip(&["parsed_arguments"]);
        function.finish()?;
        entry.finish().map(|()| call.to_block(input))
    }

    fn unique_id(&self, id: &str) -> String {
        match self.calls.get(id) {
            Some(uses @ 2..) => portable_id(&format!("{id} {uses}")),
            _ => portable_id(id),
        }
    }
}

fn blocks(content: &Field<'_>, role: &str) -> Result<Vec<Json>> {
    if content.is_string() {
        return Ok(text_block(&content.string()?).into_iter().collect());
    }
    let mut blocks = Vec::new();
    for part in content.list()? {
        let mut part = part.object()?;
        match part.string("type")?.as_str() {
            kind @ ("text" | "refusal") => blocks.extend(text_block(&part.require(kind)?.string()?)),
            "image_url" if matches!(role, "user" | "tool") => blocks.push(image(part.object("image_url")?)?),
            other => return Err(part.unsupported("type", other)),
        }
        part.skip(HINTS);
        part.skip_defaults(&[("annotations", "[]")]);
        part.finish()?;
    }
    Ok(blocks)
}

/// Returns `None` for blank text, which Anthropic rejects.
fn text_block(text: &str) -> Option<Json> {
    (!text.trim().is_empty()).then(|| object! {"type": "text", "text": text})
}

fn image(mut image: Object<'_>) -> Result<Json> {
    let url = image.require("url")?.string()?;
    let source = match url.strip_prefix("data:").map(|rest| rest.split_once(";base64,")) {
        Some(Some((media_type, data))) => object! {"type": "base64", "media_type": media_type, "data": data},
        Some(None) => return Err(image.error("url", "must be encoded in base64")),
        None => object! {"type": "url", "url": url},
    };
    // Anthropic always reads an image in high detail.
    image.skip_defaults(&[("detail", r#""auto""#), ("detail", r#""high""#)]);
    image.finish().map(|()| object! {"type": "image", "source": source})
}

/// Unwraps `{"type": "function", "function": …}`.
fn function<'a>(wrapper: &Field<'a>) -> Result<Object<'a>> {
    let mut wrapper = wrapper.object()?;
    let function = match wrapper.string("type")?.as_str() {
        "function" => wrapper.object("function")?,
        other => return Err(wrapper.unsupported("type", other)),
    };
    wrapper.skip(HINTS);
    wrapper.finish().map(|()| function)
}

fn tool(tool: &Field<'_>) -> Result<Json> {
    let mut function = function(tool)?;
    function.skip_defaults(&[("parameters", "{}"), ("strict", "false")]);
    // Unlike OpenAI, Anthropic requires a schema and its type.
    let is_strict = function.boolean("strict")?;
    let schema = match function.take("parameters") {
        Some(schema) if is_strict == Some(true) => schema::for_anthropic(&schema, String::new())?,
        Some(schema) if schema.object()?.take("type").is_some() => schema.into(),
        Some(schema) => Json::verbatim(&schema.json().replacen('{', r#"{"type":"object","#, 1)),
        None => object! {"type": "object", "properties": object! {}, "additionalProperties": false},
    };
    let translated = object! {
        "name": function.require("name")?,
        "description": function.take("description"),
        "input_schema": schema,
        "strict": is_strict,
    };
    function.finish().map(|()| translated)
}

/// Returns whether a model can be forced to call a tool. Each family lost that with the version given here.
fn forces_tools(model: &str) -> bool {
    let first_without = [("fable", (5, 1)), ("mythos", (5, 1)), ("opus", (5, 5)), ("sonnet", (5, 5))];
    let mut parts = base_name(model).split('-').skip(1);
    let family = parts.next().unwrap_or_default();
    let mut number = || parts.next().and_then(|part| part.parse::<u32>().ok()).unwrap_or(0);
    let version = (number(), number());
    first_without.into_iter().all(|(name, first)| name != family || version < first)
}

/// Returns the choice, and whether it forces a call. With `instructions`, a system prompt demands the call instead.
fn tool_choice(
    request: &mut Object<'_>,
    has_tools: bool,
    instructions: Option<&mut Vec<Json>>,
) -> Result<Option<(Json, bool)>> {
    let is_serial = request.boolean("parallel_tool_calls")? == Some(false);
    let (kind, name) = match request.take("tool_choice") {
        None if is_serial => ("auto", None),
        None => return Ok(None),
        Some(choice) if choice.is_string() => match choice.string()?.as_str() {
            "auto" => ("auto", None),
            "none" => ("none", None),
            "required" => ("any", None),
            other => return Err(request.unsupported("tool_choice", other)),
        },
        Some(choice) => {
            let mut function = function(&choice)?;
            let name = function.require("name")?;
            function.finish()?;
            ("tool", Some(name))
        }
    };
    let is_forced = matches!(kind, "any" | "tool");
    if is_forced && !has_tools {
        return Err(request.error("tool_choice", "requires `tools`"));
    }
    let (kind, name) = match instructions.filter(|_| is_forced) {
        Some(system) => {
            let tool = name.map_or_else(|| "a tool".to_owned(), |name| format!("the tool {}", name.json()));
            system.extend(text_block(&format!("Respond by calling {tool}.")));
            ("auto", None)
        }
        None => (kind, name),
    };
    let disables = (is_serial && kind != "none").then_some(true);
    Ok(has_tools.then(|| (object! {"type": kind, "name": name, "disable_parallel_tool_use": disables}, is_forced)))
}

fn stop_sequences(stop: Field<'_>) -> Result<Vec<Field<'_>>> {
    let sequences = if stop.is_string() { vec![stop] } else { stop.list()? };
    for sequence in &sequences {
        if sequence.string()?.trim().is_empty() {
            return Err(sequence.error("must contain more than whitespace for Anthropic"));
        }
    }
    Ok(sequences)
}

fn temperature(value: Field<'_>) -> Result<Field<'_>> {
    if value.number()? > 1.0 { Err(value.error("must be at most 1 for Anthropic")) } else { Ok(value) }
}
