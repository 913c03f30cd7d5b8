//! The keys that people guess for a limit or remember from other limiters, and the fields that do their jobs.

use tollgate_text::words_of;

use super::table::{Table, is_among, look_up};

/// Names of the size of a burst.
const BURST: &str = "burst bursts burst_size burst_capacity burst_max max_burst capacity bucket_size bucket_capacity \
                     max_tokens size";

/// The fields of a limit.
const FIELDS: &str = "name prefix match except replaces unit by scope algorithm requests_per_minute rate per \
                      burst_limit calendar ttl max_debt max_loss consistency on_unavailable shadow adaptive \
                      shared_strict slices rate_by anchor lockout record warn_at";

/// Words for the number in a rate.
const COUNTS: &str = "limit max quota rate requests tokens";

/// The names of each period, and its value for `per`.
const PERIODS: Table = &[
    ("s sec secs second seconds rps qps tps", "1s"),
    ("m min mins minute minutes rpm qpm", "1m"),
    ("h hr hour hours hourly rph", "1h"),
    ("d day days daily rpd", "1d"),
    ("w week weeks weekly", "1w"),
    ("mo month months monthly", "30d"),
    ("y year years yearly", "365d"),
];

/// Advice for the keys of a limit. Keys such as `requests_per_hour` follow a rule instead: see [`for_ratio`].
pub(super) const KEYS: Table = &[
    (
        "limit limits max maximum max_requests max_hits max_calls max_rate request_limit requests count amount quota \
         points hits calls average threshold rate_limit requests_per_unit requests_per_window requests_per_period \
         tokens_per_fill tokens_per_interval refill refill_rate fill_rate replenish_rate limit_req limit_req_zone",
        "use `rate` with `per`, such as `rate: 100, per: 1m`",
    ),
    (
        "window window_ms window_size window_seconds window_sec window_length time_window period period_ms \
         period_seconds interval interval_ms interval_seconds fill_interval refill_interval duration every time \
         timeframe time_unit seconds minutes hours days per_ms",
        "use `per` with a unit, such as `rate: 100, per: 15m`",
    ),
    (BURST, "use `burst_limit`, such as `rate: 10, per: 1s, burst_limit: 20`"),
    (
        "key keys key_by keyed_by key_func key_generator key_extractor limit_by group_by count_by partition_by \
         identifier identifier_type compound_identifier header_name var variable",
        "use `by` with the labels that select a bucket, such as `by: [user]` or `by: [ip]`",
    ),
    ("ipv6_subnet ipv6_prefix", "use `by` with the length of the network, such as `by: [ip/56]`"),
    (
        "endpoint endpoints route routes url urls uri location resource pattern",
        "use `match`, such as `match: {endpoint: /search}`; behind a proxy, `match: {path: /search}`",
    ),
    (
        "path paths path_prefix",
        "use `match`, such as `match: {path: /login}` behind a proxy, or `match: {endpoint: /login}` in an application",
    ),
    ("method methods", "use `match`, such as `match: {method: POST}`"),
    ("host hosts domain", "use `match`, such as `match: {host: example.com}`"),
    ("tier plan", "use `match`, such as `match: {tier: pro}`"),
    (
        "ip ips cidr cidrs network networks subnet remote_address remote_addr binary_remote_addr client_ip source_ip",
        "use `by: [ip]` for a bucket for each address, or `match: {ip: 203.0.113.0/24}` to select addresses",
    ),
    (
        "user users user_id consumer client customer tenant credential api_key",
        "use `by: [user]` for a bucket for each user, or `match: {user: ann}` to select one",
    ),
    (
        "matches matcher matchers when if where only include includes filter selector condition conditions label \
         labels applies_to apply_to value service",
        "use `match` with the labels that a request must have, such as `match: {endpoint: search, tier: free}`",
    ),
    (
        "descriptor descriptors entries actions",
        "use `match` for an entry with a value and `by` for one without, such as `match: {tier: free}, by: [user]`",
    ),
    (
        "exclude excludes excluded exclusions exclude_paths exception exceptions expect exempt exempt_when exemptions \
         whitelist allowlist allow allowed skip skip_if skip_paths ignore bypass unless not not_match unlimited",
        "use `except`, such as `except: {ip: 10.0.0.0/8}`",
    ),
    (
        "blacklist denylist blocklist deny block ban",
        "ban requests with a limit of their own, such as `{name: banned, match: {ip: 203.0.113.0/24}, rate: 0}`",
    ),
    (
        "override overrides supersedes instead_of priority precedence order",
        "all matching limits apply, unless the more specific one names others in `replaces`, such as \
         `{name: ann, match: {user: ann}, rate: 1000, per: 1h, replaces: [everyone]}`",
    ),
    (
        "dry_run limit_req_dry_run shadow_mode log_only report_only monitor observe simulate preview enforce enforced \
         filter_enforced",
        "use `shadow: true` for a limit that counts but never denies",
    ),
    (
        "enabled enable disabled disable active filter_enabled",
        "a limit is always on: remove it, or use `shadow: true` so that it never denies",
    ),
    (
        "type kind strategy algo window_type sliding sliding_window fixed fixed_window leaky_bucket",
        "use `algorithm`, such as `algorithm: sliding_window`",
    ),
    ("token_bucket", "write the bucket in the limit itself, such as `rate: 10, per: 1s, burst_limit: 20`"),
    (
        "concurrency concurrent max_concurrent max_concurrency max_concurrent_requests max_in_flight in_flight \
         parallel max_parallel connections max_connections limit_conn limit_conn_zone",
        "use `algorithm: concurrency` with `burst_limit`, such as `algorithm: concurrency, burst_limit: 4`",
    ),
    ("id zone stat_prefix title", "use `name`, such as `name: login`"),
    ("namespace key_prefix", "use `prefix`, such as `prefix: shop`, to select the requests of one application"),
    ("nodelay", "remove it: a request within `burst_limit` passes immediately"),
    (
        "delay delay_after delay_ms wait wait_ms max_wait queue queue_size throttling",
        "a request waits if it sets `wait_ms`; to pace such requests evenly, use `algorithm: leaky_bucket`",
    ),
    (
        "fault_tolerant fail_open fail_closed failure_mode failure_mode_deny pass_on_store_error skip_on_error",
        "use `on_unavailable`, such as `on_unavailable: allow` or `on_unavailable: deny`",
    ),
    (
        "policy store storage backend redis redis_host redis_port shared distributed sync_rate dictionary_name",
        "remove it: the cluster stores all buckets, and every node enforces the same limit",
    ),
    (
        "status status_code limit_req_status error_code error_message message handler response",
        "remove it: a denial is a 429, and only your proxy or application can change the response",
    ),
    (
        "headers standard_headers legacy_headers hide_client_headers enable_x_ratelimit_headers \
         response_headers_to_add",
        "a limit does not configure response headers; to select requests by a header, send it as a label and use \
         `match` or `by`",
    ),
    (
        "skip_failed_requests skip_successful_requests request_was_successful",
        "a request is charged before its outcome is known; to refund it, reserve it and settle with `actual: 0`",
    ),
    ("cost weight", "each request states its own `cost`; to count something other than requests, use `unit: tokens`"),
    ("tokens tpm", "use `unit` with `rate` and `per`, such as `unit: tokens, rate: 10000, per: 1m`"),
    (
        "timezone tz reset reset_at",
        "use `calendar`, such as `algorithm: fixed_window, per: 1d, calendar: Europe/Berlin`",
    ),
    (
        "block_duration ban_time ban_duration cooldown penalty",
        "use `lockout` to block a key after a denial, such as `lockout: [15m, 1h]`",
    ),
    ("plans quotas tiers", "use `rate_by`, such as `rate_by: {label: plan, values: {pro: 100000}}`"),
    (
        "billing_day reset_day start_day",
        "use `anchor` with the label that holds the day, such as `anchor: billing_day`",
    ),
    ("config typed_config options settings", "write its keys in the limit itself, such as `rate: 100, per: 1m`"),
    ("description comment note", "a limit has no description; in YAML, write a comment after `#`"),
];

