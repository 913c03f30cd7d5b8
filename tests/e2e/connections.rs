//! Tests HTTP connections at the byte level. A fast path parses acquire requests, and hyper parses all others.
#![expect(clippy::disallowed_methods, reason = "a client that blocks is the simplest one, and no part of simulations")]

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;
use tollgate_test_support::http::{SendChecked, client_builder};
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::wait::until;

/// Deadline of what these tests wait for.
const PATIENCE: Duration = Duration::from_secs(30);

/// A connection that is read response by response.
struct Connection(BufReader<TcpStream>);

/// The status line, the headers without the date, and the body.
type Response = (String, BTreeSet<String>, String);

impl Connection {
    fn open(node: &Node) -> Self {
        let stream = TcpStream::connect(node.url.trim_start_matches("http://")).expect("the node listens");
        stream.set_read_timeout(Some(Duration::from_secs(10))).expect("a timeout");
        stream.set_nodelay(true).expect("small parts go at once");
        Self(BufReader::new(stream))
    }

    fn write(&mut self, text: &str) {
        self.0.get_mut().write_all(text.as_bytes()).expect("the node reads");
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).expect("the node answers in text");
        line.trim_end().to_owned()
    }

    /// Begins a request, and returns once the node waits for its body of so many bytes. Fails with the head of a rejection.
    fn stalled(node: &Node, bytes: usize) -> Result<Self, Vec<String>> {
        let mut connection = Self::open(node);
        connection.write(&format!(
            "POST /v1/acquire HTTP/1.1\r\nhost: localhost\r\nexpect: 100-continue\r\ncontent-length: {bytes}\r\n\r\n"
        ));
        let head: Vec<_> = std::iter::repeat_with(|| connection.line()).take_while(|line| !line.is_empty()).collect();
        if head == ["HTTP/1.1 100 Continue"] { Ok(connection) } else { Err(head) }
    }

    /// Sends a request, and returns the status of its response.
    fn ask(&mut self, request: &str) -> u16 {
        self.write(request);
        self.response().0[9..12].parse().expect("a status")
    }

    fn response(&mut self) -> Response {
        let status = self.line();
        let mut headers: BTreeSet<String> =
            std::iter::repeat_with(|| self.line()).take_while(|line| !line.is_empty()).collect();
        let dates = headers.extract_if(.., |header| header.starts_with("date: ")).count();
        assert_eq!(dates, 1, "a response has a date: {status} {headers:?}");
        let length = headers.iter().find_map(|header| header.strip_prefix("content-length: "));
        let mut body = vec![0; length.expect("its length is known").parse().expect("a number")];
        self.0.read_exact(&mut body).expect("all of it comes");
        (status, headers, String::from_utf8(body).expect("text"))
    }
}

