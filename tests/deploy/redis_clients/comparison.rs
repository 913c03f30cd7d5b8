//! Sends random command sequences to Redis 8.8 and to a node, and compares the replies line by line.

use std::cell::Cell;
use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use tokio::time::Instant;
use tollgate_test_support::node::Home;
use tollgate_test_support::resp::RespClient;

use super::CONFIG;
use crate::redis_server::RedisServer;

/// These integers in a reply are times: seconds below `MIN_MILLISECONDS` and in `SECONDS_UNTIL_2100`, or milliseconds.
const TIMES: Range<u64> = 1_001..1 << 50;
const MIN_MILLISECONDS: u64 = 1_000_000;
const SECONDS_UNTIL_2100: Range<u64> = 1_000_000_000..4_000_000_000;

/// No `BYINT 0`, with which Redis starts a window and Tollgate does not.
const INCREMENTS: [&str; 7] = ["", "", "", "BYINT 2", "byint 7", "BYINT 31", "BYINT 9223372036854775807"];

fn pick<'a>(random: &mut Rng, choices: &[&'a str]) -> &'a str {
    choices[random.usize(..choices.len())]
}

/// Picks one of the choices between vertical bars.
fn one_of(random: &mut Rng, choices: &'static str) -> &'static str {
    pick(random, &choices.split('|').collect::<Vec<_>>())
}

/// One of three keys, which change every few rounds.
fn random_key(random: &mut Rng, round: usize) -> String {
    format!("key{}", round / 4 + random.usize(..3))
}

/// An `INCREX` with shuffled options, which is sometimes invalid. No window ends during the test.
fn random_increx(random: &mut Rng, round: usize, increments: &[&str]) -> String {
    let mut options = [
        pick(random, increments),
        pick(random, &["UBOUND 30", "UBOUND 30", "UBOUND 30", "ubound 5", "UBOUND 1000", "UBOUND 0", "UBOUND -1"]),
        pick(random, &["EX 9000", "EX 9000", "EX 9000", "PX 8000000"]),
        pick(random, &["ENX", "enx", "ENX", ""]),
    ];
    let errors = [(0, "BYINT 01"), (1, "UBOUND 1.5"), (2, "EX 0"), (2, "EX x"), (3, "ENX ENX"), (3, "EX 1"), (3, "NX")];
    if let Some((index, invalid)) = errors.get(random.usize(..50)) {
        options[*index] = invalid;
    }
    random.shuffle(&mut options);
    let options: Vec<_> = options.into_iter().filter(|option| !option.is_empty()).collect();
    format!("INCREX {} {}", random_key(random, round), options.join(" "))
}

/// Any command around a counter. A transaction can span pipelines.
fn random_command(random: &mut Rng, round: usize) -> String {
    let keys = |random: &mut Rng| {
        let keys: Vec<_> = (0..random.usize(1..4)).map(|_| random_key(random, round)).collect();
        keys.join(" ")
    };
    match random.usize(..100) {
        0..40 => random_increx(random, round, &INCREMENTS),
        40..70 => format!("{} {}", pick(random, &["GET", "get", "TTL", "PTTL"]), random_key(random, round)),
        70..78 => format!("EXISTS {}", keys(random)),
        78..85 => format!("{} {}", pick(random, &["DEL", "UNLINK"]), keys(random)),
        85..90 => format!("SELECT {}", pick(random, &["0", "0", "0", "1", "1", "15", "16", "-1", "01", "4294967296"])),
        90..99 => pick(random, &["MULTI", "MULTI", "MULTI", "EXEC", "EXEC", "EXEC", "EXEC", "DISCARD"]).to_owned(),
        _ => pick(random, &["GET", "GET a b", "TTL", "PTTL a b", "EXISTS", "DEL", "UNLINK", "SELECT"]).to_owned(),
    }
}

/// A time for an option of `SET`, which is sometimes past or invalid. No counter expires during the test. The latest
/// 800 times are at least 100 s apart, so `GT` and `LT` do not depend on timing.
fn random_time(random: &mut Rng, option: &str, serial: &Cell<u64>) -> String {
    let seconds = 100 * (serial.replace(serial.get() + 1) * 337 % 800);
    match (option, random.usize(..8)) {
        ("EX" | "PX", 0) => pick(random, &["0", "-1", "x", "9223372036854775807", "-9223372036854775807"]).to_owned(),
        (_, 0) => pick(random, &["1", "0", "-1", "x"]).to_owned(),
        ("EX", _) => (10_000 + seconds).to_string(),
        ("PX", _) => ((10_000 + seconds) * 1_000).to_string(),
        ("EXAT", _) => (4_000_000_000 + seconds).to_string(),
        _ => ((4_000_000_000 + seconds) * 1_000).to_string(),
    }
}

/// Up to `most` words, each after a space.
fn random_words(random: &mut Rng, most: usize, word: impl Fn(&mut Rng) -> String) -> String {
    (0..random.usize(..=most)).map(|_| format!(" {}", word(random))).collect()
}

/// A command on plain counters, which is sometimes invalid.
fn random_counter_command(random: &mut Rng, round: usize, serial: &Cell<u64>) -> String {
    let key = |random: &mut Rng| format!("{}{}", one_of(random, "|{tag}"), random_key(random, round));
    let time = |random: &mut Rng, option| random_time(random, option, serial);
    let set_option = |random: &mut Rng| match one_of(random, "NX|nx|XX|GET|KEEPTTL|EX|PX|EXAT|PXAT") {
        option @ ("EX" | "PX" | "EXAT" | "PXAT") => format!("{option} {}", time(random, option)),
        option => option.to_owned(),
    };

    let first = key(random);
    let amount = one_of(random, "1|2|-3|0|7|9223372036854775807|-9223372036854775808|01|1.5|x");
    let value = one_of(random, "0|5|-1|9|0.50|007|1e+20|9223372036854775806|9223372036854775808");
    match random.usize(..100) {
        0..10 => format!("{} {first}", one_of(random, "INCR|incr|DECR")),
        10..20 => format!("{} {first} {amount}", one_of(random, "INCRBY|DECRBY")),
        20..34 => format!("SET {first} {value}{}", random_words(random, 3, set_option)),
        34..36 => format!("SETNX {first} {value}"),
        36..38 => format!("SETEX {first} {} {value}", time(random, "EX")),
        38..40 => format!("PSETEX {first} {} {value}", time(random, "PX")),
        40..54 => {
            let forms = [("EXPIRE", "EX"), ("PEXPIRE", "PX"), ("EXPIREAT", "EXAT"), ("PEXPIREAT", "PXAT")];
            let (name, option) = forms[random.usize(..forms.len())];
            let conditions = random_words(random, 2, |random| one_of(random, "NX|XX|xx|GT|GT|LT|LT|EX").to_owned());
            format!("{name} {first} {}{conditions}", time(random, option))
        }
        54..72 => format!("{} {first}", one_of(random, "GET|GET|TTL|TTL|PTTL|PTTL|PERSIST")),
        72..82 => format!("{} {first}{}", one_of(random, "MGET|MGET|EXISTS|DEL|UNLINK"), random_words(random, 3, key)),
        82..86 => format!("RENAME {{tag}}{} {{tag}}{}", random_key(random, round), random_key(random, round)),
        86..88 => format!("EVAL return{{redis.call('get',KEYS[1]),redis.call('persist',KEYS[1])}} 1 {first}"),
        88..90 => one_of(random, "PING|ECHO a|SELECT 0|SELECT 1").to_owned(),
        90..99 => one_of(random, "MULTI|MULTI|MULTI|EXEC|EXEC|EXEC|EXEC|DISCARD").to_owned(),
        _ => one_of(random, "INCR|SET a|SET a 1 EX|EXPIRE a|MGET|TIME a|PING a b|EXEC a").to_owned(),
    }
}

/// A command on hashes or fractions, among those on whole keys and counters. It is sometimes invalid.
fn random_number_command(random: &mut Rng, round: usize, serial: &Cell<u64>) -> String {
    let key = format!("{{tag}}{}", random_key(random, round));
    let field = |random: &mut Rng| one_of(random, "a|A|tokens|7").to_owned();
    let value = |random: &mut Rng| one_of(random, "0|5|-1|12|0.50|-2.25|007|1e2|0.1|1.5E+1|-0|1799527749.518368");
    let entry = |random: &mut Rng| format!("{} {}", field(random), value(random));
    let amount = one_of(random, "1|2|-3|0|7|01|1.5|x");
    let fraction = one_of(random, "1|-3|0|0.5|0.1|-0.3|3.14159|.7|2.|+1|1e-7|1E1|007|x|1e|inf|nan");

    match random.usize(..100) {
        0..18 => {
            format!("{} {key} {}{}", one_of(random, "HSET|hset|HMSET"), entry(random), random_words(random, 4, entry))
        }
        18..22 => format!("HSETNX {key} {}", entry(random)),
        22..30 => format!("{} {key} {}", one_of(random, "HGET|HGET|HEXISTS"), field(random)),
        30..42 => format!("{} {key} {}{}", one_of(random, "HMGET|HDEL"), field(random), random_words(random, 3, field)),
        42..54 => format!("{} {key}", one_of(random, "HGETALL|HGETALL|HLEN")),
        54..62 => format!("HINCRBY {key} {} {amount}", field(random)),
        62..70 => format!("HINCRBYFLOAT {key} {} {fraction}", field(random)),
        70..76 => format!("INCRBYFLOAT {key} {fraction}"),
        76..79 => format!("SET {key} {}{}", value(random), one_of(random, "| NX| XX| GET| KEEPTTL")),
        79..83 => format!("EXPIRE {key} {}", random_time(random, "EX", serial)),
        83..95 => format!("{} {key}", one_of(random, "TTL|TTL|TTL|PERSIST|EXISTS|DEL|DEL|DEL|GET|MGET|INCR")),
        95..98 => format!("RENAME {key} {{tag}}{}", random_key(random, round)),
        _ => one_of(random, "HSET k a|HSET k a 1 b|HMSET k a 1 b|HGET k|HMGET k|HDEL k|INCRBYFLOAT k").to_owned(),
    }
}

/// Sends a command with one key from a script, and returns its reply. The first argument is the script's protocol. A
/// map has no order in Lua, so the script lists its fields in one of its own.
const FORWARD: &str = "
    redis.setresp(tonumber(ARGV[1]))
    local reply = redis.pcall(ARGV[2], KEYS[1], unpack(ARGV, 3))
    local map = type(reply) == 'table' and reply.map
    return map and {map.a or 0, map.A or 0, map.tokens or 0, map['7'] or 0} or reply";

/// Returns an `EVAL` that sends a command with one key.
fn from_script(command: &str, protocol: u8) -> String {
    let mut words = command.splitn(3, ' ');
    let (name, key) = (words.next().expect("it has a name"), words.next().expect("it has a key"));
    let arguments: String = words.map(|rest| format!(" {rest}")).collect();
    // Spaces separate the words of a command.
    format!("EVAL {} 1 {key} {protocol} {name}{arguments}", FORWARD.replace(' ', "\t"))
}

/// A connection that returns replies undecoded, so that their types are compared too.
struct Connection(RespClient, BufReader<TcpStream>);

impl Connection {
    fn open(address: &str, protocol: u8) -> Self {
        let mut client = RespClient::connect(address);
        client.call(&format!("HELLO {protocol}"));
        let replies = BufReader::new(client.socket().try_clone().expect("a socket can be cloned"));
        Self(client, replies)
    }

    fn pipeline(&mut self, commands: &[String]) -> Vec<String> {
        self.0.send(commands.iter().map(|command| RespClient::encode(command)).collect::<String>());
        let (mut lines, mut missing) = (Vec::new(), commands.len());
        while missing > 0 {
            let line = (&mut self.1).lines().next().and_then(Result::ok).expect("the server replies");
            missing += match (&line[..1], line[1..].parse::<usize>()) {
                ("*", Ok(elements)) => elements,
                ("%", Ok(entries)) => 2 * entries,
                ("$", Ok(_)) => 1,
                _ => 0,
            };
            missing -= 1;
            lines.push(line);
        }
        lines
    }
}

/// Compares two lines. Times may differ by `tolerance`, and everything else must be equal.
fn is_same(ours: &str, theirs: &str, tolerance: Duration) -> bool {
    let time = |line: &str| line.strip_prefix(':')?.parse::<u64>().ok().filter(|number| TIMES.contains(number));
    let Some((ours, theirs)) = time(ours).zip(time(theirs)) else { return ours == theirs };
    let is_seconds = theirs < MIN_MILLISECONDS || SECONDS_UNTIL_2100.contains(&theirs);
    (if is_seconds { Duration::from_secs } else { Duration::from_millis })(ours.abs_diff(theirs)) <= tolerance
}

/// Sends pipelines of random commands over a RESP2 and a RESP3 connection, which share their keys.
fn compare(rounds: usize, command: impl Fn(&mut Rng, usize) -> String) {
    let Some(redis) = RedisServer::start() else { return };
    let node = Home::with_config(CONFIG).start();
    let mut pairs =
        [2, 3].map(|protocol| [&node.resp(), &redis.address].map(|address| Connection::open(address, protocol)));
    let (mut random, mut longest_round) = (Rng::with_seed(1), Duration::ZERO);
    for round in 0..rounds {
        let mut commands: Vec<_> = (0..random.usize(1..20)).map(|_| command(&mut random, round)).collect();
        // A transaction that spans several rounds could exceed Tollgate's bound on its scripts.
        if commands.iter().any(|command| command.starts_with("EVAL")) {
            commands.push("EXEC".to_owned());
        }
        let started = Instant::now();
        let [ours, theirs] = pairs[random.usize(..2)].each_mut().map(|connection| connection.pipeline(&commands));

        // The servers start a window up to one round apart, read it up to one round apart, and round `TTL`.
        longest_round = longest_round.max(started.elapsed());
        let tolerance = 2 * longest_round + Duration::from_secs(1);
        let is_equal = ours.len() == theirs.len() && ours.iter().zip(&theirs).all(|(a, b)| is_same(a, b, tolerance));
        assert!(is_equal, "round {round}: {commands:#?}\nTollgate: {ours:?}\nRedis:    {theirs:?}");
    }
}

#[test]
fn increx_replies_equal_those_of_redis() {
    let increments = [INCREMENTS.as_slice(), &["BYINT 0"]].concat();
    compare(100, |random, round| random_increx(random, round, &increments));
}

#[test]
fn the_commands_around_a_counter_reply_as_redis_does() {
    compare(400, random_command);
}

#[test]
fn commands_and_transactions_on_counters_reply_as_redis_does() {
    let serial = Cell::new(0);
    compare(600, |random, round| random_counter_command(random, round, &serial));
}

#[test]
fn commands_transactions_and_scripts_on_hashes_and_fractions_reply_as_redis_does() {
    let serial = Cell::new(0);
    compare(800, |random, round| {
        let command = random_number_command(random, round, &serial);
        match random.usize(..100) {
            0..8 => one_of(random, "MULTI|MULTI|MULTI|EXEC|EXEC|EXEC|EXEC|DISCARD").to_owned(),
            8..35 if !command.starts_with("RENAME") => from_script(&command, random.u8(2..=3)),
            _ => command,
        }
    });
}
