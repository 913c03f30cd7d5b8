//! The supported LLM API operations and their wire formats.

/// The API format of requests, responses and errors.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum WireForm {
    /// The OpenAI format, which most providers support.
    OpenAi,
    /// The Anthropic format.
    Anthropic,
}

impl WireForm {
    /// Builds an error body in this format. `field` names the invalid request field.
    pub fn error(self, status: u16, message: &str, field: Option<&str>) -> Vec<u8> {
        let body = match self {
            Self::OpenAi => {
                let (kind, code) = match status {
                    401 => ("invalid_request_error", Some("invalid_api_key")),
                    403 => ("permission_error", None),
                    404 if field == Some("model") => ("invalid_request_error", Some("model_not_found")),
                    429 => ("rate_limit_error", Some("rate_limit_exceeded")),
                    400..=499 => ("invalid_request_error", None),
                    _ => ("server_error", None),
                };
                serde_json::json!({"error": {"message": message, "type": kind, "param": field, "code": code}})
            }
            Self::Anthropic => {
                let kind = match status {
                    401 => "authentication_error",
                    403 => "permission_error",
                    404 => "not_found_error",
                    413 => "request_too_large",
                    429 => "rate_limit_error",
                    400..=499 => "invalid_request_error",
                    503 => "overloaded_error",
                    504 => "timeout_error",
                    _ => "api_error",
                };
                serde_json::json!({"type": "error", "error": {"type": kind, "message": message}})
            }
        };
        body.to_string().into_bytes()
    }

    /// Returns the status and body of an error on which agents and SDKs stop, because a quota or budget is spent.
    pub fn spent_quota(self, message: &str) -> (u16, Vec<u8>) {
        let (status, body) = match self {
            Self::OpenAi => {
                let code = "insufficient_quota";
                (429, serde_json::json!({"error": {"message": message, "type": code, "param": null, "code": code}}))
            }
            // Some agents retry every 429 in this format, whatever its details and headers.
            Self::Anthropic => {
                (402, serde_json::json!({"type": "error", "error": {"type": "billing_error", "message": message}}))
            }
        };
        (status, body.to_string().into_bytes())
    }

    /// Builds the event that ends a stream with an error.
    pub fn error_event(self, status: u16, message: &str) -> Vec<u8> {
        let lead = match self {
            Self::OpenAi => "data: ",
            Self::Anthropic => "event: error\ndata: ",
        };
        [lead.as_bytes(), &self.error(status, message, None), b"\n\n"].concat()
    }
}

/// An LLM API operation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Operation {
    /// OpenAI's `chat/completions`.
    ChatCompletions,
    /// OpenAI's legacy `completions`.
    Completions,
    /// OpenAI's `responses`.
    Responses,
    /// OpenAI's `embeddings`.
    Embeddings,
    /// Anthropic's `messages`.
    Messages,
    /// Anthropic's `messages/count_tokens`, which generates no output.
    CountTokens,
    /// OpenAI's `moderations`.
    Moderations,
    /// OpenAI's `images/generations`.
    ImageGenerations,
    /// OpenAI's `images/edits`.
    ImageEdits,
    /// OpenAI's `images/variations`.
    ImageVariations,
    /// OpenAI's `audio/speech`.
    Speech,
    /// OpenAI's `audio/transcriptions`.
    Transcriptions,
    /// OpenAI's `audio/translations`.
    Translations,
    /// `rerank`, as OpenAI-compatible servers such as vLLM and llama.cpp serve it.
    Rerank,
    /// OpenAI's `responses/compact`.
    ResponsesCompact,
    /// OpenAI's `responses/input_tokens`.
    ResponsesInputTokens,
}

impl Operation {
    /// All operations.
    pub const ALL: [Self; 16] = [
        Self::ChatCompletions,
        Self::Completions,
        Self::Responses,
        Self::Embeddings,
        Self::Messages,
        Self::CountTokens,
        Self::Moderations,
        Self::ImageGenerations,
        Self::ImageEdits,
        Self::ImageVariations,
        Self::Speech,
        Self::Transcriptions,
        Self::Translations,
        Self::Rerank,
        Self::ResponsesCompact,
        Self::ResponsesInputTokens,
    ];

