//! Sends random command sequences to Redis 8.8 and to a node, and compares the replies line by line.

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use fastrand::Rng;
use tokio::time::Instant;
use tollgate_test_support::free_port;
use tollgate_test_support::node::Home;
use tollgate_test_support::resp::RespClient;

use super::CONFIG;
use crate::tools::{Process, gateway_program, scratch, until};

/// Larger integers in a reply are times: seconds below `MIN_MILLISECONDS`, and milliseconds from there.
const MAX_COUNT: u64 = 1_000;
const MIN_MILLISECONDS: u64 = 1_000_000;

/// No `BYINT 0`, with which Redis starts a window and Tollgate does not.
const INCREMENTS: [&str; 7] = ["", "", "", "BYINT 2", "byint 7", "BYINT 31", "BYINT 9223372036854775807"];

fn pick<'a>(random: &mut Rng, choices: &[&'a str]) -> &'a str {
    choices[random.usize(..choices.len())]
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
    let time = |line: &str| line.strip_prefix(':')?.parse::<u64>().ok().filter(|number| *number > MAX_COUNT);
    let Some((ours, theirs)) = time(ours).zip(time(theirs)) else { return ours == theirs };
    let to_duration = if theirs < MIN_MILLISECONDS { Duration::from_secs } else { Duration::from_millis };
    to_duration(ours.abs_diff(theirs)) <= tolerance
}

/// Sends pipelines of random commands over a RESP2 and a RESP3 connection, which share their keys.
fn compare(rounds: usize, command: impl Fn(&mut Rng, usize) -> String) {
    let Some(server) = gateway_program("redis-server") else { return };
    let (folder, port) = (scratch(), free_port().to_string());
    let arguments = ["--bind", "127.0.0.1", "--port", &port, "--save", ""];
    let _server = Process::start(Command::new(server).args(arguments).current_dir(&folder));
    let address = format!("127.0.0.1:{port}");
    until(|| TcpStream::connect(&address).is_ok(), |is_listening| *is_listening);

    let node = Home::with_config(CONFIG).start();
    let mut pairs = [2, 3].map(|protocol| [&node.resp(), &address].map(|address| Connection::open(address, protocol)));
    let (mut random, mut longest_round) = (Rng::with_seed(1), Duration::ZERO);
    for round in 0..rounds {
        let commands: Vec<_> = (0..random.usize(1..20)).map(|_| command(&mut random, round)).collect();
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
