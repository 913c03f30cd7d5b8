//! Encodes a workload's request in the protocol of each contender.

use serde_json::{Value, json};
use tollgate_api::{AcquireRequest, frames};

use super::responses::{Format, RedisReply};
use super::template::{ORG, SAME_USER, Template, USER};
use super::workload::{Call, ENDPOINT, Limit, Workload};

const ACQUIRE: &str = "/v1/acquire";
const ACQUIRE_MANY: &str = "/v1/acquire_many";

/// The model of a [`completion`], and the length of its output.
pub(super) const MODEL: &str = "example";
pub(super) const COMPLETION_TOKENS: u64 = 200;

/// The script of [`counter_script`], and its SHA-1 digest.
pub(super) const COUNTER_SCRIPT: &str = include_str!("counter.lua");
pub(super) const COUNTER_DIGEST: &str = "59a23c0ade61ba0d84583bfd9a47fe8a7f682fe1";

/// A request, and the format of its response.
#[derive(Clone)]
pub(crate) struct Request {
    pub(super) template: Template,
    pub(super) response: Format,
}

pub(crate) fn tollgate(workload: &Workload) -> Request {
    let limits = workload.limits.len();
    let mut request = AcquireRequest::new(ENDPOINT);
    for label in workload.limits.iter().filter_map(|limit| limit.by) {
        request.labels.set(label, &value_template(label));
    }
    if let Some(tier) = workload.tier {
        request.labels.set("tier", tier);
    }

    let mut body = json!({"endpoint": ENDPOINT, "labels": request.labels});
    match workload.call {
        Call::Acquire | Call::Python => post_json(ACQUIRE, &body, Format::Json { limits }),
        Call::Inline => {
            body["limit"] = workload.limits[0].parameters();
            post_json(ACQUIRE, &body, Format::Json { limits })
        }
        Call::Many => {
            post_json(ACQUIRE_MANY, &json!({"requests": vec![body; workload.batch()]}), Format::Json { limits })
        }
        Call::Frames => {
            let mut frame = vec![frames::VERSION];
            (0..workload.batch()).for_each(|_| frames::write_request(&mut frame, &request));
            post("/v1/pipeline", frames::MEDIA_TYPE, &frame, Format::Frame { limits })
        }
        Call::Increx => increx(workload),
        Call::Throttle => throttle(workload),
        Call::Incr => incr(workload),
        Call::Hash => hash(workload),
        Call::Script => counter_script(workload),
        Call::Completion { .. } => completion("/openai/v1/chat/completions", workload),
    }
}

/// The subrequest of a proxy, with the user in `X-User`.
pub(crate) fn forward_auth() -> Request {
    let head = format!(
        "GET /v1/forward_auth HTTP/1.1\r\nhost: localhost\r\nx-forwarded-method: GET\r\nx-forwarded-host: example.com\r\n\
         x-forwarded-uri: /{ENDPOINT}\r\nx-forwarded-for: 192.0.2.1\r\nx-user: user{USER}\r\n\r\n"
    );
    Request { template: Template::new(head.into_bytes()), response: Format::ForwardAuth }
}

/// A chat completion. The number in the prompt prevents caching and coalescing.
///
/// That number never repeats, but the users of a budget return, so they take the digits of an organization.
pub(super) fn completion(path: &str, workload: &Workload) -> Request {
    const LINE: &str = "\nA limit admits a request if its bucket has enough units, and denies it otherwise.";
    let lines = if let Call::Completion { context_bytes } = workload.call { context_bytes / LINE.len() } else { 0 };
    let prompt = format!("/tokens {COMPLETION_TOKENS}\nQuestion {USER}{}", LINE.repeat(lines));
    let message = json!({"role": "user", "content": prompt});
    let mut body = json!({"model": MODEL, "max_tokens": COMPLETION_TOKENS, "messages": [message]});
    if workload.budget().is_some() {
        body["user"] = json!(format!("user{ORG}"));
    }
    post_json(path, &body, Format::Completion)
}

pub(super) fn throttlecrab(workload: &Workload) -> Request {
    let limit = only_limit(workload);
    let body = json!({
        "key": key(limit), "max_burst": limit.capacity(), "count_per_period": limit.rate, "period": limit.period_seconds,
    });
    post_json("/throttle", &body, Format::Throttlecrab)
}

