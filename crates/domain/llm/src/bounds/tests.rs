use serde_json::json;

use super::*;
use crate::Operation::{ChatCompletions, Completions, Embeddings, ImageGenerations, Messages, Rerank, Responses};
use crate::audio::tests::wav_of;
use crate::model_spec::tests::spec;

fn body(request: &Value) -> CallBody {
    CallBody::parse(request.to_string().as_bytes()).expect("valid request")
}

fn input(model: &str, operation: Operation, request: &Value, history: Option<u64>) -> u64 {
    input_bound(operation, &body(request), &spec(model, json!({})), history, &|text| text.len() as u64)
}

#[test]
fn message_content_is_bounded_within_a_hundred_tokens() {
    let image = json!({"type": "image_url", "image_url": {"url": "https://images.example/a.png"}});
    let long = "QUJD".repeat(50_000);
    for (model, content, least) in [
        ("gpt-4o", json!("Hello"), 8),
        ("own", json!("Hello"), 8),
        ("gpt-4o", json!(format!("data:image/png;base64,{long}")), 200_000),
        ("gpt-4o", json!([image]), 1_445),
        ("gpt-4o", json!([{"type": "image_url", "image_url": {"url": long, "detail": "low"}}]), 85),
        ("gpt-4o-mini", json!([image]), 48_169),
        ("gpt-4o-mini", json!([image, image, image]), 128_000),
        ("gpt-4o", json!([{"type": "file", "file": {"file_id": "f"}}]), 128_000),
        ("gpt-audio", json!([{"type": "input_audio", "input_audio": {"data": STANDARD.encode(wav_of(10))}}]), 320),
        ("claude-opus-5", json!([{"type": "tool_result", "content": [{"type": "image"}]}]), 4_784),
        ("claude-opus-5", json!([{"type": "tool_use", "input": {"type": "image", &long: 1}}]), 200_050),
        ("claude-opus-5", json!([{"type": "document", "source": {"type": "base64"}}]), 1_000_000),
        ("claude-opus-5", json!([{"type": "document", "source": {"type": "text", "data": "a"}}]), 1),
    ] {
        let bound = input(model, ChatCompletions, &json!({"messages": [{"role": "user", "content": content}]}), None);
        assert!((least..least + 100).contains(&bound), "{model}: {bound} for {least}");
    }
}

#[test]
fn schemas_batches_and_stored_input_are_bounded() {
    let long = "k".repeat(5_000);
    let schema = json!({"properties": {&long: {}}});
    let deep = (0..130).fold(json!(1), |inner, _| json!([inner]));
    for (model, operation, request, least) in [
        ("claude-opus-5", Messages, json!({"tools": [{"input_schema": schema}]}), 5_804),
        ("gpt-4o", Responses, json!({"text": {"format": {"type": "json_schema", "schema": schema}}}), 5_000),
        ("own", ChatCompletions, json!({"chat_template_kwargs": {"a": long}}), 5_000),
        ("own", ChatCompletions, json!({"messages": [{"role": "user", "type": "image", "content": long}]}), 5_000),
        ("text-embedding-3-small", Embeddings, json!({"input": vec![vec![77_777; 8_000]; 5]}), 40_000),
        ("davinci-002", Completions, json!({"prompt": vec![&long; 4], "suffix": long}), 40_000),
        ("own", ChatCompletions, json!({"tools": [{"type": "function"}]}), 750),
        ("gpt-4o", Operation::ResponsesCompact, json!({"input": "a"}), COMPACTION_PROMPT_TOKENS),
        ("gpt-6-sol", Responses, json!({"reasoning": {"mode": "pro"}}), BUILT_IN_TOOL_TOKENS),
        ("own", Rerank, json!({"query": long, "documents": ["a", "b"]}), 10_000),
        ("gpt-4o", Responses, json!({"conversation": null, "previous_response_id": null, "tools": []}), 1),
        ("gpt-4o", Responses, json!({"conversation": "c"}), 128_000),
        ("gpt-4o", Responses, json!({"prompt": {"id": "p"}}), 128_000),
        ("gpt-4o", Responses, json!({"input": [{"id": "msg_1"}]}), 128_000),
        ("gpt-4o", Responses, json!({"input": deep}), 128_000),
        ("own", Responses, json!({"previous_response_id": "r"}), ASSUMED_CONTEXT_WINDOW),
    ] {
        let bound = input(model, operation, &request, None);
        assert!((least..least + 250).contains(&bound), "{model} {operation:?}: {bound} for {least}");
    }
    assert_eq!(input("gpt-4o", Responses, &json!({"previous_response_id": "r"}), Some(700)), 708);
}

#[test]
fn output_is_bounded_by_the_request_or_the_model() {
    for (model, operation, request, expected) in [
        ("own", ChatCompletions, json!({}), None),
        ("own", ChatCompletions, json!({"max_tokens": 10, "n": 3}), Some(30)),
        ("own", ChatCompletions, json!({"max_tokens": 10, "prediction": {"content": "abcdef"}}), Some(30)),
        ("gpt-4o", ChatCompletions, json!({"n": 2}), Some(32_768)),
        ("own", Embeddings, json!({}), Some(0)),
        ("gpt-image-1", ImageGenerations, json!({"n": 2, "partial_images": 1}), Some(12_680)),
        ("gpt-image-2", ImageGenerations, json!({"size": "1024x1024", "quality": "medium"}), Some(1_756)),
    ] {
        assert_eq!(output_bound(operation, &body(&request), &spec(model, json!({}))), expected, "{request}");
    }
}
