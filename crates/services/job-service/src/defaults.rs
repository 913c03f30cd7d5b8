//! The request settings that messages inherit from their batch and their queue.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tollgate_api::{FieldError, RawObject};
use tollgate_jobs::QueueSettings;
use tollgate_llm::{CallBody, CallBodyError};

/// Maximum size of the defaults and column names, which share a log entry with the first messages.
const MAX_BYTES: usize = 128 << 10;

/// The defaults of a batch or a queue, which the job state stores as opaque text.
#[derive(Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct Defaults {
    /// A batch's model. A queue has its model in its settings.
    pub(crate) model: Option<String>,
    /// The route or provider that served the model when it was set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) destination: Option<String>,
    /// For a batch without a model: its queue's model at the submission, and what served that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) inherited_destination: Option<(String, String)>,
    pub(crate) system_prompt: Option<String>,
    pub(crate) parameters: RawObject,
    pub(crate) headers: BTreeMap<String, String>,
    /// Whether a queue runs its messages through the providers' batch APIs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) batch_api: bool,
}

impl Defaults {
    pub(crate) fn decode(text: &str) -> Result<Self, FieldError> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        serde_json::from_str(text).map_err(|error| FieldError::new("parameters", format!("are unreadable: {error}")))
    }

    /// Returns an empty string if nothing is set.
    pub(crate) fn encode(&self, columns: &[String]) -> Result<String, FieldError> {
        if *self == Self::default() {
            return Ok(String::new());
        }
        let text = serde_json::to_string(self).expect("defaults serialize to JSON");
        if text.len() + columns.iter().map(String::len).sum::<usize>() > MAX_BYTES {
            let field = if self.system_prompt.is_some() { "system_prompt" } else { "parameters" };
            let problem = "the system prompt, parameters and column names must be at most 128 KiB together";
            return Err(FieldError::new(field, problem));
        }
        Ok(text)
    }
}

/// Returns whether a queue runs its messages through the providers' batch APIs.
pub(crate) fn uses_batch_api(settings: &QueueSettings) -> bool {
    Defaults::decode(&settings.defaults).is_ok_and(|defaults| defaults.batch_api)
}

/// Rejects parameters that the proxy would reject in every call, such as `"max_tokens": "many"`.
pub(crate) fn check_parameters(parameters: &RawObject) -> Result<(), FieldError> {
    match CallBody::parse(parameters.to_string().as_bytes()) {
        Ok(_) => Ok(()),
        Err(CallBodyError::Invalid { field, problem }) => Err(FieldError::new(format!("parameters.{field}"), problem)),
        Err(error) => Err(FieldError::new("parameters", error.to_string())),
    }
}
