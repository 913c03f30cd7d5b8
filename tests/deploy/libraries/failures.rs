//! What the users of a library get when a node crashes, hangs or is cut off, and when the cluster has no quorum.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::TcpStream;
use std::sync::mpsc::{SyncSender, sync_channel};

use tollgate_test_support::cluster::{Cluster, Place, READY, patient_places};
use tollgate_test_support::manual::code_blocks;
use tollgate_test_support::namespaces::Namespaces;
use tollgate_test_support::programs::tool;
use tollgate_test_support::{free_port, wait};

use super::application::{Application, Language, status};
use crate::tools::{Process, scratch, until, write};

const LIMIT: usize = 10;

/// So many that the node that is killed leads some of their keys.
const USERS: usize = 40;

/// The balancer takes the nodes in turn, so this one also has a worker's connection.
const KILLED: usize = 2;

#[tokio::test]
async fn two_express_workers_admit_no_more_than_the_limit_when_a_leader_is_killed() {
    check_failover(Language::Node, "express-rate-limit").await;
}

#[tokio::test]
async fn two_flask_workers_admit_no_more_than_the_limit_when_a_leader_is_killed() {
    check_failover(Language::Python, "Flask-Limiter").await;
}

#[tokio::test]
async fn two_traefik_instances_admit_no_more_than_the_limit_when_a_leader_is_killed() {
    check_failover(Language::Go, "Traefik").await;
}

#[tokio::test]
#[ignore = "needs Ruby: cargo xtask test --all"]
async fn debian_two_rack_attack_workers_admit_no_more_than_the_limit_when_a_leader_is_killed() {
    check_failover(Language::Ruby, "Rack::Attack").await;
}

#[tokio::test]
async fn the_balancer_moves_a_client_away_from_a_node_that_is_cut_off() {
    let Some(network) = Namespaces::make(3) else { return };
    let listen =
        |(node, place): (usize, Place)| place.with("TOLLGATE_RESP", &format!("{}:6380", network.client_host(node, 2)));
    let places: Vec<_> = (1..).zip(network.places()).map(listen).collect();
    let _cluster = Cluster::of(&places).await;
    check_clients_move(&places, || network.cut(KILLED));
}

#[tokio::test]
async fn the_balancer_moves_a_client_away_from_a_frozen_node() {
    let (mut cluster, places) = three_nodes().await;
    check_clients_move(&places, || cluster.pause(KILLED));
}

#[tokio::test]
async fn traefik_and_libraries_from_npm_and_pypi_reject_without_a_quorum() {
    check_without_quorum(&[
        (Language::Node, "express-rate-limit", "500"),
        (Language::Node, "hono-rate-limiter", "500"),
        (Language::Node, "koa2-ratelimit", "500"),
        (Language::Node, "@nestjs/throttler", "500"),
        (Language::Node, "@fastify/rate-limit", "500"),
        (Language::Node, "rate-limiter-flexible/ioredis", "500"),
        (Language::Node, "rate-limiter-flexible/node-redis", "500"),
        (Language::Python, "django-ratelimit", "500"),
        (Language::Python, "limits/sliding-window-counter", "500"),
        (Language::Python, "Flask-Limiter", "500"),
        (Language::Python, "slowapi", "500"),
        (Language::Python, "PyrateLimiter/TokenBucket", "500"),
        (Language::Go, "Traefik", "500"),
    ])
    .await;
}

#[tokio::test]
#[ignore = "needs Ruby and PHP: cargo xtask test --all"]
async fn debian_libraries_reject_without_a_quorum_except_rack_attack_by_default() {
    check_without_quorum(&[
        (Language::Ruby, "Rack::Attack/defaults", "200"),
        (Language::Ruby, "Rack::Attack", "500"),
        (Language::Php, "Laravel/phpredis", "500"),
        (Language::Php, "Laravel/predis", "500"),
        (Language::Php, "Redis::throttle/phpredis", "500"),
        (Language::Php, "Redis::throttle/predis", "500"),
        (Language::Php, "throttleWithRedis/phpredis", "500"),
        (Language::Php, "throttleWithRedis/predis", "500"),
    ])
    .await;
}

async fn three_nodes() -> (Cluster, Vec<Place>) {
    let places: Vec<_> = patient_places(3).into_iter().map(Place::with_resp).collect();
    (Cluster::of(&places).await, places)
}

/// Starts HAProxy with the configuration of the guide, and returns its address.
fn balancer(places: &[Place]) -> Option<(Process, String)> {
    let address = format!("127.0.0.1:{}", free_port());
    let block = code_blocks("docs/guides/redis-clients.md").into_iter().find(|block| block.language == "haproxy");
    let mut config = block.expect("the guide configures HAProxy").code.replace("127.0.0.1:6380", &address);
    for (number, place) in (1..).zip(places) {
        let (host, port) = place.http.split_once(':').expect("it has a port");
        let server = format!("{} check addr {host} port {port}", place.resp());
        config = config.replace(&format!("10.0.0.{number}:6380 check port 8080"), &server);
    }
    // A debug build on a busy machine can exceed the guide's timeouts.
    config = config.replace(" 500ms", " 3s");
    assert!(!config.contains("10.0.0."), "a server of the guide was not replaced: {config}");

    let folder = scratch();
    let file = folder.path().join("haproxy.cfg");
    write(&file, config);
    let mut haproxy = tool("haproxy")?;
    let process = Process::start(haproxy.arg("-db").arg("-f").arg(file));
    until(|| TcpStream::connect(&address), Result::is_ok).expect("HAProxy listens");
    Some((process, address))
}