fn post(path: &str, body: &str) -> String {
    format!("POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

#[tokio::test]
async fn an_acquire_is_answered_alike_whoever_reads_it() {
    let node = Node::start();
    node.put_limit("ban", json!({"match": {"user": "banned"}, "rate": 0, "per": "1s"})).await;
    node.put_limit("open", json!({"match": {"user": "known"}, "rate": 5, "per": "1h", "burst_limit": 5})).await;
    let look = r#"{"endpoint":"e","labels":{"user":"known"},"cost":0}"#;
    let banned = r#"{"endpoint":"e","labels":{"user":"banned"}}"#;
    let never = r#"{"endpoint":"e","labels":{"user":"known"},"cost":6}"#;
    let many = format!(r#"{{"requests":[{look},{{"endpoint":""}},{banned},{{"cost":1}},{never}]}}"#);
    for (path, body, status) in [
        ("/v1/acquire", look, "200 OK"),
        ("/v1/acquire", r#"{"endpoint":"e"}"#, "200 OK"),
        ("/v1/acquire", banned, "429 Too Many Requests"),
        ("/v1/acquire", never, "422 Unprocessable Entity"),
        ("/v1/acquire", r#"{"endpoint":"é"}"#, "400 Bad Request"),
        ("/v1/acquire", "", "400 Bad Request"),
        ("/v1/acquire_many", &many, "200 OK"),
        ("/v1/acquire_many", "[]", "400 Bad Request"),
        ("/v1/reserve", banned, "429 Too Many Requests"),
        ("/v1/settle", r#"{"reservation":"none","actual":1}"#, "404 Not Found"),
        ("/openai/v1/chat/completions", r#"{"model":"none"}"#, "404 Not Found"),
        ("/anthropic/v1/messages", "[]", "400 Bad Request"),
    ] {
        // With a query, the path is not one that the loop knows.
        let responses = [path.to_owned(), format!("{path}?")].map(|path| {
            let mut connection = Connection::open(&node);
            connection.write(&post(&path, body));
            connection.response()
        });

        assert_eq!(responses[0], responses[1], "{path} {body}");
        assert_eq!(responses[0].0, format!("HTTP/1.1 {status}"), "{path} {body}");
    }
}

#[test]
fn requests_that_come_together_are_answered_in_their_order() {
    let node = Node::start();
    let mut connection = Connection::open(&node);
    let acquire = post("/v1/acquire", r#"{"endpoint":"e"}"#);
    let many = post("/v1/acquire_many", r#"{"requests":[]}"#);
    let health = "GET /health HTTP/1.1\r\nhost: localhost\r\n\r\n";
    connection.write(&[&acquire, &many, health, &acquire].concat());
    let starts = [r#"{"allowed":true"#, r#"{"results":[]}"#, r#"{"status":"ok""#, r#"{"allowed":true"#];
    for start in starts {
        let (status, _, body) = connection.response();
        assert!(status == "HTTP/1.1 200 OK" && body.starts_with(start), "{status} {body}");
    }
}

#[test]
fn a_connection_alternates_between_hyper_and_the_fast_path_however_it_is_cut() {
    let node = Node::start();
    let acquire = post("/v1/acquire", r#"{"endpoint":"e"}"#);
    let chunked = format!(
        "POST /v1/acquire HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n{:x}\r\n{acquire}\r\n0\r\n\r\n",
        acquire.len()
    );
    let sent = [&*post("/v1/renew", &acquire), &acquire, &chunked, &acquire].concat();
    let mut connection = Connection::open(&node);
    for cut in 0..sent.len() {
        connection.write(&sent[..cut]);
        std::thread::sleep(Duration::from_millis(1));
        assert_eq!([&sent[cut..], "", "", ""].map(|rest| connection.ask(rest)), [400, 200, 400, 200], "cut at {cut}");
    }

    assert_eq!(
        connection.ask(&format!("GET /health HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n{acquire}")),
        200
    );
    assert_eq!(connection.line(), "", "nothing is served after a close");
}

#[test]
fn a_request_may_come_in_pieces() {
    let node = Node::start();
    let mut connection = Connection::open(&node);
    let request = post("/v1/acquire", &format!(r#"{{"endpoint":"e"{}}}"#, " ".repeat(100_000)));
    for at_once in [1, 30, 60, 70_000, 99_999] {
        for piece in request.as_bytes().chunks(at_once).take(4) {
            connection.write(str::from_utf8(piece).expect("ASCII"));
            std::thread::sleep(Duration::from_millis(2));
        }
        connection.write(&request[(4 * at_once).min(request.len())..]);
        assert_eq!(connection.response().0, "HTTP/1.1 200 OK", "in pieces of {at_once} bytes");
    }
}

/// More than the kernel's buffers take, so that the node is writing when it is told to stop.
#[test]
fn a_node_that_stops_writes_the_response_to_its_end() {
    let node = Node::start();
    let request = vec![r#"{"endpoint":"e"}"#; 1_000].join(",");
    let request = post("/v1/acquire_many", &format!(r#"{{"requests":[{request}]}}"#));
    let mut connection = Connection::open(&node);
    let mut sender = connection.0.get_ref().try_clone().expect("it can be shared");
    let sending = std::thread::spawn(move || {
        // Until the node neither reads nor answers any more.
        while sender.write_all(request.as_bytes()).is_ok() {}
    });

    std::thread::sleep(Duration::from_millis(1_500));
    node.signal(Signal::TERM);
    std::thread::sleep(Duration::from_millis(200));
    loop {
        let (status, headers, body) = connection.response();
        assert!(status == "HTTP/1.1 200 OK" && body.ends_with("]}"), "{status} {headers:?}");
        if headers.contains("connection: close") {
            break;
        }
    }

    drop(connection);
    sending.join().expect("no panic");
    let (code, log, _) = node.stop();
    assert_eq!(code, Some(0), "{log}");
}

const ACQUIRE: &str = r#"{"endpoint":"e"}"#;

fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n")
}

#[tokio::test]
async fn beyond_the_bound_of_connections_only_probes_are_answered_until_one_is_idle() {
    for (bound, status_of_others) in [("max: 2", 503), ("max_per_address: 2", 200)] {
        let node = Home::with_config(&format!("connections: {{{bound}}}")).start();
        let [mut busy, mut idle] = [(); 2].map(|()| Connection::stalled(&node, ACQUIRE.len()).expect("it has room"));
        let _flood: Vec<_> = (0..100).map(|_| Connection::open(&node)).collect();
        let requests = [get("/health"), get("/ready"), get("/metrics"), post("/v1/acquire", ACQUIRE)];
        assert_eq!(requests.each_ref().map(|request| Connection::open(&node).ask(request)), [200, 200, 200, 503]);

        let other = client_builder().local_address(Some([127, 0, 0, 2].into())).build().expect("a client");
        let answer = other.get(format!("{}/v1/limits", node.url)).send_checked().await.expect("it answers");
        assert_eq!(answer.status(), status_of_others, "{bound}");

        assert_eq!(idle.ask(ACQUIRE), 200);
        until("the idle one makes room", PATIENCE, async || Connection::open(&node).ask(&requests[3]) == 200).await;
        assert_eq!((idle.line(), busy.ask(ACQUIRE)), (String::new(), 200));
    }
}

#[tokio::test]
async fn an_idle_connection_is_closed_and_one_that_waits_for_its_turn_is_not() {
    let node = Home::with_config("{connections: {idle_timeout: 1s}, limits: [{name: l, rate: 1, per: 2s}]}").start();
    for path in ["/v1/acquire", "/v1/acquire?"] {
        let mut connection = Connection::open(&node);
        let request = post(path, r#"{"endpoint":"e","wait_ms":9000}"#);
        assert_eq!([connection.ask(&request), connection.ask(&request)], [200, 200]);
        assert_eq!(connection.line(), "");
    }
}

#[test]
fn a_client_that_reads_nothing_is_cut_off() {
    let node = Home::with_config("connections: {write_timeout: 1s}").start();
    let many = post("/v1/acquire_many", &format!(r#"{{"requests":[{}]}}"#, [ACQUIRE; 1_000].join(",")));
    for request in [get("/openapi.json"), many] {
        let mut stream = Connection::open(&node).0.into_inner();
        stream.set_write_timeout(Some(PATIENCE)).expect("a timeout");
        let error = std::iter::repeat_with(|| stream.write_all(request.as_bytes())).find_map(Result::err);
        assert_ne!(error.map(|error| error.kind()), Some(std::io::ErrorKind::WouldBlock));
    }
}

#[tokio::test]
async fn stalled_bodies_use_up_the_budget_of_large_requests_and_give_it_back() {
    let node = Home::with_config("connections: {max_in_flight_mb: 32}").start();
    let mut stalled: Vec<_> = (0..32).map(|_| Connection::stalled(&node, 1 << 20).expect("it has room")).collect();
    let large = post("/v1/acquire", &(" ".repeat(100_000) + ACQUIRE));
    assert_eq!(Connection::open(&node).ask(&large), 200, "heads alone hold little");

    // The node closes the connection of a body that does not fit. That frees room, which further heads then take.
    let nearly_all = vec![b' '; (1 << 20) - 1];
    stalled.iter_mut().for_each(|connection| drop(connection.0.get_mut().write_all(&nearly_all)));
    let is_used_up = async || {
        let rejection = loop {
            match Connection::stalled(&node, 1 << 20) {
                Ok(connection) => stalled.push(connection),
                Err(head) => break head,
            }
        };
        assert!(
            rejection[0].contains("503") && rejection.iter().any(|line| line == "connection: close"),
            "{rejection:?}"
        );
        let many = node.post("/v1/acquire_many", json!({"requests": vec![json!({"endpoint": "e"}); 900]})).await;
        many.body["results"][99]["status"] == 503
    };
    until("the budget is used up", PATIENCE, is_used_up).await;
    assert_eq!(node.acquire("a").await.status, 200);

    drop(stalled);
    until("the budget is back", PATIENCE, async || Connection::open(&node).ask(&large) == 200).await;
}

#[tokio::test]
async fn uploads_count_against_the_budget_and_a_form_cannot_buffer_without_bound() {
    let node = Home::with_config("connections: {max_in_flight_mb: 32}").start();
    let begin = |announced: usize, sent: usize| {
        let mut connection = Connection::open(&node);
        connection.write("POST /openai/v1/files HTTP/1.1\r\nhost: localhost\r\n");
        connection
            .write(&format!("content-type: multipart/form-data; boundary=b\r\ncontent-length: {announced}\r\n\r\n"));
        // The node may reject the upload before it has read everything.
        drop(connection.0.get_mut().write_all(&vec![b' '; sent]));
        connection
    };
    let mut stalled = Vec::new();
    let is_used_up = async || {
        stalled.extend([begin(2 << 20, 1 << 20), begin(2 << 20, 1 << 20)]);
        begin(1 << 20, 1 << 20).line().contains("503")
    };
    until("the budget is used up", PATIENCE, is_used_up).await;
    assert_eq!(node.acquire("a").await.status, 200);

    drop(stalled);
    let is_rejected_early = async || begin(100 << 20, 2_200_000).line().contains("400");
    until("the budget is back", PATIENCE, is_rejected_early).await;
}

#[tokio::test]
async fn a_list_counts_against_the_budget_by_the_limits_that_it_meets_and_is_decided_as_far_as_it_fits() {
    let limit = |number| json!({"name": format!("l{number}"), "match": {"endpoint": "all"}, "rate": 1, "per": "1s"});
    let config = json!({"connections": {"max_in_flight_mb": 32}, "limits": (0..100).map(limit).collect::<Vec<_>>()});
    let node = Home::with_config(&config.to_string()).start();
    for (endpoint, is_shed) in [("all", true), ("none", false)] {
        let many = node.post("/v1/acquire_many", json!({"requests": vec![json!({"endpoint": endpoint}); 300]})).await;
        let shed = [0, 299].map(|index| many.body["results"][index].to_string().contains("max_in_flight_mb"));
        assert_eq!(shed, [false, is_shed], "{endpoint}");
    }
}

#[tokio::test]
async fn a_request_that_exceeds_the_budget_does_not_shed_later_ones_that_have_their_memory() {
    let limit = |number| {
        let endpoints = if number < 40 { vec!["all", "a", "b"] } else { vec!["all"] };
        json!({"name": format!("l{number}"), "match": {"endpoint": endpoints}, "rate": 10_000, "per": "1h"})
    };
    let config = json!({"connections": {"max_in_flight_mb": 32}, "limits": (0..100).map(limit).collect::<Vec<_>>()});
    let node = Home::with_config(&config.to_string()).start();

    let endpoints = ["all"].into_iter().chain(["a", "b"].into_iter().cycle().take(799));
    let requests: Vec<_> = endpoints.map(|endpoint| json!({"endpoint": endpoint})).collect();
    let many = node.post("/v1/acquire_many", json!({"requests": requests})).await;
    let shed = [0, 1, 500, 799].map(|index| many.body["results"][index].to_string().contains("max_in_flight_mb"));
    assert_eq!(shed, [true, false, false, true]);
}

#[test]
fn ambiguous_heads_are_refused() {
    let node = Node::start();
    let (plain, chunked) = (format!("content-length: 16||{ACQUIRE}"), format!("chunked||10|{ACQUIRE}|0||"));
    for (rest, status) in [
        (format!("1.1|{plain}"), 400),
        (format!("1.0|{plain}"), 200),
        (format!("1.1|host: localhost|host: localhost|{plain}"), 400),
        (format!("1.1|host: localhost|transfer-encoding: {chunked}"), 200),
        (format!("1.1|host: localhost|transfer-encoding: identity, {chunked}"), 501),
        (format!("1.1|host: localhost|transfer-encoding: chunked|transfer-encoding: {chunked}"), 501),
    ] {
        let request = format!("POST /v1/acquire HTTP/{rest}").replace('|', "\r\n");
        assert_eq!(Connection::open(&node).ask(&request), status, "{rest}");
    }
}

#[test]
fn a_malformed_head_is_answered_with_a_problem_after_the_request_before_it() {
    let node = Node::start();
    for (head, status) in [
        ("POST /v1/acquire HTTP/1.1\nhost: localhost\ncontent-length: 0".to_owned(), "400"),
        ("GET /health HTTP/1.1|no header".to_owned(), "400"),
        ("POST /v1/acquire HTTP/1.1|host: localhost|content-length: -1".to_owned(), "400"),
        (format!("GET /{} HTTP/1.1|host: localhost", "a".repeat(90_000)), "431"),
        (format!("GET / HTTP/1.1{}", "|a: b".repeat(101)), "431"),
        (format!("GET / HTTP/1.1|a: {}", "b".repeat(90_000)), "431"),
    ] {
        let mut connection = Connection::open(&node);
        let before = format!("POST /v1/acquire HTTP/1.1|host: localhost|content-length: 16||{ACQUIRE}");
        assert_eq!(connection.ask(&format!("{before}{head}||").replace('|', "\r\n")), 200);
        let (line, headers, body) = connection.response();
        assert!(line.contains(status) && body.contains(status), "{head:.60}: {line} {body}");
        assert!(headers.contains("content-type: application/problem+json"), "{head:.60}: {headers:?}");
    }
}

#[test]
fn an_invalid_target_is_rejected_and_nothing_is_served_after_it() {
    let node = Node::start();
    let acquire = post("/v1/acquire", ACQUIRE);
    for (target, status) in [("http://[".to_owned(), 400), (format!("/{}", "a".repeat(70_000)), 414)] {
        let mut connection = Connection::open(&node);
        assert_eq!(connection.ask(&[&*acquire, &get(&target), &acquire].concat()), 200);
        assert_eq!((connection.ask(""), connection.line()), (status, String::new()));
    }
}
