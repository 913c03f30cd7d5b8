//! A message as it is submitted and stored, with the caller's JSON unchanged.

use std::fmt;

use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tollgate_api::{BodyError, FieldError, JobMessage, RawJson, RawObject, integer, parse_json};

/// The server's form of [`JobMessage`]. Absent fields are not serialized, which keeps stored payloads small.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub struct RawMessage {
    /// The caller's ID, or empty.
    #[serde(deserialize_with = "identifier", skip_serializing_if = "String::is_empty")]
    pub custom_id: String,
    /// The prompt, unless there is a `body`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prompt: Option<String>,
    /// The system prompt for `prompt`. An empty one disables the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub system_prompt: Option<String>,
    /// The model parameters for `prompt`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parameters: Option<RawObject>,
    /// A value to return with the result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub supportive_variable: Option<RawJson>,
    /// The model to call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
    /// The HTTP method in OpenAI's batch files. It must be POST, and is not stored.
    #[serde(skip_serializing)]
    pub method: Option<String>,
    /// The API path for `body`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// A request in a provider's format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<RawObject>,
    /// A conversation in OpenAI's format. It is stored as a `body`.
    #[serde(skip_serializing)]
    pub messages: Option<Vec<RawJson>>,
    /// A request in Anthropic's batch files. It is stored as a `body`.
    #[serde(skip_serializing)]
    pub params: Option<RawObject>,
    /// The ordering key, or empty.
    #[serde(deserialize_with = "identifier", skip_serializing_if = "String::is_empty")]
    pub key: String,
    /// Priority, 1 (highest) to 5.
    #[serde(deserialize_with = "integer::priority", skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// Earliest start time (RFC 3339).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_before: Option<String>,
    /// The text of each input column, if the message is a row of a table.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cells: Vec<String>,
    /// The route or provider that served the message's own model at its submission.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination: Option<String>,
}

impl RawMessage {
    /// Returns the model that the message names itself.
    pub(crate) fn own_model(&self) -> Option<String> {
        self.body_field("model").and_then(RawJson::parse).or_else(|| self.model.clone())
    }

    /// Returns a field of the body, unless it is absent or null.
    pub fn body_field(&self, name: &str) -> Option<&RawJson> {
        self.body.as_ref()?.get(name).filter(|value| !value.is_null())
    }

    /// Returns the prompt, or the text of a conversation's last turn.
    pub(crate) fn prompt_text(&self) -> Option<String> {
        let last_turn = || self.body_field("messages")?.parse::<Vec<RawObject>>()?.pop()?.get("content")?.parse();
        self.prompt.clone().or_else(last_turn)
    }

    /// Validates a submitted message.
    pub(crate) fn validate(&self) -> Result<(), FieldError> {
        // The shared rules need only the presence of the large fields.
        let outline = JobMessage {
            custom_id: self.custom_id.clone(),
            prompt: self.prompt.as_ref().map(|_| String::new()),
            system_prompt: self.system_prompt.as_ref().map(|_| String::new()),
            parameters: self.parameters.clone(),
            url: self.url.clone(),
            body: self.body.as_ref().map(|_| serde_json::Map::new()),
            key: self.key.clone(),
            priority: self.priority,
            ..JobMessage::default()
        };
        outline.validate()?;

        if self.method.as_ref().is_some_and(|method| !method.eq_ignore_ascii_case("POST")) {
            return Err(FieldError::new("method", "must be POST"));
        }
        // Image requests use the name for the image's background.
        let is_image = self.url.as_ref().is_some_and(|url| url.contains("/images/"));
        if !is_image && self.body_field("background").is_some_and(|value| value.get() != "false") {
            let problem = "is not supported, because a batch stores complete responses";
            return Err(FieldError::new("body.background", problem));
        }
        match (self.body_field("model").map(RawJson::parse::<String>), &self.model) {
            (Some(None), _) => Err(FieldError::new("body.model", "must be a string")),
            (Some(Some(inner)), Some(outer)) if inner != *outer => {
                Err(FieldError::new("model", "differs from `body.model`: set only one of them"))
            }
            _ => Ok(()),
        }
    }
}

/// Parses a line of an upload. The error for a wrong value names its field.
pub(crate) fn parse_line(line: &str) -> Result<RawMessage, String> {
    serde_json::from_str(line).map_err(|error| match parse_json::<RawMessage>(line.as_bytes()) {
        Err(BodyError::WrongShape { field: Some(field), .. }) if !error.to_string().contains(&format!("`{field}`")) => {
            format!("{field}: {error}")
        }
        _ => error.to_string(),
    })
}

/// Reads a string, or a number as it is written.
fn identifier<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let value = RawJson::deserialize(deserializer)?;
    if value.get().starts_with(|first: char| first == '-' || first.is_ascii_digit()) {
        return Ok(value.to_string());
    }
    let text = value.parse::<Option<String>>().map(Option::unwrap_or_default);
    text.ok_or_else(|| de::Error::custom("a `custom_id` or `key` must be a string or a number"))
}

impl Serialize for RawMessage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // `serde(remote)` derives inherent functions, which take precedence over the trait's.
        Self::serialize(self, serializer)
    }
}

/// Accepts a plain string as a prompt.
impl<'de> Deserialize<'de> for RawMessage {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(PromptOrObject)
    }
}

struct PromptOrObject;

impl<'de> Visitor<'de> for PromptOrObject {
    type Value = RawMessage;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a prompt, or an object with `prompt`, `messages`, `params` or `body`")
    }

    fn visit_str<E: de::Error>(self, prompt: &str) -> Result<RawMessage, E> {
        Ok(RawMessage { prompt: Some(prompt.to_owned()), ..RawMessage::default() })
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<RawMessage, A::Error> {
        RawMessage::deserialize(de::value::MapAccessDeserializer::new(map))
    }
}