pub(crate) fn increx(workload: &Workload) -> Request {
    let limit = only_limit(workload);
    let command = format!("INCREX {} UBOUND {} EX {} ENX", key(limit), limit.rate, limit.period_seconds);
    pipeline(&command, workload.batch(), RedisReply::Granted)
}

pub(crate) fn incr(workload: &Workload) -> Request {
    let limit = only_limit(workload);
    let (key, seconds) = (key(limit), limit.period_seconds);
    let commands = format!("INCR {key}\nEXPIRE {} {seconds} NX", key.replace(USER, SAME_USER));
    pipeline(&commands, workload.batch(), RedisReply::Incremented { bound: limit.rate })
}

pub(crate) fn hash(workload: &Workload) -> Request {
    let limit = only_limit(workload);
    let (key, fields) = (key(limit), "start 1800000000 end 1800000060 last_refill 1800000000123");
    let commands = format!("HINCRBY {key} count 1\nHSET {} {fields}", key.replace(USER, SAME_USER));
    pipeline(&commands, workload.batch(), RedisReply::Incremented { bound: limit.rate })
}

/// Calls [`COUNTER_SCRIPT`], which the server must have loaded.
pub(super) fn counter_script(workload: &Workload) -> Request {
    let limit = only_limit(workload);
    let command = format!("EVALSHA {COUNTER_DIGEST} 1 {} {}", key(limit), limit.period_seconds * 1_000);
    pipeline(&command, workload.batch(), RedisReply::Counted { bound: limit.rate })
}

/// The command of redis-cell, whose burst excludes the first request.
pub(crate) fn throttle(workload: &Workload) -> Request {
    let limit = only_limit(workload);
    let command =
        format!("CL.THROTTLE {} {} {} {}", key(limit), limit.capacity() - 1, limit.rate, limit.period_seconds);
    pipeline(&command, workload.batch(), RedisReply::Cell)
}

/// Calls `gcra.lua`, which Redis has loaded as `digest`.
pub(super) fn gcra(workload: &Workload, digest: &str) -> Request {
    let parameters = workload.limits.iter().map(gcra_parameters);
    let arguments: Vec<String> = workload.limits.iter().map(key).chain(parameters).collect();
    let command = format!("EVALSHA {digest} {} {}", workload.limits.len(), arguments.join(" "));
    pipeline(&command, workload.batch(), RedisReply::Granted)
}

/// Calls `windows.lua`, which Redis has loaded as `digest`.
pub(super) fn windows(workload: &Workload, digest: &str) -> Request {
    let windows: Vec<_> =
        workload.limits.iter().map(|limit| format!("{} {}", limit.rate, limit.period_seconds)).collect();
    let command = format!("EVALSHA {digest} 1 {} {}", key(&workload.limits[0]), windows.join(" "));
    pipeline(&command, workload.batch(), RedisReply::Granted)
}

/// Calls `window_and_gcra.lua`, which Redis has loaded as `digest`.
pub(super) fn window_and_gcra(workload: &Workload, digest: &str) -> Request {
    let [window, bucket] = workload.limits else { unreachable!("the script enforces two limits") };
    // Both limits may be keyed by the user.
    let keys = format!("{} bucket:{}", key(window), key(bucket).replace(USER, SAME_USER));
    let command =
        format!("EVALSHA {digest} 2 {keys} {} {} {}", window.rate, window.period_seconds, gcra_parameters(bucket));
    pipeline(&command, workload.batch(), RedisReply::Granted)
}

/// The emission interval and the burst tolerance, in microseconds.
fn gcra_parameters(limit: &Limit) -> String {
    // Rounding up caps a key at a million decisions a second, more than Redis runs scripts.
    let interval_micros = (limit.period_seconds * 1_000_000).div_ceil(limit.rate);
    format!("{interval_micros} {}", interval_micros * limit.capacity())
}

