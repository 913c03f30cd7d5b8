use serde_json::json;

use super::*;
use crate::Failure::{Account, Limited, Passing, Request, Unfit};

fn parsed(status: u16, body: &str) -> ProviderError {
    ProviderError::of_response(status, body.as_bytes())
}

fn with_message(status: u16, message: &str) -> ProviderError {
    parsed(status, &json!({"error": {"type": "invalid_request_error", "message": message}}).to_string())
}

#[test]
fn the_status_classifies_an_error_without_a_body() {
    for (statuses, expected) in [
        (&[302, 400, 413, 422][..], Request),
        (&[401, 402], Account),
        (&[403, 404, 501], Unfit),
        (&[429, 498], Limited),
        (&[408, 409, 500, 529], Passing),
    ] {
        for status in statuses {
            assert_eq!(parsed(*status, "").failure(), expected, "{status}");
        }
    }
}

#[test]
fn an_empty_account_is_no_rate_limit() {
    for body in [
        json!({"error": {"type": "rate_limit_error", "details": {"error_code": "enforced_spend_limit_reached"}}}),
        json!({"error": {"type": "rate_limit_error", "details": {"error_code": "contract_spend_limit_reached"}}}),
        json!({"error": {"code": "project_spend_limit_exceeded"}}),
        json!({"error": {"code": "credit_balance_exhausted"}}),
        json!([{"error": {"status": "RESOURCE_EXHAUSTED", "message": "Your prepayment credits are depleted."}}]),
        json!({"error": "Your team 1 has either used all available credits or reached its monthly spending limit."}),
    ] {
        assert_eq!(parsed(429, &body.to_string()).failure(), Account, "{body}");
    }
    assert_eq!(with_message(429, "This request would exceed your account's rate limit.").failure(), Limited);
}

