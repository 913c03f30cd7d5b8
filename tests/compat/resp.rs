//! The commands of the Redis protocol listener and their replies.
//!
//! A recorded session is replayed. Clients unpack replies by position, so each must keep its length, types and values.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read};
use std::net::TcpStream;

use serde::Deserialize;
use serde_json::{Value, json};
use tollgate_test_support::cluster::{Cluster, places};
use tollgate_test_support::resp::RespClient;

use crate::fixture::{Fixture, with_recorded_algorithm};
use crate::surface::{assert_compatible, assert_reported};

const SESSION: &str = "resp.json.xz";

/// Smaller numbers in a reply are counts. Larger ones are times of several days, which shrink during a session.
const MIN_TIME: u64 = 100_000;

#[derive(Deserialize)]
struct Session {
    environment: BTreeMap<String, String>,
    limits: BTreeMap<String, Value>,
    /// The request that creates the API token `<token>`.
    token: Value,
    exchanges: Vec<Exchange>,
}

/// `recorder/resp.py` describes the notation.
#[derive(Deserialize)]
struct Exchange {
    command: String,
    reply: Vec<String>,
}

impl Session {
    /// Replays the session with a new node, and returns the replies that differ.
    async fn breaks(&self) -> Vec<String> {
        let mut place = places(1).remove(0).with_resp();
        place.environment.extend(self.environment.clone());
        let (address, cluster) = (place.resp(), Cluster::of(&[place]).await);
        for (name, limit) in &self.limits {
            cluster.put_limit(1, name, with_recorded_algorithm(limit.clone())).await;
        }
        let token = cluster.post(1, "/v1/tokens", self.token.clone()).await.body;
        let token = token["token"].as_str().expect("the token is created").to_owned();
        // The first admin token ends anonymous access.
        cluster.post(1, "/v1/tokens", json!({"name": "admin", "scopes": ["admin"]})).await;

        let mut variables = BTreeMap::from([("<token>".to_owned(), token)]);
        let mut client = RespClient::connect(&address);
        let mut replies = BufReader::new(client.socket().try_clone().expect("a socket can be cloned"));
        let mut breaks = Vec::new();
        // A later release may add a command.
        let is_known = |exchange: &&Exchange| !exchange.reply[0].starts_with("-ERR unknown command");
        for Exchange { command, reply: recorded } in self.exchanges.iter().filter(is_known) {
            let filled = variables.iter().fold(command.clone(), |text, (name, value)| text.replace(name, value));
            client.send(RespClient::encode(&filled));
            let current = read_reply(&mut replies);

            let pairs = || recorded.iter().zip(&current);
            let saved = pairs().filter_map(|(recorded, current)| Some((variable(recorded)?, &current[1..])));
            variables.extend(saved.map(|(name, value)| (name.to_owned(), value.to_owned())));
            if recorded.len() != current.len() || !pairs().all(|(recorded, current)| is_same(recorded, current)) {
                breaks.push(format!("{command} was {} and is {}", recorded.join(" "), current.join(" ")));
            }
        }
        breaks
    }
}

/// The elements of a reply in wire order, each with its type marker. [`RespClient`] would drop the markers.
fn read_reply(replies: &mut BufReader<TcpStream>) -> Vec<String> {
    let mut line = String::new();
    replies.read_line(&mut line).expect("the node replies");
    let line = line.strip_suffix("\r\n").expect("the connection is open");
    let nested = match (&line[..1], line[1..].parse::<usize>()) {
        ("$", Ok(length)) => {
            let mut bytes = vec![0; length + "\r\n".len()];
            replies.read_exact(&mut bytes).expect("the string is complete");
            return vec![format!("${}", String::from_utf8_lossy(&bytes[..length]))];
        }
        ("*", Ok(length)) => length,
        ("%", Ok(length)) => 2 * length,
        _ => 0,
    };
    std::iter::once(line.to_owned()).chain((0..nested).flat_map(|_| read_reply(replies))).collect()
}

/// The `<name>` of an element that differs between runs.
fn variable(element: &str) -> Option<&str> {
    Some(&element[1..]).filter(|text| text.starts_with('<'))
}

/// Compares two elements. Of an error, only the first word is promised.
fn is_same(recorded: &str, current: &str) -> bool {
    let number = |element: &str| element.strip_prefix(':')?.parse::<u64>().ok();
    match (number(recorded), number(current)) {
        (Some(recorded), Some(current)) if recorded >= MIN_TIME => recorded.abs_diff(current) <= recorded / 1000,
        _ if variable(recorded).is_some() => recorded[..1] == current[..1],
        _ if recorded.starts_with('-') => recorded.split(' ').next() == current.split(' ').next(),
        _ => recorded == current,
    }
}

#[tokio::test]
async fn commands_and_replies_are_compatible() {
    let breaks = Fixture::BASELINE.json::<Session>(SESSION).breaks().await;
    assert_compatible("the Redis protocol", Fixture::BASELINE.0, &breaks);
}

#[tokio::test]
async fn a_missing_command_and_changed_replies_are_reported() {
    let mut session: Session = Fixture::BASELINE.json(SESSION);
    let exchange = |(command, reply): (&str, &str)| Exchange {
        command: command.to_owned(),
        reply: reply.split(' ').map(str::to_owned).collect(),
    };
    let planted = [("AUTH <token>", "+OK"), ("RETIRED", "+OK"), ("INCREX a UBOUND 5 EX 60", "*3 :1 :1 :0")];
    session.exchanges = planted.map(exchange).into();

    let breaks = session.breaks().await;
    assert!(breaks[0].starts_with("RETIRED was +OK and is -ERR unknown command"), "{breaks:#?}");
    assert_reported(&breaks, "INCREX a UBOUND 5 EX 60 was *3 :1 :1 :0 and is *2 :1 :1");
}

#[test]
fn only_times_variables_and_the_wording_of_errors_may_differ() {
    for (recorded, current, expected) in [
        (":5", ":5", true),
        (":5", ":4", false),
        (":5", "$5", false),
        ("+OK", "$OK", false),
        ("$-1", "_", false),
        (":864000000", ":863990000", true),
        (":864000000", ":864000", false),
        ("$<reservation>", "$abc", true),
        ("$<reservation>", ":1", false),
        ("-NOAUTH send a token", "-NOAUTH authentication required", true),
        ("-NOAUTH send a token", "-ERR send a token", false),
    ] {
        assert_eq!(is_same(recorded, current), expected, "{recorded} and {current}");
    }
}
