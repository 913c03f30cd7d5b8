//! Renders a replay report as text.

use std::time::Duration;

use std::collections::BTreeMap;

use tollgate_api::ReviewFinding;
use tollgate_table::{Column, Style};
use tollgate_text::duration;

use super::difference::{Difference, KeyDifference, LimitDifference};
use super::log_time;
use super::plot;
use super::report::{KeyReport, LimitReport, LogReport, Report, TrialReport};
use super::screen::Screen;

/// Maximum width of a key's labels in a table. A user agent alone can exceed a line.
const MAX_LABELS_CHARS: usize = 48;

/// Renders the report. Each line ends with a newline.
pub(super) fn render(report: &Report, screen: Screen) -> String {
    let outcome = match (&report.against, &report.difference) {
        (Some(against), Some(difference)) => compared(&report.configuration, against, difference, screen),
        _ => single(&report.configuration, screen),
    };
    format!("{}\n{outcome}", log(&report.log))
}

fn log(log: &LogReport) -> String {
    let (first, last) = (log.first.0, log.last.0);
    let span = duration(Duration::from_nanos(last.since(first).unsigned_abs()));
    let (first, last) = (log_time::readable(first), log_time::readable(last));
    let mut text = format!("{}: {} requests in {span}, {first} to {last} UTC\n", log.file, log.requests);
    if let Some(damage) = &log.damage {
        text += &format!("damaged after line {}: {damage}; earlier lines are counted\n", log.lines);
    }

    if log.skipped > 0 {
        text += &format!("invalid lines skipped: {} of {}\n", log.skipped, log.lines);
        text.extend(log.skipped_lines.iter().map(|line| format!("  line {}: {}\n", line.line, line.problem)));
        text += if log.skipped > log.skipped_lines.len() as u64 { "  …\n" } else { "" };
    }

    // Servers log a request when it finishes, so timestamps can be out of order.
    if log.out_of_order > 0 {
        let late = duration(Duration::from_millis(log.most_late_ms.unsigned_abs()));
        text += &format!("requests out of order by up to {late}: {}\n", log.out_of_order);
        text += "  these count at the latest timestamp seen; sorting the log by time may reduce denials\n";
    }

    text
}

fn single(trial: &TrialReport, screen: Screen) -> String {
    let mut text = format!("{}: {}\n\n", trial.file, totals(trial));
    text += &limits(&trial.limits, screen);
    text += &near_misses(trial, "");
    if !trial.most_denied.is_empty() {
        text += &format!("\nmost denied\n{}", keys(&trial.most_denied, screen));
    }
    format!("{text}\n{}", plot::draw(&trial.series, screen))
}

/// A line for each limit that matched no request although similar ones occur.
fn near_misses(trial: &TrialReport, side: &str) -> String {
    let line = |limit: &LimitReport| {
        let ReviewFinding { field, problem } = limit.near_miss.as_ref()?;
        Some(format!("{} matches no request{side}: {field}: {problem}\n", limit.name))
    };
    trial.limits.iter().filter_map(line).collect()
}

fn totals(trial: &TrialReport) -> String {
    let requests = trial.allowed + trial.denied + trial.refused;
    let share = |part| percent(part, requests);
    let (allowed, denied) = (share(trial.allowed), share(trial.denied));
    let refused = if trial.refused > 0 {
        format!(", {} rejected ({}): max_buckets reached", trial.refused, share(trial.refused))
    } else {
        String::new()
    };
    format!("{} allowed ({allowed}), {} denied ({denied}){refused}", trial.allowed, trial.denied)
}

fn percent(part: u64, whole: u64) -> String {
    format!("{:.1} %", 100.0 * part as f64 / whole.max(1) as f64)
}

fn limits(limits: &[LimitReport], screen: Screen) -> String {
    use Column::{Name, Number};
    if limits.is_empty() {
        return "no limits\n".to_owned();
    }

    let row = |limit: &LimitReport| {
        [
            limit.name.clone(),
            limit.matched.to_string(),
            limit.allowed.to_string(),
            limit.denied.to_string(),
            limit.shadow_denied.to_string(),
            distinct_keys(limit),
        ]
    };

    let columns = [
        Name("LIMIT"),
        Number("MATCHED"),
        Number("ALLOWED"),
        Number("DENIED"),
        Number("SHADOW DENIED"),
        Number("KEYS"),
    ];
    tollgate_table::render(columns, limits.iter().map(row), Style::of_output(screen.is_terminal))
}