    /// Returns the API format of the operation's requests and responses.
    pub fn form(self) -> WireForm {
        if matches!(self, Self::Messages | Self::CountTokens) { WireForm::Anthropic } else { WireForm::OpenAi }
    }

    /// The path relative to the provider's base URL.
    pub fn path(self) -> &'static str {
        match self {
            Self::Messages => "v1/messages",
            Self::CountTokens => "v1/messages/count_tokens",
            _ => &self.endpoint()["llm/".len()..],
        }
    }

    /// The endpoint name that limits match on.
    pub fn endpoint(self) -> &'static str {
        match self {
            Self::ChatCompletions => "llm/chat/completions",
            Self::Completions => "llm/completions",
            Self::Responses => "llm/responses",
            Self::Embeddings => "llm/embeddings",
            Self::Messages => "llm/messages",
            Self::CountTokens => "llm/messages/count_tokens",
            Self::Moderations => "llm/moderations",
            Self::ImageGenerations => "llm/images/generations",
            Self::ImageEdits => "llm/images/edits",
            Self::ImageVariations => "llm/images/variations",
            Self::Speech => "llm/audio/speech",
            Self::Transcriptions => "llm/audio/transcriptions",
            Self::Translations => "llm/audio/translations",
            Self::Rerank => "llm/rerank",
            Self::ResponsesCompact => "llm/responses/compact",
            Self::ResponsesInputTokens => "llm/responses/input_tokens",
        }
    }

    /// Returns whether the operation generates text whose length the request can cap.
    pub fn produces_text(self) -> bool {
        !self.cap_fields().is_empty()
    }

    /// Returns whether a successful response has at least one entry in `choices`.
    pub(crate) fn has_choices(self) -> bool {
        matches!(self, Self::ChatCompletions | Self::Completions)
    }

    /// The request fields that the operation's API defines to cap output tokens.
    pub(crate) fn cap_fields(self) -> &'static [&'static str] {
        match self {
            Self::ChatCompletions => &["max_completion_tokens", "max_tokens"],
            Self::Completions | Self::Messages => &["max_tokens"],
            Self::Responses => &["max_output_tokens"],
            _ => &[],
        }
    }

    /// Returns whether providers serve the operation without charge.
    pub fn is_free(self) -> bool {
        matches!(self, Self::CountTokens | Self::ResponsesInputTokens | Self::Moderations)
    }

    /// Returns whether a successful response must be JSON or an event stream, as opposed to audio or plain text.
    pub fn returns_json(self) -> bool {
        !matches!(self, Self::Speech | Self::Transcriptions | Self::Translations)
    }

    /// Returns whether the request may refer to a stored response or conversation.
    pub fn uses_responses(self) -> bool {
        matches!(self, Self::Responses | Self::ResponsesCompact | Self::ResponsesInputTokens)
    }

    /// Returns whether the request may be a multipart form.
    pub fn takes_files(self) -> bool {
        matches!(self, Self::ImageEdits | Self::ImageVariations | Self::Transcriptions | Self::Translations)
    }

    /// The model of a request that omits `model`. It is sent explicitly, so that the priced model is the billed one.
    pub fn default_model(self) -> Option<&'static str> {
        match self {
            Self::Moderations => Some("omni-moderation-latest"),
            Self::ImageGenerations | Self::ImageEdits => Some("gpt-image-2.6-flare"),
            Self::ImageVariations => Some("dall-e-2"),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_the_form_that_clients_read() {
        let text = |body: Vec<u8>| String::from_utf8(body).expect("it is text");
        let openai = text(WireForm::OpenAi.error(404, "no such model", Some("model")));
        assert_eq!(
            openai,
            r#"{"error":{"code":"model_not_found","message":"no such model","param":"model","type":"invalid_request_error"}}"#
        );
        let anthropic = text(WireForm::Anthropic.error_event(429, "later"));
        assert_eq!(
            anthropic,
            "event: error\ndata: {\"error\":{\"message\":\"later\",\"type\":\"rate_limit_error\"},\"type\":\"error\"}\n\n"
        );
    }
}
