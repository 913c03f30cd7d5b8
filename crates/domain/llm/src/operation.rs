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
}

impl Operation {
    /// Returns the API format of the operation's requests and responses.
    pub fn form(self) -> WireForm {
        match self {
            Self::ChatCompletions | Self::Completions | Self::Responses | Self::Embeddings => WireForm::OpenAi,
            Self::Messages | Self::CountTokens => WireForm::Anthropic,
        }
    }

    /// The path relative to the provider's base URL.
    pub fn path(self) -> &'static str {
        match self {
            Self::ChatCompletions => "chat/completions",
            Self::Completions => "completions",
            Self::Responses => "responses",
            Self::Embeddings => "embeddings",
            Self::Messages => "v1/messages",
            Self::CountTokens => "v1/messages/count_tokens",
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
        }
    }

    /// Returns whether the operation generates output tokens.
    pub fn produces_text(self) -> bool {
        !matches!(self, Self::Embeddings | Self::CountTokens)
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