fn distinct_keys(limit: &LimitReport) -> String {
    if limit.distinct_keys_exact { limit.distinct_keys.to_string() } else { format!("over {}", limit.distinct_keys) }
}

fn keys(keys: &[KeyReport], screen: Screen) -> String {
    use Column::{Name, Number};
    let row = |key: &KeyReport| {
        let worst = &key.worst_minute;
        [
            if key.shadow { format!("{} (shadow)", key.limit) } else { key.limit.clone() },
            labels(&key.labels),
            key.requests.to_string(),
            key.denied.to_string(),
            format!("{} at {}", worst.denied, log_time::readable_minute(worst.start.0)),
        ]
    };

    let columns = [Name("LIMIT"), Name("KEY"), Number("REQUESTS"), Number("DENIED"), Number("WORST MINUTE")];
    tollgate_table::render(columns, keys.iter().map(row), Style::of_output(screen.is_terminal))
}

/// `user=42 ip=192.0.2.7`; `-` for a limit with one bucket.
fn labels(labels: &BTreeMap<String, String>) -> String {
    if labels.is_empty() {
        return "-".to_owned();
    }
    let text = labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ");
    match text.char_indices().nth(MAX_LABELS_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

fn compared(first: &TrialReport, second: &TrialReport, difference: &Difference, screen: Screen) -> String {
    let mut text = format!("A  {}: {}\nB  {}: {}\n", first.file, totals(first), second.file, totals(second));
    let (second_only, first_only) = (difference.newly_allowed, difference.newly_denied);
    text += &format!("allowed under A only: {first_only}, under B only: {second_only}\n\n");
    text += &limit_differences(&difference.limits, screen);
    text += &(near_misses(first, " under A") + &near_misses(second, " under B"));
    if !difference.keys.is_empty() {
        text += &format!("\nmost changed\n{}", key_differences(&difference.keys, screen));
    }
    format!("{text}\nA\n{}\nB\n{}", plot::draw(&first.series, screen), plot::draw(&second.series, screen))
}

fn limit_differences(limits: &[LimitDifference], screen: Screen) -> String {
    use Column::{Name, Number};
    if limits.is_empty() {
        return "no limits\n".to_owned();
    }

    let figure = |limit: &Option<LimitReport>, of: fn(&LimitReport) -> u64| match limit {
        Some(limit) => of(limit).to_string(),
        None => "-".to_owned(),
    };

    let row = |limit: &LimitDifference| {
        let (first, second) = (&limit.configuration, &limit.against);
        [
            limit.name.clone(),
            figure(first, |limit| limit.matched),
            figure(second, |limit| limit.matched),
            figure(first, |limit| limit.denied),
            figure(second, |limit| limit.denied),
            format!("{:+}", limit.denied_change),
            figure(first, |limit| limit.shadow_denied),
            figure(second, |limit| limit.shadow_denied),
        ]
    };

    let columns = [
        Name("LIMIT"),
        Number("MATCHED A"),
        Number("MATCHED B"),
        Number("DENIED A"),
        Number("DENIED B"),
        Number("CHANGE"),
        Number("SHADOW A"),
        Number("SHADOW B"),
    ];
    tollgate_table::render(columns, limits.iter().map(row), Style::of_output(screen.is_terminal))
}

fn key_differences(keys: &[KeyDifference], screen: Screen) -> String {
    use Column::{Name, Number};
    let row = |key: &KeyDifference| {
        [
            key.limit.clone(),
            labels(&key.labels),
            key.requests.to_string(),
            key.denied.to_string(),
            key.denied_against.to_string(),
            format!("{:+}", key.denied_change),
        ]
    };

    let columns =
        [Name("LIMIT"), Name("KEY"), Number("REQUESTS"), Number("DENIED A"), Number("DENIED B"), Number("CHANGE")];
    tollgate_table::render(columns, keys.iter().map(row), Style::of_output(screen.is_terminal))
}