/// Makes a command wait until the primary and one replica have synced it. Both commands share one write.
pub(super) fn with_waitaof(Request { mut template, response }: Request) -> Request {
    let Format::Redis(reply) = response else { unreachable!("only Redis has WAITAOF") };
    assert_eq!(template.decisions(), 1, "each command needs its own WAITAOF");
    template.append(encode("WAITAOF 1 1 0").as_bytes());
    Request { template, response: Format::ReplicatedRedis(reply) }
}

fn only_limit(workload: &Workload) -> &Limit {
    assert_eq!(workload.limits.len(), 1, "this peer enforces one limit for each request");
    &workload.limits[0]
}

fn key(limit: &Limit) -> String {
    limit.by.map_or_else(|| limit.name.to_owned(), value_template)
}

fn value_template(label: &str) -> String {
    format!("{label}{}", if label == "org" { ORG } else { USER })
}

fn post_json(path: &str, body: &Value, response: Format) -> Request {
    post(path, "application/json", body.to_string().as_bytes(), response)
}

fn post(path: &str, media_type: &str, body: &[u8], response: Format) -> Request {
    let length = body.len();
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: {media_type}\r\ncontent-length: {length}\r\n\r\n"
    );
    Request { template: Template::new([head.as_bytes(), body].concat()), response }
}

/// `count` copies of the commands in RESP. Each line is a command.
fn pipeline(commands: &str, count: usize, reply: RedisReply) -> Request {
    let commands: String = commands.lines().map(encode).collect();
    Request { template: Template::new(commands.repeat(count).into_bytes()), response: Format::Redis(reply) }
}

fn encode(command: &str) -> String {
    let words: Vec<String> = command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    format!("*{}\r\n{}", words.len(), words.concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::rows::{BESIDE_GLOBAL, BUCKET, LLM, LLM_WITH_BUDGET, MONTHLY, ONE, ROWS, THREE, TWO_WINDOWS};

    fn words(mut request: Request) -> String {
        let text = String::from_utf8_lossy(request.template.fill(|| 1_234));
        text.lines().filter(|line| !line.starts_with(['*', '$'])).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn peers_get_the_same_keys_and_limits() {
        assert!(words(tollgate(&THREE)).ends_with(r#"{"org":"org34","user":"user00001234"}}"#));
        assert_eq!(words(increx(&ONE)), "INCREX user00001234 UBOUND 60000 EX 60 ENX");
        assert_eq!(
            words(gcra(&THREE, "x")),
            "EVALSHA x 3 global org34 user00001234 1 10000000 10 1000000 1000 1000000"
        );
        assert_eq!(words(incr(&ONE)), "INCR user00001234 EXPIRE user00001234 60 NX");
        assert_eq!(words(counter_script(&ONE)), format!("EVALSHA {COUNTER_DIGEST} 1 user00001234 60000"));
        assert_eq!(words(throttle(&BUCKET)), "CL.THROTTLE user00001234 14 30 60");
        assert_eq!(words(gcra(&BUCKET, "x")), "EVALSHA x 1 user00001234 2000000 30000000");
        assert_eq!(
            words(window_and_gcra(&BESIDE_GLOBAL, "x")),
            "EVALSHA x 2 user00001234 bucket:total 100 900 100 1000000"
        );
        assert_eq!(
            words(window_and_gcra(&MONTHLY, "x")),
            "EVALSHA x 2 user00001234 bucket:user00001234 1000 2592000 200000 1000000"
        );
        let replicated = with_waitaof(windows(&TWO_WINDOWS, "x"));
        assert_eq!(words(replicated), "EVALSHA x 1 user00001234 200 86400 50 3600 WAITAOF 1 1 0");
    }

    #[test]
    fn only_a_completion_with_a_budget_names_a_user() {
        assert!(words(tollgate(&LLM_WITH_BUDGET)).contains(r#""user":"user34""#));
        assert!(!words(tollgate(&LLM)).contains(r#""user":"#));
    }

    #[test]
    fn every_request_holds_one_batch() {
        for row in ROWS.iter() {
            assert_eq!(tollgate(&row.workload).template.decisions(), row.workload.batch(), "{}", row.name);
        }
        assert_eq!(increx(&Workload { call: Call::Many, ..ONE }).template.decisions(), 100);
    }
}
