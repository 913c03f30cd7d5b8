use super::*;

/// Input, cache reads, cache writes and output.
fn tokens(usage: Usage) -> [u64; 4] {
    [usage.input, usage.cached_input, usage.cache_write.into(), usage.output]
}

fn read(response: &str) -> Option<Usage> {
    usage_of_answer(response.as_bytes()).expect("a successful response")
}

#[test]
fn every_billed_token_counts_once() {
    let chat = r#""prompt_tokens":30,"completion_tokens":5,"#;
    let messages = r#""input_tokens":30,"output_tokens":5,"#;
    let compaction = r#"{"type":"compaction","input_tokens":900,"output_tokens":70}"#;
    for (base, more, expected) in [
        (chat, r#""total_tokens":35,"completion_tokens_details":{"reasoning_tokens":4}"#, [30, 0, 0, 5]),
        (chat, r#""total_tokens":109"#, [30, 0, 0, 79]),
        (chat, r#""total_tokens":39,"completion_tokens_details":{"reasoning_tokens":4}"#, [30, 0, 0, 9]),
        (chat, r#""completion_tokens_details":{"reasoning_tokens":40}"#, [30, 0, 0, 45]),
        (chat, r#""prompt_tokens_details":{"cached_tokens":8},"cache_read_input_tokens":8"#, [30, 8, 0, 5]),
        (chat, r#""cache_read_input_tokens":8,"cache_creation_input_tokens":2,"total_tokens":35"#, [30, 8, 2, 5]),
        (chat, r#""cache_read_input_tokens":8,"cache_creation_input_tokens":2,"total_tokens":45"#, [40, 8, 2, 5]),
        (chat, r#""cache_creation_input_tokens":100"#, [130, 0, 100, 5]),
        (chat, r#""prompt_cache_hit_tokens":20,"prompt_cache_miss_tokens":10"#, [30, 20, 0, 5]),
        (chat, r#""input_tokens":0,"output_tokens":0,"prompt_tokens_details":null"#, [30, 0, 0, 5]),
        (messages, r#""input_tokens_details":{"cached_tokens":4,"cache_write_tokens":9}"#, [30, 4, 9, 5]),
        (messages, r#""cache_read_input_tokens":10,"cache_creation_input_tokens":1"#, [41, 10, 1, 5]),
        (messages, &format!(r#""iterations":[{compaction},{{{messages}"type":"message"}}]"#), [930, 0, 0, 75]),
        (messages, &format!(r#""iterations":[{compaction}]"#), [930, 0, 0, 75]),
        (messages, &format!(r#""iterations":[{{{messages}"type":"message"}}]"#), [30, 0, 0, 5]),
        ("", r#""prompt_tokens":12.0,"completion_tokens":1e1"#, [12, 0, 0, 10]),
        ("", r#""total_tokens":12"#, [12, 0, 0, 0]),
    ] {
        assert_eq!(read(&format!(r#"{{"usage":{{{base}{more}}}}}"#)).map(tokens), Some(expected), "{more}");
    }
}

#[test]
fn implausible_usage_is_unknown() {
    for usage in [
        r#"{"prompt_tokens":-3,"completion_tokens":5}"#,
        r#"{"prompt_tokens":99999999999,"completion_tokens":5}"#,
        r#"{"prompt_tokens":0,"completion_tokens":0,"total_tokens":0}"#,
        r#"{"prompt_tokens":"12"}"#,
        "null",
        "7",
    ] {
        assert_eq!(read(&format!(r#"{{"usage":{usage},"message":"text"}}"#)), None, "{usage}");
    }
}

#[test]
fn usage_is_found_outside_the_usage_field() {
    let none = Usage::default();
    let nine = Usage { input: 9, ..none };
    for (response, expected) in [
        (r#"{"x_groq":{"usage":{"prompt_tokens":9}}}"#, nine),
        (r#"{"choices":[{"usage":{"prompt_tokens":9}}]}"#, nine),
        (r#"{"timings":{"prompt_n":2,"cache_n":7,"predicted_n":3}}"#, Usage { cached_input: 7, output: 3, ..nine }),
        (r#"{"meta":{"billed_units":{"search_units":2}}}"#, Usage { searches: 2, ..none }),
        (r#"{"duration":8.4}"#, Usage { audio_seconds: 9, ..none }),
        (r#"{"service_tier":"flex","usage":{"input_tokens":9}}"#, Usage { tier: Some(ServiceTier::Batch), ..nine }),
        (r#"{"output":[{"type":"web_search_call"}],"usage":{"input_tokens":9}}"#, Usage { searches: 1, ..nine }),
    ] {
        assert_eq!(read(response), Some(expected), "{response}");
    }
}

#[test]
fn a_later_event_keeps_the_counters_that_it_omits() {
    for (event, expected) in [
        (r#"{"usage":{"output_tokens":9}}"#, [110, 100, 0, 9]),
        (r#"{"usage":{"input_tokens":10,"cache_read_input_tokens":null,"output_tokens":9}}"#, [110, 100, 0, 9]),
        (r#"{"usage":{"input_tokens":0,"cache_read_input_tokens":0,"output_tokens":9}}"#, [110, 100, 0, 9]),
        (r#"{"usage":{"input_tokens":0,"cache_read_input_tokens":110}}"#, [110, 110, 0, 1]),
        (r#"{"usage":{"iterations":[{"input_tokens":500,"output_tokens":9}]}}"#, [500, 0, 0, 9]),
        (r#"{"response":{"error":{},"usage":{"input_tokens":50,"output_tokens":9}}}"#, [150, 100, 0, 9]),
    ] {
        let mut usage = PartialUsage::default();
        usage.update(br#"{"message":{"usage":{"input_tokens":10,"cache_read_input_tokens":100,"output_tokens":1}}}"#);
        usage.update(event.as_bytes());
        assert_eq!(usage.complete().map(tokens), Some(expected), "{event}");
    }
}

#[test]
fn a_2xx_body_can_be_malformed() {
    for (body, expected) in [
        (r#"{"choices":[],"error":null}"#, None),
        (r#"{"data":[]}"#, None),
        (r#"{"usage":{},"usage":{}}"#, None),
        (r#"{"error":{"message":"overloaded"}}"#, None),
        ("", Some(NotJson)),
        (r#"{"a":"#, Some(NotJson)),
        ("[null]", Some(NotJson)),
    ] {
        assert_eq!(usage_of_answer(body.as_bytes()).err(), expected, "{body}");
    }
}