/// A Redis client that reconnects only when its connection is closed, as those of the libraries do.
struct Connection<'a> {
    address: &'a str,
    stream: Option<BufReader<TcpStream>>,
}

impl Connection<'_> {
    /// Increments a key, and returns its count unless the command fails.
    fn increment(&mut self) -> Option<usize> {
        let stream = self.stream.get_or_insert_with(|| {
            let stream = TcpStream::connect(self.address).expect("HAProxy listens");
            stream.set_read_timeout(Some(READY)).expect("the timeout is not zero");
            BufReader::new(stream)
        });

        let mut reply = String::new();
        let sent = stream.get_mut().write_all(b"*2\r\n$4\r\nINCR\r\n$3\r\nann\r\n");
        match sent.and_then(|()| stream.read_line(&mut reply)) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => panic!("the connection hangs"),
            Ok(0) | Err(_) => self.stream = None,
            Ok(_) => {}
        }
        reply.strip_prefix(':')?.trim().parse().ok()
    }
}

/// The balancer takes the nodes in turn, so each has a client when `fault` strikes. All clients continue one count.
fn check_clients_move(places: &[Place], fault: impl FnOnce()) {
    let Some((_haproxy, address)) = balancer(places) else { return };
    let mut clients = [(); 3].map(|()| Connection { address: &address, stream: None });
    let mut highest = 0;
    let mut count_with_each = || {
        for client in &mut clients {
            let count = until(|| client.increment(), Option::is_some).expect("it counted");
            assert!(count > highest, "the count fell from {highest} to {count}");
            highest = count;
        }
    };

    count_with_each();
    fault();
    count_with_each();
}

/// Two workers send the requests of all users. A leader is killed when a third of the quota is used.
async fn check_failover(language: Language, library: &str) {
    let (mut cluster, places) = three_nodes().await;
    cluster.balanced().await;
    let Some((_haproxy, address)) = balancer(&places) else { return };
    let workers = [(); 2].map(|()| Application::start(language, &address, LIMIT));
    let [Some(mut first), Some(mut second)] = workers else { return };

    // First hits do not overlap, because Rack::Attack 6.6 creates a key with `GET` and `SET`, and could overwrite one.
    for user in 0..USERS {
        let worker = if user % 2 == 0 { &mut first } else { &mut second };
        assert_eq!(status(&worker.call(library, &format!("hit user{user}"))), "200");
    }

    wait::until("the node leads shards", READY, async || cluster.leads(KILLED).await > 0).await;
    let (mut admitted, mut errors) = ([1; USERS], Vec::new());
    std::thread::scope(|scope| {
        // Without a buffer, so that the workers cannot finish before the crash.
        let (sender, responses) = sync_channel(0);
        for (worker, sender) in [(first, sender.clone()), (second, sender)] {
            scope.spawn(move || request_until_denied(worker, library, &sender));
        }
        for (user, response) in responses {
            match status(&response) {
                "200" => admitted[user] += 1,
                _ => errors.push(response),
            }
            assert!(admitted[user] <= LIMIT, "user {user} exceeded the limit: {admitted:?}, {errors:?}");
            assert!(errors.len() < USERS, "requests do not wait for the election: {errors:?}");
            if admitted.iter().sum::<usize>() == USERS * LIMIT / 3 {
                cluster.kill(KILLED);
            }
        }
    });

    // A failed request may have been counted, and a client may send its request in flight again.
    let lost = USERS * LIMIT - admitted.iter().sum::<usize>();
    assert!(lost <= errors.len() + 2, "too few were admitted: {admitted:?}, {errors:?}");
}

/// Sends a request for each user in turn until all are denied, and reports every other response with its user.
fn request_until_denied(mut worker: Application, library: &str, responses: &SyncSender<(usize, String)>) {
    let mut users: VecDeque<_> = (0..USERS).collect();
    while let Some(user) = users.pop_front() {
        let response = worker.call(library, &format!("hit user{user}"));
        if status(&response) != "429" && responses.send((user, response)).is_ok() {
            users.push_back(user);
        }
    }
}

/// Checks the status that each library gives a user who is within the limit, after two of three nodes are killed.
async fn check_without_quorum(libraries: &[(Language, &str, &str)]) {
    let (mut cluster, places) = three_nodes().await;
    let mut applications = Vec::new();
    for (language, library, _) in libraries {
        let Some(mut application) = Application::start(*language, &places[0].resp(), LIMIT) else { return };
        assert_eq!(status(&application.call(library, "hit ann")), "200", "{library}");
        applications.push(application);
    }

    cluster.kill(2);
    cluster.kill(3);
    std::thread::scope(|scope| {
        for (mut application, (_, library, expected)) in applications.into_iter().zip(libraries) {
            scope.spawn(move || {
                let response = application.call(library, "hit ann");
                assert_eq!(status(&response), *expected, "{library}: {response}");
            });
        }
    });
}
