//! The error codes and messages that providers use, and their meaning.

/// A cause of an error that its HTTP status does not identify.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Cause {
    /// The API key is invalid, expired or blocked.
    Key,
    /// The account has no credit left.
    NoCredit,
    /// The account, project or key has reached a spend limit or a daily quota.
    SpendLimit,
    /// The account is disabled, or may not use the API.
    Disabled,
    /// The request exceeds the model's context window.
    Context,
    /// The request alone exceeds a rate limit, so waiting does not help.
    Size,
    /// The provider does not offer the model or a capability to this request.
    Unsupported,
    /// The request is malformed or violates a content policy.
    Invalid,
}

/// Phrases, in lower case, of the errors that have no code of their own.
const PHRASES: &[(&str, Cause)] = &[
    // OpenAI and Groq. Azure, DeepSeek, OpenRouter and vLLM use OpenAI's wording.
    ("request too large for", Cause::Size),
    ("maximum context length", Cause::Context),
    ("exceeds the context window", Cause::Context),
    ("reduce the length of the messages", Cause::Context),
    ("image_url is only supported by certain models", Cause::Unsupported),
    ("incorrect api key provided", Cause::Key),
    // Anthropic.
    ("credit balance is too low", Cause::NoCredit),
    ("reached your specified api usage limits", Cause::SpendLimit),
    ("reached your specified workspace api usage limits", Cause::SpendLimit),
    ("reached your api usage limits", Cause::SpendLimit),
    ("exceed your account's monthly spend limit", Cause::SpendLimit),
    ("organization has been disabled", Cause::Disabled),
    ("prompt is too long", Cause::Context),
    ("input length and `max_tokens` exceed context limit", Cause::Context),
    // Gemini.
    ("api key not valid", Cause::Key),
    ("please pass a valid api key", Cause::Key),
    ("api key was reported as leaked", Cause::Key),
    ("prepayment credits are depleted", Cause::NoCredit),
    ("exceeds the maximum number of tokens", Cause::Context),
    // DeepSeek and OpenRouter.
    ("model not exist", Cause::Unsupported),
    ("is not a valid model id", Cause::Unsupported),
    ("key limit exceeded", Cause::SpendLimit),
    ("insufficient balance", Cause::NoCredit),
    // Amazon Bedrock and xAI, also behind OpenRouter.
    ("please make sure your api key is valid", Cause::Key),
    ("input is too long for requested model", Cause::Context),
    ("maximum prompt length", Cause::Context),
    ("used all available credits", Cause::NoCredit),
    // vLLM.
    ("longer than the maximum model length", Cause::Context),
    ("context length is only", Cause::Context),
    ("'max_tokens' or 'max_completion_tokens' is too large", Cause::Context),
    ("is not a multimodal model", Cause::Unsupported),
    // Ollama.
    ("exceeds the context length", Cause::Context),
    ("exceeded max context length", Cause::Context),
    ("missing data required for image input", Cause::Unsupported),
    ("does not support image", Cause::Unsupported),
    ("does not support tools", Cause::Unsupported),
    // llama.cpp, which reports most of these with status 500.
    ("exceeds the available context size", Cause::Context),
    ("context size has been exceeded", Cause::Context),
    ("too large to process. increase the physical batch size", Cause::Context),
    ("image input is not supported", Cause::Unsupported),
    ("audio input is not supported", Cause::Unsupported),
    ("param requires --jinja flag", Cause::Unsupported),
    ("failed to parse messages", Cause::Invalid),
    ("failed to parse tools", Cause::Invalid),
    ("[json.exception.", Cause::Invalid),
];

/// Prefixes that servers put before the message of an inner error.
const WRAPPERS: [&str; 2] = ["failed to create new sequence: ", "failed to process inputs: "];

