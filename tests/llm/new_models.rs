//! Prices for models that the built-in table lacks: inherited rules, `--like`, and `prices import`.

use serde_json::{Value, json};
use tollgate_test_support::binary::run;

use crate::scripted::{Scripted, status};

/// Starts a provider that reports the usage and the tier in the request.
async fn start() -> Scripted {
    let node = Scripted::start(|_, body| {
        let cached = json!({"cached_tokens": body["cached"].as_u64().unwrap_or(0)});
        let usage = json!({"prompt_tokens": body["input"], "completion_tokens": 100, "prompt_tokens_details": cached});
        status(200, json!({"choices": [{}], "usage": usage, "service_tier": body["service_tier"]}))
    })
    .await;
    node.provider("p", json!({"kind": "openai"})).await;
    node
}

async fn cost(node: &Scripted, model: &str, call: Value) -> u64 {
    let reply = node.chat(model, call).await;
    reply.header("x-tollgate-cost-micros").parse().unwrap_or_else(|_| panic!("{reply:?}"))
}

fn import(node: &Scripted, text: &str, flags: &str, code: i32) -> String {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("prices");
    std::fs::write(&file, text).expect("the folder is writable");
    run(&node.url, format!("prices import {} {flags}", file.display()).trim(), code)
}

async fn prices(node: &Scripted, id: &str) -> Value {
    node.cluster.get(1, &format!("/v1/providers/{id}")).await.body["prices"].take()
}

#[tokio::test]
async fn a_new_model_is_charged_by_its_providers_rules_or_like_another() {
    let node = start().await;
    run(&node.url, "prices set p gpt-9 --input 1 --output 10", 0);
    run(&node.url, "prices set p production --like gpt-5.5", 0);
    assert!(!run(&node.url, "prices set p cheap --like gpt-5.5 --input 1", 0).contains("warning"));
    for (model, call, expected) in [
        ("gpt-9", json!({"input": 1_000}), 2_000),
        ("gpt-9", json!({"input": 1_000, "service_tier": "priority"}), 4_000),
        ("gpt-9", json!({"input": 1_000, "service_tier": "flex"}), 1_000),
        ("gpt-9", json!({"input": 1_000, "cached": 1_000}), 1_100),
        ("gpt-9", json!({"input": 300_000}), 601_500),
        ("production", json!({"input": 1_000, "service_tier": "priority"}), 20_000),
        ("cheap", json!({"input": 1_000, "cached": 1_000}), 3_100),
    ] {
        assert_eq!(cost(&node, model, call.clone()).await, expected, "{model}: {call}");
    }
    assert!(run(&node.url, "prices set p m --like gpt-99", 2).contains("built-in price"));
    assert!(run(&node.url, "prices", 0).contains("like=gpt-5.5"));
}

#[tokio::test]
async fn a_new_model_of_a_known_family_is_bounded_by_its_tokenizer() {
    let node = start().await;
    run(&node.url, "prices set p production --like gpt-5.5", 0);
    node.budget("input_tokens", 2_000).await;
    let call = json!({"input": 1, "messages": [{"role": "user", "content": "word ".repeat(1_000)}]});
    for (model, expected) in [("gpt-9", 200), ("production", 200), ("unknown", 422)] {
        node.chat(model, call.clone()).await.assert(expected, "");
    }
}

#[tokio::test]
async fn an_import_replaces_its_entries_or_saves_nothing() {
    let node = start().await;
    run(&node.url, "prices set p a --input 9 --output 9 --cache-read 9", 0);
    import(&node, "prices:\n  a: {input: 1, output: 2}\n  b.1: {like: gpt-4o}\n", "", 0);
    let expected = json!({"a": {"input": 1.0, "output": 2.0}, "b.1": {"like": "gpt-4o"}});
    for (text, problem) in [
        ("c: {input: 1}\nd.1: {input: -1}", "prices:2"),
        ("c: {inptu: 1}", "inptu"),
        ("model,input,output\nc,1,2", "use YAML or JSON"),
        ("providers: [{id: p}]", "other settings"),
    ] {
        let output = import(&node, text, "", 2);
        assert!(output.contains(problem) && output.contains("nothing was saved"), "{output}");
    }
    assert_eq!(prices(&node, "p").await, expected);

    let listed = run(&node.url, "prices list --json", 0);
    node.provider("q", json!({"kind": "azure_openai"})).await;
    assert!(import(&node, &listed, "", 2).contains("--provider: p, q"));
    assert!(import(&node, &listed, "--provider q", 0).contains("--from: p"));
    import(&node, &listed, "--provider q --from p", 0);
    assert_eq!(prices(&node, "q").await, expected);
}

#[tokio::test]
async fn litellms_table_adds_the_models_that_have_no_price() {
    let node = start().await;
    let entry = |provider: &str, input: f64| {
        json!({
            "litellm_provider": provider, "mode": "chat", "input_cost_per_token": input, "output_cost_per_token": 1e-5,
            "input_cost_per_token_priority": 1e-5, "max_output_tokens": 900, "supports_vision": true,
        })
    };
    let table = json!({
        "gpt-9": entry("openai", 1.1e-6), "gpt-4o-2024-08-06": entry("openai", 2.5e-6), "gpt-5": entry("openai", 7e-6),
        "groq/meta/llama": entry("groq", 1e-7), "sora-9": {"litellm_provider": "openai", "mode": "video_generation"},
    });
    let output = import(&node, &table.to_string(), "", 0);
    assert!(output.contains("--overwrite replaces: gpt-5") && output.contains("token_priority"), "{output}");
    assert_eq!(prices(&node, "p").await, json!({"gpt-9": {"input": 1.1, "output": 10.0, "max_output_tokens": 900}}));
    assert!(import(&node, &table.to_string(), "", 0).contains("no new prices"));
    import(&node, &table.to_string(), "--overwrite", 0);
    assert_eq!(cost(&node, "gpt-5", json!({"input": 1_000})).await, 8_000);

    node.provider("fast", json!({})).await;
    import(&node, &table.to_string(), "--provider fast", 2);
    import(&node, &table.to_string(), "--provider fast --from groq", 0);
    assert_eq!(prices(&node, "fast").await["meta/llama"]["input"], 0.1);

    run(&node.url, "prices set fast by-call --per-request 1", 0);
    run(&node.url, "prices set fast short --max-output-tokens 5", 0);
    let models = ["by-call", "short", "openai/gpt-4o"].map(|model| (format!("groq/{model}"), entry("groq", 1e-7)));
    let output = import(&node, &Value::from_iter(models).to_string(), "--provider fast --from groq", 0);
    assert!(output.contains("--overwrite replaces: by-call, openai/gpt-4o"), "{output}");
    assert_eq!(prices(&node, "fast").await["short"], json!({"input": 0.1, "output": 10.0, "max_output_tokens": 5}));
}