/// Returns advice for a key such as `requests_per_second`, `tokens_per_day`, `per_user`, `hour` or `rps`.
pub(super) fn for_ratio(written: &str) -> Option<String> {
    let words = words_of(written);
    let per = words.iter().position(|word| word == "per");
    let divisor = per.map_or(&words[..], |per| &words[per + 1..]);
    let unit = if words.iter().any(|word| word == "tokens") { "unit: tokens, " } else { "" };

    // Without `per`, a period must stand alone or beside a count: `hourly_limit` is a rate, but `ttl_seconds` is not.
    let is_rate = |word: &String| is_among(COUNTS, word) || (word.len() > 1 && look_up(PERIODS, word).is_some());
    if per.is_none() && !words.iter().all(is_rate) {
        return None;
    }
    if let Some(period) = divisor.iter().find_map(|word| look_up(PERIODS, word)) {
        // In `requests_per_5_minutes`, the period is a multiple.
        let count = divisor.first().and_then(|word| word.parse::<u16>().ok());
        let multiple = count.zip(period.strip_prefix('1')).map(|(count, unit)| format!("{count}{unit}"));
        return Some(format!("use `rate` with `per`, such as `{unit}rate: 10, per: {}`", multiple.unwrap_or(period)));
    }
    per?;
    let label = if divisor.iter().any(|word| is_among("ip address", word)) { "ip" } else { "user" };
    let example = format!("{unit}rate: 10, per: 1s, by: [{label}]");
    Some(format!("use `rate` with `per` for the period and `by` for the bucket, such as `{example}`"))
}

/// Returns advice for a key of a tier. `typo` is the advice for a misspelled key.
pub(super) fn in_a_tier(written: &str, typo: Option<String>) -> Option<String> {
    if is_among(BURST, written) {
        return Some("use `burst_limit`, such as `{requests_per_minute: 500, burst_limit: 100}`".to_owned());
    }
    typo.or_else(|| {
        let period = look_up(PERIODS, words_of(written).last()?).unwrap_or_else(|| "1s".to_owned());
        belongs_to_a_limit(written).then(|| {
            format!(
                "a tier counts each user's `requests_per_minute`; for anything else, use `rate` with `per` in \
                 `limits`, such as `[{{name: pro, match: {{tier: pro}}, by: [user], rate: 10, per: {period}}}]`"
            )
        })
    })
}

/// Returns advice for a key of a limit that is at the top level of the configuration.
pub(super) fn outside_a_limit(written: &str) -> Option<String> {
    let example = "an entry of `limits`, such as `limits: [{name: api, by: [user], rate: 100, per: 1m}]`";
    if is_among(FIELDS, written) {
        return Some(format!("it belongs in {example}"));
    }
    let advice = look_up(KEYS, written).or_else(|| for_ratio(written))?;
    Some(format!("{advice}; a limit is {example}"))
}

fn belongs_to_a_limit(written: &str) -> bool {
    is_among(FIELDS, written) || look_up(KEYS, written).is_some() || for_ratio(written).is_some()
}
