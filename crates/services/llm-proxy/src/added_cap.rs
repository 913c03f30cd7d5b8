//! Reports the `max_tokens` that Tollgate added to a call, and whether it cut the response short.

use serde::Deserialize;
use tollgate_llm::ModelSpec;

use crate::client_response::{ClientResponse, ResponseBody};

/// The response header with the `max_tokens` that Tollgate added.
pub(crate) const CAP_HEADER: &str = "x-tollgate-max-tokens";

/// The finish reasons of a response that has used all of its output tokens.
const OUT_OF_TOKENS: [&str; 3] = ["length", "max_output_tokens", "max_tokens"];

/// Why a response, or a part of it, has ended, in any API format.
#[derive(Deserialize)]
struct Ending {
    choices: Option<Vec<Ending>>,
    incomplete_details: Option<Box<Ending>>,
    finish_reason: Option<String>,
    // vLLM reports a token ID in this field.
    stop_reason: Option<serde_json::Value>,
    reason: Option<String>,
}

impl Ending {
    fn is_out_of_tokens(&self) -> bool {
        let stop_reason = self.stop_reason.as_ref().and_then(serde_json::Value::as_str);
        let reason = self.finish_reason.as_deref().or(stop_reason).or(self.reason.as_deref());
        reason.is_some_and(|reason| OUT_OF_TOKENS.iter().any(|known| known.eq_ignore_ascii_case(reason)))
            || self.choices.iter().flatten().chain(self.incomplete_details.as_deref()).any(Self::is_out_of_tokens)
    }
}

/// Returns an added cap, unless the model would stop there anyway.
pub(crate) fn below_maximum(cap: Option<u64>, spec: &ModelSpec) -> Option<u64> {
    cap.filter(|cap| spec.max_output != Some(*cap))
}

impl ClientResponse {
    /// Returns the `max_tokens` that Tollgate added.
    pub(crate) fn added_cap(&self) -> Option<u64> {
        self.header(CAP_HEADER)?.parse().ok()
    }

    /// Returns the `max_tokens` that Tollgate added, if it cut this response short. Always `None` for a stream.
    pub fn reached_cap(&self) -> Option<u64> {
        let (cap, ResponseBody::Whole(body)) = (self.added_cap()?, &self.body) else { return None };
        serde_json::from_slice::<Ending>(body).ok()?.is_out_of_tokens().then_some(cap)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_format_shows_that_the_cap_was_reached() {
        for (body, expected) in [
            (json!({"choices": [{"finish_reason": "stop", "stop_reason": 7}, {"finish_reason": "length"}]}), Some(9)),
            (json!({"choices": [{"finish_reason": "stop"}]}), None),
            (json!({"stop_reason": "max_tokens"}), Some(9)),
            (json!({"stop_reason": "model_context_window_exceeded"}), None),
            (json!({"incomplete_details": {"reason": "max_output_tokens"}}), Some(9)),
            (json!({"incomplete_details": null}), None),
        ] {
            let response = ClientResponse::json(200, vec![(CAP_HEADER, "9".to_owned())], body.to_string().into());
            assert_eq!(response.reached_cap(), expected, "{body}");
        }
    }
}