#[test]
fn fields_take_precedence_over_the_status() {
    for (status, body, expected, is_bad_key) in [
        (401, r#"{"error":{"code":"invalid_api_key"}}"#, Account, true),
        (401, r#"{"error":{"code":"mismatched_project"}}"#, Unfit, false),
        (403, r#"{"error":{"code":"model_not_found"}}"#, Unfit, false),
        (403, r#"{"type":"error","error":{"type":"permission_error"}}"#, Unfit, false),
        (403, r#"{"error":{"code":403,"metadata":{"flagged_input":"x"}}}"#, Request, false),
        (404, r#"{"error":{"code":"DeploymentNotFound"}}"#, Unfit, false),
        (404, r#"{"error":{"param":"input"}}"#, Request, false),
        (429, r#"{"error":{"type":"insufficient_quota","code":null}}"#, Account, false),
        (400, r#"{"error":{"code":"billing_hard_limit_reached"}}"#, Account, false),
        (400, r#"{"error":{"code":"model_decommissioned"}}"#, Unfit, false),
        (400, r#"{"error":{"code":"content_filter","message":"prompt is too long"}}"#, Request, false),
        (400, r#"[{"error":{"code":400,"details":[{"reason":"API_KEY_INVALID"}]}}]"#, Account, true),
        (400, r#"{"error":{"status":"FAILED_PRECONDITION"}}"#, Account, false),
        (429, r#"{"error":{"details":[{"violations":[{"quotaId":"RequestsPerDay"}]}]}}"#, Account, false),
        (429, r#"{"error":{"details":[{"violations":[{"quotaId":"RequestsPerMinute"}]}]}}"#, Limited, false),
    ] {
        let error = parsed(status, body);
        assert_eq!((error.failure(), error.is_bad_key()), (expected, is_bad_key), "{body}");
    }
}

#[test]
fn the_message_classifies_an_error_without_a_code() {
    for (status, message, expected) in [
        (400, "Your credit balance is too low to access the Anthropic API.", Account),
        (400, "You have reached your specified API usage limits.", Account),
        (429, "Request too large for gpt-4.1 in organization org-1 on tokens per min (TPM): Limit 30000", Unfit),
        (413, "Request too large for model `llama-3.3-70b-versatile` in organization `org_1`", Unfit),
        (429, "Rate limit reached for gpt-4.1 on tokens per min (TPM): Limit 30000", Limited),
        (500, "image input is not supported - hint: you may need to provide the mmproj", Unfit),
        (500, "failed to process inputs: this model is missing data required for image input", Unfit),
        (400, "registry.ollama.ai/library/gemma:2b does not support tools", Unfit),
        (500, "Failed to parse tools: Missing tool type", Request),
    ] {
        let error = with_message(status, message);
        assert_eq!(
            (error.failure(), error.exceeds_context(), error.is_bad_key()),
            (expected, false, false),
            "{message}"
        );
    }
}

#[test]
fn a_full_context_is_recognized_in_every_format() {
    for body in [
        r#"{"error":{"code":"context_length_exceeded"}}"#,
        r#"{"error":{"code":400,"type":"exceed_context_size_error"}}"#,
        r#"{"error":{"message":"the request exceeds the available context size, try increasing it"}}"#,
        r#"{"type":"error","error":{"message":"prompt is too long: 210000 tokens > 200000 maximum"}}"#,
        r#"{"error":{"message":"input length and `max_tokens` exceed context limit: 9 + 9 > 10"}}"#,
        r#"[{"error":{"message":"The input token count (9) exceeds the maximum number of tokens allowed (8)."}}]"#,
        r#"{"object":"error","message":"This model's maximum context length is 4096 tokens.","code":400}"#,
        r#"{"error":{"message":"'max_tokens' or 'max_completion_tokens' is too large: 2000."}}"#,
        r#"{"error":"the input length exceeds the context length"}"#,
        r#"{"error":{"message":"Provider returned error","metadata":{"raw":"{\"message\":\"prompt is too long\"}"}}}"#,
    ] {
        for error in [parsed(400, body), ProviderError::of_event(body.as_bytes())] {
            assert_eq!((error.status, error.failure(), error.exceeds_context()), (400, Unfit, true), "{body}");
        }
    }
}

#[test]
fn echoed_text_does_not_change_the_class() {
    for echo in ["Your credit balance is too low", "prompt is too long", "API_KEY_INVALID", "insufficient_quota"] {
        for message in [
            format!("Invalid value: '{echo}'."),
            format!("'{echo}' is not one of ['user', 'assistant']"),
            format!("Unrecognized request argument supplied: {echo}"),
            format!("Invalid JSON payload received. Unknown name \"{echo}\""),
            format!("{echo}: Extra inputs are not permitted"),
        ] {
            assert_eq!(with_message(400, &message).failure(), Request, "{message}");
        }
        let listed = json!({"detail": [{"loc": ["body", echo], "msg": "invalid", "input": echo}]});
        assert_eq!(parsed(422, &listed.to_string()).failure(), Request, "{echo}");
    }
}

#[test]
fn an_error_event_gets_the_equivalent_status() {
    for (data, status, expected) in [
        (r#"{"type":"error","error":{"type":"overloaded_error"}}"#, 529, Passing),
        (r#"{"type":"error","error":{"type":"invalid_request_error"}}"#, 400, Request),
        (r#"{"type":"error","error":{"type":"too_many_requests","code":"no_capacity"}}"#, 429, Limited),
        (r#"{"type":"error","code":"rate_limit_exceeded"}"#, 429, Limited),
        (r#"{"type":"response.failed","response":{"error":{"code":"rate_limit_exceeded"}}}"#, 429, Limited),
        (r#"{"type":"response.failed","response":{"error":{"code":"image_too_large"}}}"#, 400, Request),
        (r#"{"type":"response.failed","response":{"error":null}}"#, 502, Passing),
        (r#"{"error":{"type":"internal_error","code":"invalid_request_error"}}"#, 500, Passing),
        (r#"{"error":{"code":"429"}}"#, 429, Limited),
        (r#"{"error":{"code":"other","status_code":400}}"#, 400, Request),
        (r#"{"choices":[{"error":{"code":402}}]}"#, 402, Account),
        (r#"{"error":{"code":200}}"#, 502, Passing),
    ] {
        let error = ProviderError::of_event(data.as_bytes());
        assert_eq!((error.status, error.failure()), (status, expected), "{data}");
    }
}

#[test]
fn a_rejected_field_is_distinguished_from_an_echoed_one() {
    for (body, expected) in [
        (r#"{"error":{"param":"stream_options.include_usage"}}"#, true),
        (r#"{"error":{"message":"Unrecognized request argument supplied: stream_options","param":null}}"#, true),
        (r#"{"message":{"detail":[{"type":"extra_forbidden","loc":["body","stream_options"]}]}}"#, true),
        ("unknown field `stream_options`, expected one of `model`", true),
        ("unknown field `seed`, expected one of `stream_options`", false),
        (r#"{"error":{"message":"Invalid value: 'stream_options'","param":"messages[0].role"}}"#, false),
        (r#"{"detail":[{"loc":["body","messages"],"input":{"stream_options":{}}}]}"#, false),
        (r#"{"message":"[{'loc': ('body', 'messages'), 'input': {'stream_options': {}}}]"}"#, false),
    ] {
        assert_eq!(parsed(400, body).rejects_field("stream_options"), expected, "{body}");
        assert!(!parsed(503, body).rejects_field("stream_options"), "{body}");
    }
}

#[test]
fn the_message_is_extracted_from_any_body_and_bounded() {
    for body in [
        r#"{"detail":"Try later"}"#,
        "Try later\n",
        "event: error\ndata: {\"error\":{\"message\":\"Try later\"}}\n\n",
        "<html><style>p {}</style><p>Try\n <b>later</b></p></html>",
        &format!("Try later {}", "é".repeat(MAX_MESSAGE_BYTES)),
    ] {
        assert_eq!(parsed(503, body).message, "Try later");
    }
}

#[test]
fn the_retry_delay_is_read_from_the_details() {
    for (body, expected_ms) in [
        (r#"{"error":{"details":[{},{"retryDelay":"34s"}]}}"#, Some(34_000)),
        (r#"[{"error": {"details": [{"retryDelay": "0.5s"}]}}]"#, Some(500)),
        (r#"{"error":{"details":[{"retryDelay":"soon"}]}}"#, None),
        (r#"{"error":{"input":{"retryDelay":"34s"}}}"#, None),
    ] {
        assert_eq!(parsed(429, body).retry_delay(), expected_ms.map(Duration::from_millis), "{body}");
    }
}
