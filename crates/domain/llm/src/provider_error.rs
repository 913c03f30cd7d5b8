//! Parses and classifies the errors of providers.

use std::time::Duration;

use serde_json::Value;

use crate::account_problem::AccountProblem;
use crate::error_cause::{Cause, status_of_code};
use crate::failure::{Failure, span};

/// Maximum length of a message. It fits any explanation, but not an echoed prompt.
const MAX_MESSAGE_BYTES: usize = 4_096;

/// Maximum number of entries that are read from a list of error details.
const MAX_DETAILS: usize = 16;

/// An error that a provider returned.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ProviderError {
    /// The HTTP status. For an error inside a successful response, the equivalent status, or 502 if there is none.
    pub status: u16,
    /// The provider's message, up to 4 KiB. It may be empty, and it may contain the API key.
    pub message: String,
    cause: Option<Cause>,
    /// The request field at fault, if the provider names one.
    param: Option<String>,
    retry_delay: Option<Duration>,
}

impl ProviderError {
    /// Parses a response with an error status. The body may be JSON, HTML or text.
    pub fn of_response(status: u16, body: &[u8]) -> Self {
        Self::parse(Some(status), body)
    }

    /// Parses an error inside a successful response: an error event, `response.failed` or an entire body.
    pub fn of_event(data: &[u8]) -> Self {
        Self::parse(None, data)
    }

    /// Creates the error for a failure that the provider reports without an error object.
    pub(crate) fn described(status: u16, message: String) -> Self {
        Self { status, message, cause: None, param: None, retry_delay: None }
    }

    fn parse(status: Option<u16>, body: &[u8]) -> Self {
        let document = document_of(body);
        let error = error_in(&document);
        let (message, codes) = (bounded(message_of(error)), codes_of(error));
        let cause = cause_of(error, &codes, &message).or_else(|| upstream_cause(error));

        let named = || codes.iter().find_map(|code| status_of_code(code));
        let status = status.or_else(|| status_in(error)).or_else(|| status_in(&document));
        let status = status.or_else(named).or(cause.map(Cause::status)).unwrap_or(502);
        let delay = entries(&error["details"]).find_map(|detail| detail["retryDelay"].as_str()?.strip_suffix('s'));
        let param = error["param"].as_str().filter(|param| !param.is_empty()).map(|param| bounded(param.to_owned()));
        Self { status, message, cause, param, retry_delay: delay.and_then(|seconds| span(seconds, 1.0)) }
    }

    /// Classifies the error.
    pub fn failure(&self) -> Failure {
        match (self.cause, self.status) {
            (Some(Cause::Key | Cause::NoCredit | Cause::SpendLimit | Cause::Disabled), _) | (None, 401 | 402) => {
                Failure::Account
            }
            (Some(Cause::Context | Cause::Size | Cause::Unsupported), _) | (None, 403 | 501) => Failure::Unfit,
            // The model or the endpoint is missing, unless the error names another field.
            (None, 404) if self.param.as_deref().is_none_or(|param| param == "model") => Failure::Unfit,
            // Groq returns 498 when its flex tier has no capacity.
            (None, 429 | 498) => Failure::Limited,
            (None, 408 | 409 | 425 | 500..=599) => Failure::Passing,
            (Some(Cause::Invalid) | None, _) => Failure::Request,
        }
    }

    /// Returns the cause of a [`Failure::Account`].
    pub fn account_problem(&self) -> Option<AccountProblem> {
        match (self.cause, self.status) {
            (Some(Cause::Key), _) | (None, 401) => Some(AccountProblem::KeyRejected),
            (Some(Cause::NoCredit), _) | (None, 402) => Some(AccountProblem::NoCredit),
            (Some(Cause::SpendLimit), _) => Some(AccountProblem::SpendLimit),
            (Some(Cause::Disabled), _) => Some(AccountProblem::Disabled),
            _ => None,
        }
    }

    /// Returns whether the provider rejected the API key itself, rather than its use for this request.
    pub fn is_bad_key(&self) -> bool {
        self.account_problem() == Some(AccountProblem::KeyRejected)
    }

    /// Returns whether the request exceeds the model's context window.
    pub fn exceeds_context(&self) -> bool {
        self.cause == Some(Cause::Context)
    }

    /// Returns whether the provider blames a request field, for no reason that is known to apply to other models too.
    pub fn blames_field(&self) -> bool {
        self.param.is_some() && self.cause.is_none()
    }

    /// Returns whether the provider rejected the top-level request field `name`.
    pub fn rejects_field(&self, name: &str) -> bool {
        if !matches!(self.status, 400 | 422) || self.cause.is_some() {
            return false;
        }
        let text = self.param.as_deref().unwrap_or(self.summary());
        text.split(|letter: char| !letter.is_alphanumeric() && letter != '_').any(|word| word == name)
    }

    /// The message up to where it echoes the input or lists the valid fields.
    pub fn summary(&self) -> &str {
        let ends = ["'input':", "\"input\":", "input_value=", "expected one of"];
        &self.message[..ends.iter().filter_map(|end| self.message.find(end)).min().unwrap_or(self.message.len())]
    }

