//! Pins the stored bytes of providers and routes, and the JSON from which their fingerprints are computed.

use std::fmt::Debug;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, from_value, json, to_string};
use tollgate_config::{provider_from_document, route_from_document};
use tollgate_node::{decode, encode};

/// The layout of release `29a42c8`.
const PROVIDER: &str = "\
    0b020000000800000000000000687474703a2f2f610000000000000000000105000000000000000000000000000000000000000058020000\
    00000000000000000000000000000000000000000000000001";
const ROUTE: &str = "\
    0b01000000000000000100000000000000610200000003000000000000000000000001000000020000000104000000000100000001000000\
    01";

/// The layout of extension 3.
const EXTENDED_PROVIDER: &str = "\
    0b0600000002000000010000000000000001000000000000006d010100000000000000010200000000000000010300000000000000010400\
    000000000000010500000000000000010600000000000000010700000000000000010800000000000000010900000000000000010a000000\
    00000000010b00000000000000010c00000000000000010d00000000000000010e00000000000000010f0000000000000001100000000000\
    00000111000000000000000112000000000000000101010800000000000000687474703a2f2f700001000102000000000000000000000008\
    00000000000000687474703a2f2f610000000000000000000105000000000000000000000000000000000000000058020000000000000000\
    00000000000000000000000000000000000001";
const EXTENDED_ROUTE: &str = "\
    0b01000000000000000100000000000000610200000003000000000000000000000001000000020000000104000000000200000001000000\
    0101000000000000000101000000000000006d0100000001";

#[track_caller]
fn check<T: Debug + DeserializeOwned + PartialEq + Serialize>(value: &T, expected: &str) {
    let bytes = encode(value);
    assert_eq!(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), expected);
    assert_eq!(decode::<T>(&bytes).expect("the bytes decode"), *value);
}

#[test]
fn the_encoding_of_a_provider_is_stable() {
    let read = |json: &Value| provider_from_document(&from_value(json.clone()).expect("it parses")).expect("valid").1;
    let mut document = json!({"kind": "anthropic", "base_url": "http://a", "limits": {"rpm": 5}, "private": true});
    check(&read(&document), PROVIDER);
    let fingerprinted = concat!(
        r#"{"kind":"Anthropic","base_url":"http://a","api_key":null,"models":{},"limits":{"rpm":5,"tpm":null,"#,
        r#""itpm":null,"otpm":null,"concurrency":null,"per_window":null},"told_limits":{},"#,
        r#""timeout":{"secs":600,"nanos":0},"headers":{},"config":"","is_private":true}"#,
    );
    assert_eq!(to_string(&read(&document)).expect("it serializes"), fingerprinted);

    document["prices"]["m"] = json!({
        "input": 1e-6, "output": 2e-6, "cache_read": 3e-6, "cache_write": 4e-6,
        "cache_write_1h": 5e-6, "batch_input": 6e-6, "batch_output": 7e-6, "audio_input": 8e-6,
        "audio_output": 9e-6, "image_input": 10e-6, "image_output": 11e-6, "characters": 12e-6,
        "per_image": 13e-6, "per_minute": 14e-6, "per_request": 15e-6, "per_search": 16e-6,
        "context_window": 17, "max_output_tokens": 18,
    });
    (document["other_models"], document["proxy"]) = (json!(true), json!("http://p"));
    (document["stream_usage"], document["idle_timeout_ms"]) = (json!(false), json!(2_000));
    check(&read(&document), EXTENDED_PROVIDER);
}

#[test]
fn the_encoding_of_a_route_is_stable() {
    let read = |json: &Value| route_from_document(&from_value(json.clone()).expect("it parses")).expect("valid").1;
    let mut document = json!({
        "name": "r", "providers": [{"id": "a", "priority": 2, "weight": 3}], "strategy": "weighted",
        "on_limit": "fail", "attempts": 4, "jitter": "decorrelated", "cache": false, "hedge": true,
    });
    check(&read(&document), ROUTE);
    let fingerprinted = concat!(
        r#"{"providers":[{"id":"a","priority":2,"weight":3}],"models":[],"strategy":"Weighted","on_limit":"Fail","#,
        r#""attempts":4,"deadline":null,"jitter":"Decorrelated","cache":false,"deduplication":null,"#,
        r#""larger_model":null,"hedge":true}"#,
    );
    assert_eq!(to_string(&read(&document)).expect("it serializes"), fingerprinted);

    (document["translate"], document["providers"][0]["model"]) = (json!(true), json!("m"));
    check(&read(&document), EXTENDED_ROUTE);
}
