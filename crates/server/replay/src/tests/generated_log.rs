//! A deterministic access log with the irregularities of a real one.
//!
//! It covers one minute of every hour for several days, and within that minute the lines are in no order. A few clients send bursts, some
//! return every hour, and most appear once or twice. Some lines have queries, escapes, no size or a very long referer, and a few are cut off.

use std::fmt::Write;

/// Number of lines.
pub(super) const LINES: usize = 10_000;

/// Number of lines that end in the middle of the user agent.
pub(super) const TRUNCATED_LINES: usize = LINES / TRUNCATED_EVERY;

const TRUNCATED_EVERY: usize = 1_499;
const LINES_PER_HOUR: usize = 120;

/// Pseudo-random numbers that are the same on every run (xorshift64).
pub(super) struct Numbers(pub(super) u64);

impl Numbers {
    pub(super) fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % end
    }
}

/// The log, in the combined format.
pub(super) fn text() -> String {
    let mut numbers = Numbers(0x2545_f491_4f6c_dd1d);
    let mut log = String::new();
    for number in 0..LINES {
        let hour = 7 + number / LINES_PER_HOUR;
        let client = client(hour as u64, &mut numbers);
        let address = format!("10.0.{}.{}", client / 256, client % 256);
        let time = format!("{:02}/Mar/2021:{:02}:30:{:02} +0000", 9 + hour / 24, hour % 24, numbers.below(60));
        let line = format!("{address} - - [{time}] {}", request(numbers.below(1_000)));
        let is_truncated = (number + 1) % TRUNCATED_EVERY == 0;
        writeln!(log, "{}", &line[..line.len() - if is_truncated { 5 } else { 0 }]).expect("a string grows");
    }
    log
}

/// The number of the client that sends a request. In every third hour one client sends between 20 and 80 percent of them.
fn client(hour: u64, numbers: &mut Numbers) -> u64 {
    let burst_percent = if hour.is_multiple_of(3) { 20 + hour % 7 * 10 } else { 0 };
    match numbers.below(100) {
        percent if percent < burst_percent => 10 + hour % 5,
        85.. => numbers.below(4),
        _ => 100 + numbers.below(1_800),
    }
}

/// The rest of a line after its time, for a `kind` below 1000.
fn request(kind: u64) -> String {
    let method = match kind {
        0 => "OPTIONS",
        1 => "POST",
        2..7 => "HEAD",
        _ => "GET",
    };
    let target = match kind {
        ..130 => format!("/search?q=rate+limit&page={}", kind % 9),
        130..150 => format!("/tags/caf%C3%A9%20{kind}"),
        150..400 => "/favicon.ico".to_owned(),
        _ => format!("/articles/{}/index.html", kind % 83),
    };
    let outcome = if kind.is_multiple_of(15) { "304 -".to_owned() } else { format!("200 {}", kind * 37) };
    let referer = match kind {
        500 => r"http://\xe4\xf6.example/".to_owned(),
        501 => format!("http://example.com/?q={}", "x".repeat(1_200)),
        _ => "-".to_owned(),
    };
    format!(r#""{method} {target} HTTP/1.1" {outcome} "{referer}" "Mozilla/5.0 (X11; Linux x86_64)""#)
}