impl Cause {
    /// Looks up an error code, type or reason, given in lower case.
    pub(crate) fn of_code(code: &str) -> Option<Self> {
        Some(match code {
            "invalid_api_key" | "expired_api_key" => Self::Key,
            "blocked_api_access" | "organization_usage_limit_exceeded" | "billing_hard_limit_reached" => {
                Self::SpendLimit
            }
            _ if code.contains("_spend_limit_") => Self::SpendLimit,
            _ if code.starts_with("api_key_") => Self::Key,
            "insufficient_quota" | "credit_balance_exhausted" => Self::NoCredit,
            _ if code.starts_with("billing_") => Self::NoCredit,
            "account_deactivated" | "access_terminated" | "organization_restricted" => Self::Disabled,
            "failed_precondition" | "service_disabled" | "consumer_suspended" | "organization_on_hold" => {
                Self::Disabled
            }
            "context_length_exceeded" | "exceed_context_size_error" => Self::Context,
            "model_not_found" | "model_decommissioned" | "model_terms_required" | "unknown_model" => Self::Unsupported,
            "deploymentnotfound" | "operationnotsupported" | "not_supported_error" => Self::Unsupported,
            // OpenAI returns 401 for these, but the client's headers are at fault.
            "mismatched_organization" | "mismatched_project" | "invalid_organization" | "invalid_project" => {
                Self::Unsupported
            }
            "content_filter" | "moderation_blocked" | "invalid_prompt" | "previous_response_not_found" => Self::Invalid,
            _ if code.ends_with("_policy_violation") || code.ends_with("_policy") => Self::Invalid,
            _ => return None,
        })
    }

    /// Looks for a known phrase in a message.
    ///
    /// Messages echo parts of the request in quotes or after a colon, so a phrase counts only if it starts before both.
    pub(crate) fn of_message(message: &str) -> Option<Self> {
        let message = message.to_ascii_lowercase();
        let message = WRAPPERS.iter().fold(message.as_str(), |text, wrapper| text.trim_start_matches(wrapper));
        // This message starts with a field name that the client chose.
        if message.contains(": extra inputs are not permitted") {
            return None;
        }
        if message.starts_with("litellm.contextwindowexceedederror") {
            return Some(Self::Context);
        }
        let echo = start_of_echo(message.as_bytes());
        PHRASES.iter().find(|(phrase, _)| message.find(phrase).is_some_and(|at| at <= echo)).map(|(_, cause)| *cause)
    }

    /// The status of this cause in an error that has none.
    pub(crate) fn status(self) -> u16 {
        match self {
            Self::Key => 401,
            Self::NoCredit | Self::SpendLimit | Self::Disabled => 402,
            Self::Size => 429,
            Self::Context | Self::Unsupported | Self::Invalid => 400,
        }
    }
}

/// Returns the first position from which a message may repeat the request.
fn start_of_echo(message: &[u8]) -> usize {
    let is_start = |at: &usize| match message[*at] {
        b'"' | b'`' | b'{' | b'[' => true,
        // These also occur inside words: "model's", "llama3:8b".
        b'\'' => !message[..*at].last().is_some_and(u8::is_ascii_alphabetic),
        b':' => message.get(at + 1).is_none_or(u8::is_ascii_whitespace),
        _ => false,
    };
    (0..message.len()).find(is_start).unwrap_or(message.len())
}

/// Returns the HTTP status that accompanies an error code or type, given in lower case.
pub(crate) fn status_of_code(code: &str) -> Option<u16> {
    Some(match code {
        "invalid_api_key" | "authentication_error" | "unauthenticated" => 401,
        "billing_error" => 402,
        "permission_error" | "permission_denied" | "forbidden" => 403,
        "not_found_error" | "not_found" | "model_not_found" | "deploymentnotfound" => 404,
        "conflict_error" => 409,
        "request_too_large" => 413,
        "too_many_requests" | "no_capacity" | "resource_exhausted" | "insufficient_quota" => 429,
        _ if code.starts_with("rate_limit") || code.starts_with("ratelimit") => 429,
        "api_error" | "server_error" | "internal_error" | "internal" => 500,
        "unavailable" | "unavailable_error" | "service_unavailable_error" | "server_is_overloaded" => 503,
        "timeout_error" | "deadline_exceeded" | "vector_store_timeout" => 504,
        "overloaded_error" => 529,
        "badrequest" | "badrequesterror" | "bad_request" | "user_error" | "validation" | "tool_use_failed" => 400,
        "empty_image_file" | "failed_to_download_image" | "data_residency_mismatch" => 400,
        _ if ["invalid_", "image_", "unsupported_"].iter().any(|prefix| code.starts_with(prefix)) => 400,
        _ => return None,
    })
}