    /// The retry delay in the body (Gemini's `google.rpc.RetryInfo`).
    pub fn retry_delay(&self) -> Option<Duration> {
        self.retry_delay
    }
}

/// Parses a body. Text and HTML become a JSON string.
fn document_of(body: &[u8]) -> Value {
    let text = String::from_utf8_lossy(body);
    let text = text.trim_start_matches('\u{feff}').trim();
    // Some servers frame the error of a streaming request as an event.
    let json = text.lines().take(2).find_map(|line| line.strip_prefix("data:")).unwrap_or(text);
    serde_json::from_str(json)
        .unwrap_or_else(|_| if text.starts_with('<') { visible_text(text).into() } else { text.into() })
}

/// Returns the text of an HTML page without its tags, scripts and styles.
fn visible_text(html: &str) -> String {
    let parts = html.split('<').filter_map(|part| part.split_once('>'));
    let visible = parts.filter(|(tag, _)| !tag.starts_with("script") && !tag.starts_with("style"));
    visible.flat_map(|(_, text)| text.split_whitespace()).collect::<Vec<_>>().join(" ")
}

/// Finds the error object in a document. Gemini wraps the document in an array.
fn error_in(document: &Value) -> &Value {
    let document = document.get(0).unwrap_or(document);
    let paths = ["/error", "/response/error", "/choices/0/error", "/detail/error"];
    paths.iter().filter_map(|path| document.pointer(path)).find(|error| error.is_object()).unwrap_or(document)
}

fn entries(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten().take(MAX_DETAILS)
}

fn message_of(error: &Value) -> String {
    let places =
        [error, &error["message"], &error["error"], &error["detail"], &error["detail"]["message"], &error["title"]];
    if let Some(message) = places.into_iter().find_map(Value::as_str) {
        return message.to_owned();
    }

    // FastAPI lists validation errors with their locations. Mistral nests that list in `message`.
    let describe = |violation: &Value| {
        let path: Vec<&str> = entries(&violation["loc"]).filter_map(Value::as_str).collect();
        format!("`{}`: {}", path.join("."), violation["msg"].as_str().unwrap_or("invalid"))
    };
    entries(&error["detail"]).chain(entries(&error["message"]["detail"])).map(describe).collect::<Vec<_>>().join("; ")
}

/// Truncates a message between words, because a partial API key would escape redaction.
fn bounded(mut message: String) -> String {
    if message.len() > MAX_MESSAGE_BYTES {
        message
            .truncate(message.as_bytes()[..MAX_MESSAGE_BYTES].iter().rposition(u8::is_ascii_whitespace).unwrap_or(0));
    }
    message
}

/// Returns the codes of an error in lower case, the most specific first.
fn codes_of(error: &Value) -> Vec<String> {
    let reasons = entries(&error["details"]).map(|detail| &detail["reason"]);
    let paths =
        ["/details/error_code", "/error_code", "/metadata/error_type", "/code", "/status", "/type", "/error_type"];
    let fields = reasons.chain(paths.iter().filter_map(|path| error.pointer(path)));
    let mut codes: Vec<String> = fields.filter_map(Value::as_str).map(str::to_ascii_lowercase).collect();
    // DeepSeek sets this code on errors of every type.
    codes.sort_by_key(|code| code == "invalid_request_error");
    codes
}

/// Returns the error status that an object states, as a number or as a string.
fn status_in(error: &Value) -> Option<u16> {
    let number = |value: &Value| value.as_u64().or_else(|| value.as_str()?.parse().ok())?.try_into().ok();
    let names = ["code", "status", "status_code", "statusCode", "http_status_code"];
    names.into_iter().filter_map(|name| number(&error[name])).find(|status: &u16| (400..600).contains(status))
}

fn cause_of(error: &Value, codes: &[String], message: &str) -> Option<Cause> {
    // OpenRouter returns 403 for input that its moderation flagged.
    if error["metadata"]["flagged_input"].is_string() {
        return Some(Cause::Invalid);
    }
    // Gemini suggests a delay of seconds even when a daily quota is exhausted.
    let mut violations = entries(&error["details"]).flat_map(|detail| entries(&detail["violations"]));
    if violations.any(|violation| violation["quotaId"].as_str().is_some_and(|quota| quota.contains("PerDay"))) {
        return Some(Cause::SpendLimit);
    }
    codes.iter().find_map(|code| Cause::of_code(code)).or_else(|| Cause::of_message(message))
}

/// Returns the cause of the error that OpenRouter received from its own provider.
fn upstream_cause(error: &Value) -> Option<Cause> {
    let document = document_of(error["metadata"]["raw"].as_str()?.as_bytes());
    let upstream = error_in(&document);
    // The upstream key is OpenRouter's.
    cause_of(upstream, &codes_of(upstream), &message_of(upstream)).filter(|cause| *cause != Cause::Key)
}

#[cfg(test)]
mod tests;
