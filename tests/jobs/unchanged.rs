//! Requests, responses and `supportive_variable` pass through the batch service unchanged.

use fastrand::Rng;
use reqwest::Method;

use crate::echo::{BATCHES, Echo, response_to};

/// Values that a round trip through parsed JSON would alter or reject, and some that it would not.
const SCALARS: [&str; 16] = [
    "18446744073709551616",
    "-9223372036854775809",
    "0.1000000000000000000000001",
    "1.0",
    "1E+2",
    "1e400",
    "-0",
    "null",
    "true",
    r#""""#,
    r#""\u00e9\/é""#,
    r#""\ud83d\ude00😀""#,
    r#""\ud83d""#,
    r#""\u0000\r\n""#,
    r#""  \"]}, \\""#,
    "\"\u{2028}\u{85}\u{feff}\"",
];

const KEYS: [&str; 7] = ["reasoning", "answer", "", "10", "9", r"\u0061", "model"];

fn any_json(random: &mut Rng, depth: u32) -> String {
    let (kind, count) = (if depth == 0 { 0 } else { random.u8(..4) }, random.usize(..5));
    let separator = [",", ", ", "\t,"][random.usize(..3)];
    match kind {
        0 => SCALARS[random.usize(..SCALARS.len())].to_owned(),
        1 => format!("[{}]", (0..count).map(|_| any_json(random, depth - 1)).collect::<Vec<_>>().join(separator)),
        _ => {
            let field = |_| format!(r#""{}": {}"#, KEYS[random.usize(..KEYS.len())], any_json(random, depth - 1));
            format!("{{{}}}", (0..count).map(field).collect::<Vec<_>>().join(separator))
        }
    }
}

/// The path and body that submit these messages at each entrance for batches.
fn entrances(messages: &[String]) -> [(String, String); 4] {
    let list = messages.join(",");
    [
        (BATCHES.to_owned(), format!(r#"{{"messages":[{list}]}}"#)),
        (format!("{BATCHES}?format=json"), format!("[{list}]")),
        (format!("{BATCHES}?format=jsonl"), messages.join("\n")),
        ("/message/batch".to_owned(), format!(r#"{{"queue_id":"q","messages":[{list}]}}"#)),
    ]
}

async fn run_alone(echo: &Echo, message: &str) -> String {
    echo.run("/v1/queues/q/messages", &message.replacen('{', r#"{"wait_ms":90000,"#, 1)).await
}

struct Case {
    seed: u64,
    body: String,
    variable: String,
}

impl Case {
    fn new(seed: u64) -> Self {
        let random = &mut Rng::with_seed(seed);
        let mut fields = [
            format!(r#""response_format":{}"#, any_json(random, 4)),
            format!(r#""messages":[{{"role":"user","content":{}}}]"#, any_json(random, 2)),
            format!(r#""seed":{seed}"#),
            r#""model":"m""#.to_owned(),
        ];
        random.shuffle(&mut fields);
        let variable = format!(r#""supportive_variable":[{seed},{}]"#, any_json(random, 4));
        Self { seed, body: format!("{{{}}}", fields.join(",")), variable }
    }

    fn message(&self) -> String {
        format!(r#"{{{},"body":{}}}"#, self.variable, self.body)
    }

    fn check(&self, echo: &Echo, path: &str, results: &str) {
        let Self { seed, body, variable } = self;
        let is_sent =
            echo.requests.lock().iter().any(|(headers, sent)| sent == body && headers["openai-beta"] == "a,b");
        assert!(is_sent, "seed {seed}: the provider did not receive {body}");
        assert!(results.contains(variable), "seed {seed}: {path} lacks {variable}");
        assert!(results.contains(&response_to(body)), "seed {seed}: {path} lacks the response to {body}");
    }
}

#[tokio::test]
async fn any_json_passes_through_in_both_directions() {
    let echo = Echo::start().await;
    let cases: Vec<_> = (0..80).map(Case::new).collect();
    for (path, body) in entrances(&cases.iter().map(Case::message).collect::<Vec<_>>()) {
        let id = echo.run(&path, &body).await;
        let native = ["results", "results?format=jsonl", "messages"].map(|end| format!("/v1/batches/{id}/{end}"));
        for path in native.into_iter().chain([format!("/batch/{id}/results")]) {
            let results = echo.send(Method::GET, &path, "").await.text;
            cases.iter().for_each(|case| case.check(&echo, &path, &results));
            assert_eq!(results.matches(r#""result":"ok""#).count(), cases.len(), "{path}");
        }
        echo.requests.lock().clear();
    }

    for case in (80..88).map(Case::new) {
        let id = run_alone(&echo, &case.message()).await;
        for path in [format!("/v1/messages/{id}"), format!("/message/read/{id}")] {
            case.check(&echo, &path, &echo.send(Method::GET, &path, "").await.text);
        }
    }
}

#[tokio::test]
async fn a_five_megabyte_image_fits_every_entrance_and_a_small_token_quota() {
    let echo = Echo::start().await;
    echo.send(Method::PATCH, "/v1/queues/q", r#"{"quota":{"tokens":5000}}"#).await.assert(200, "");
    let image = format!(r#"{{"url":"data:image/png;base64,{}"}}"#, "QUJD".repeat((5 << 20) / 3));
    let body = format!(r#"{{"model":"m","messages":[{{"content":[{{"type":"image_url","image_url":{image}}}]}}]}}"#);
    let message = format!(r#"{{"body":{body}}}"#);

    run_alone(&echo, &message).await;
    assert!(echo.take_last() == body);
    let [document, _, lines, legacy] = entrances(&[message]);
    for (path, upload) in [document, lines, legacy] {
        echo.run(&path, &upload).await;
        assert!(echo.take_last() == body, "{path}");
    }
}

#[tokio::test]
async fn a_numeric_id_keeps_its_digits() {
    let echo = Echo::start().await;
    for (path, body) in entrances(&[r#"{"custom_id":18446744073709551617,"key":7,"prompt":"a"}"#.to_owned()]) {
        let results = format!("/v1/batches/{}/results", echo.run(&path, &body).await);
        echo.send(Method::GET, &results, "").await.assert(200, r#""custom_id":"18446744073709551617""#);
    }
}
