use serde_json::json;

use super::*;
use crate::Operation::{ChatCompletions, Embeddings, ImageGenerations, Moderations, Rerank, Speech, Transcriptions};
use crate::audio::tests::wav_of;
use crate::model_spec::tests::spec;
use crate::{built_in_prices, usage_of_answer};

fn tariff(model: &str, prices: &Value, operation: Operation, request: &str) -> Option<Tariff> {
    spec(model, json!({"*": prices})).tariff(operation, &CallBody::parse(request.as_bytes()).expect("valid request"))
}

fn usage(fields: &str) -> Usage {
    usage_of_answer(format!(r#"{{"usage":{{{fields}}}}}"#).as_bytes()).expect("valid JSON").expect("known usage")
}

#[test]
fn each_kind_of_token_has_its_list_price() {
    let advisor =
        r#","iterations":[{"type":"advisor_message","model":"claude-opus-5","input_tokens":10,"output_tokens":2}]"#;
    for (model, request, more, expected) in [
        ("gpt-4o", "{}", "", 3_500),
        ("gpt-4o", "{}", r#","input_tokens_details":{"cached_tokens":800}"#, 2_500),
        ("gpt-4o", r#"{"service_tier":"priority"}"#, "", 5_950),
        ("gpt-4o", r#"{"service_tier":"flex"}"#, "", 3_500),
        ("gpt-6-sol", "{}", r#","input_tokens_details":{"cache_write_tokens":1000}"#, 3_500),
        ("gpt-audio", "{}", r#","output_tokens_details":{"audio_tokens":100}"#, 8_900),
        ("claude-opus-5", "{}", r#","cache_creation_input_tokens":100"#, 8_125),
        ("claude-opus-5", "{}", r#","cache_creation":{"ephemeral_1h_input_tokens":100}"#, 8_500),
        ("claude-opus-5", "{}", r#","service_tier":"batch","speed":"standard""#, 3_750),
        ("claude-opus-5", "{}", r#","service_tier":"priority""#, 7_500),
        ("claude-opus-5", "{}", r#","speed":"fast","inference_geo":"us""#, 16_500),
        ("claude-opus-5", r#"{"speed":"fast"}"#, r#","speed":"standard""#, 7_500),
        ("claude-opus-5", "{}", r#","server_tool_use":{"web_search_requests":2}"#, 27_500),
        ("claude-haiku-4-5", "{}", advisor, 1_600),
        ("claude-haiku-5-5", "{}", r#","cache_read_input_tokens":99000"#, 1_140),
        ("claude-haiku-5-5", "{}", r#","cache_read_input_tokens":100000"#, 5_750),
    ] {
        let tariff = tariff(model, &json!({}), ChatCompletions, request).expect("priced");
        let usage = usage(&format!(r#""input_tokens":1000,"output_tokens":100{more}"#));
        assert_eq!(tariff.cost(usage), expected, "{model} {request} {more}");
    }
}

#[test]
fn a_call_is_priced_free_or_unpriced() {
    let usage = Usage { input: 300, cache_write: 200, long_cache_write: 100, ..Usage::default() };
    for (model, prices, operation, request, expected) in [
        ("own", json!({}), ChatCompletions, "{}", None),
        ("own", json!({"input": 0}), ChatCompletions, "{}", None),
        ("own", json!({"output": 1, "per_request": 7}), ChatCompletions, "{}", None),
        ("own", json!({"per_request": 7}), ChatCompletions, "{}", Some(7)),
        ("own", json!({"input": MILLION, "output": 0}), ChatCompletions, "{}", Some(475)),
        ("own", json!({"input": 1}), Embeddings, "{}", Some(1)),
        ("own", json!({}), Moderations, "{}", Some(0)),
        ("own", json!({"per_search": 2_000}), Rerank, r#"{"documents":["a"]}"#, Some(2_000)),
        ("gpt-audio", json!({"input": 0, "output": 0}), ChatCompletions, r#"{"audio":{}}"#, Some(0)),
        ("tts-1", json!({}), Speech, r#"{"input":"héllo"}"#, Some(75)),
        ("tts-1", json!({}), ChatCompletions, "{}", None),
        ("dall-e-3", json!({}), ImageGenerations, r#"{"quality":"hd","size":"1792x1024"}"#, Some(120_000)),
        ("gpt-image-2", json!({"per_image": 5}), ImageGenerations, r#"{"n":3}"#, Some(15)),
    ] {
        let found = tariff(model, &prices, operation, request).map(|tariff| (tariff.cost(usage), tariff.is_free()));
        assert_eq!(found, expected.map(|cost| (cost, cost == 0)), "{model} {prices}");
    }
}

#[test]
fn a_transcription_costs_its_reported_or_measured_duration() {
    let head = b"--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a.wav\"\r\n\r\n";
    let form = [head.as_slice(), &wav_of(10), b"\r\n--b--\r\n"].concat();
    let body = CallBody::parse_as("multipart/form-data; boundary=b", &form).expect("valid form");
    let tariff = spec("whisper-1", json!({})).tariff(Transcriptions, &body).expect("priced");
    assert_eq!([tariff.worst_cost(0, 0), tariff.cost(Usage::default())], [1_000; 2]);
    assert_eq!(tariff.cost(usage(r#""seconds":8.2"#)), 900);
}

#[test]
fn a_bare_total_is_output_up_to_the_cap() {
    let tariff = tariff("gpt-4o", &json!({}), ChatCompletions, r#"{"max_tokens":20}"#).expect("priced");
    assert_eq!(tariff.cost(usage(r#""total_tokens":100"#)), 400);
}

#[test]
fn the_worst_case_includes_only_what_the_request_enables() {
    for (request, expected) in [
        ("{}", 1_000),
        (r#"{"cache_control":{"type":"ephemeral"}}"#, 1_250),
        (r#"{"system":[{"cache_control":{"ttl":"1h"}}]}"#, 2_000),
        (r#"{"system":[{"cache\u005fcontrol":{"ttl":"\u0031h"}}]}"#, 2_000),
        (r#"{"tools":[{"type":"web_search_20250305","max_uses":3}]}"#, 31_000),
    ] {
        let tariff = tariff("claude-haiku-4-5", &json!({}), Operation::Messages, request).expect("priced");
        assert_eq!(tariff.worst_cost(1_000, 0), expected, "{request}");
    }
}

#[test]
fn no_usage_within_the_bounds_exceeds_the_worst_cost() {
    let everything = r#"{"service_tier":"ultrafast","inference_geo":"us","audio":{},"cache_control":{"ttl":"1h"},
        "messages":[{"type":"input_audio"}],"tools":[{"type":"web_search","max_uses":3}]}"#;
    let tiers = [ServiceTier::Batch, ServiceTier::Standard, ServiceTier::Fast, ServiceTier::Ultrafast];
    let mut stream = blake3::Hasher::new().finalize_xof();
    let mut random = || {
        let mut bytes = [0; 4];
        stream.fill(&mut bytes);
        u32::from_le_bytes(bytes) >> (12 + bytes[0] % 20)
    };
    for (_, model, _) in built_in_prices() {
        let keys = ["input", "output", "cached_input", "cache_write", "batch_input", "audio_output", "per_request"];
        let odd: Value = keys.into_iter().map(|key| (key, random())).collect();
        for (prices, is_rich) in [(&json!({}), false), (&json!({}), true), (&odd, false), (&odd, true)] {
            let request = if is_rich { everything } else { "{}" };
            let Some(tariff) = tariff(model, prices, ChatCompletions, request) else { continue };
            for round in 0..40 {
                let [input, cached_input, output, slack] = [(); 4].map(|()| u64::from(random()));
                let mut usage = Usage { input, cached_input, output, tier: Some(tiers[round % 2]), ..Usage::default() };
                (usage.image_input, usage.image_output) = (random(), random());
                if is_rich {
                    (usage.cache_write, usage.long_cache_write) = (random(), random());
                    (usage.audio_input, usage.audio_output) = (random(), random());
                    (usage.searches, usage.tier) = (random() % 4, Some(tiers[round % 4]));
                }
                let worst = |slack| tariff.worst_cost(input.saturating_add(slack), output.saturating_add(slack));
                let costs = [tariff.cost(usage), worst(0), worst(slack), worst(u64::MAX)];
                assert!(costs.is_sorted(), "{model} {prices} {usage:?}: {costs:?}");
            }
        }
    }
}
