//! Each library gives the same responses on Redis 8.8 and on a node.

use tollgate_test_support::node::Home;

use super::application::{Application, Language, status};
use crate::redis_server::RedisServer;
use crate::tools::until;

const LIMIT: usize = 3;

/// Requests, each with the statuses that it gets when it is repeated.
type Steps = &'static [(&'static str, &'static str)];

/// Every scenario starts with these steps.
const OVER_THE_LIMIT: Steps = &[("hit ann", "200 200 200 429 429"), ("hit bob", "200")];

const RESET: Steps = &[("read ann", "ok"), ("reset ann", "ok ok"), ("read ann", "ok"), ("hit ann", "200 200 200 429")];

#[test]
fn libraries_from_npm_respond_as_on_redis() {
    const FASTIFY: Steps = &[
        ("strict ann", "200 429 403"),
        ("backoff ann", "200 429 429 429"),
        ("read cat", "ok"),
        ("charge cat", "ok ok"),
        ("refund cat", "ok ok ok"),
        ("read cat", "ok"),
    ];
    const REFUNDS: Steps = &[("refunded bob", "200 200 200 200"), ("hit bob", "200 200 429")];
    const FLEXIBLE: Steps = &[
        ("refund bob", "ok ok"),
        ("hit bob", "200 200 200 200 429"),
        ("ban cat", "ok"),
        ("hit cat", "429"),
        ("lifetime ann", "200 429"),
    ];
    let scenarios: [(_, &[Steps]); _] = [
        ("express-rate-limit", &[RESET, REFUNDS]),
        ("hono-rate-limiter", &[RESET, REFUNDS]),
        ("koa2-ratelimit", &[&[("double cat", "200 429")]]),
        ("@nestjs/throttler", &[]),
        ("@fastify/rate-limit", &[FASTIFY]),
        ("rate-limiter-flexible/ioredis", &[RESET, FLEXIBLE]),
        ("rate-limiter-flexible/node-redis", &[RESET, FLEXIBLE]),
    ];
    compare(Language::Node, &scenarios);
}

#[test]
fn libraries_from_pypi_respond_as_on_redis() {
    const COSTS: Steps = &[("double cat", "200 429")];
    let scenarios: [(_, &[Steps]); _] = [
        ("django-ratelimit", &[&[("read ann", "ok"), ("read cat", "ok"), ("hit cat", "200 200 200 429")]]),
        ("limits/fixed-window", &[RESET, COSTS]),
        ("limits/sliding-window-counter", &[RESET, COSTS, &[("hit cat", "200 429")]]),
        // Only failed logins count, and only ann knows her password.
        ("Flask-Limiter", &[&[("login ann", "200 200 200"), ("login bob", "401 429")]]),
        ("slowapi", &[]),
        ("PyrateLimiter/TokenBucket", &[COSTS]),
        ("PyrateLimiter/WeightedSlidingWindowCounter", &[COSTS]),
        ("token-bucket", &[RESET, COSTS, &[("half cat", "200 200 429")]]),
    ];
    compare(Language::Python, &scenarios);
}

#[test]
fn traefik_responds_as_on_redis() {
    compare(Language::Go, &[("Traefik", &[])]);
}

#[test]
#[ignore = "needs Ruby: cargo xtask test --all"]
fn debian_rack_attack_responds_as_on_redis() {
    const STEPS: Steps = &[
        ("reset ann", "ok ok"),
        ("hit ann", "200 200 200 429"),
        // Fail2Ban bans a user at the second probe.
        ("probe bob", "403"),
        ("hit bob", "200"),
        ("probe bob", "403"),
        ("hit bob", "403"),
        ("unban bob", "ok"),
        ("hit bob", "200 429"),
    ];
    compare(Language::Ruby, &[("Rack::Attack/defaults", &[STEPS])]);
}

#[test]
#[ignore = "needs PHP: cargo xtask test --all"]
fn debian_laravel_responds_as_on_redis() {
    const CLEAR: Steps = &[("read ann", "ok"), ("reset ann", "ok"), ("hit ann", "200 200 200 429")];
    let scenarios: [(_, &[Steps]); _] = [
        ("Laravel/phpredis", &[RESET]),
        ("Laravel/predis", &[RESET]),
        ("Redis::throttle/phpredis", &[CLEAR]),
        ("Redis::throttle/predis", &[CLEAR]),
        ("throttleWithRedis/phpredis", &[]),
        ("throttleWithRedis/predis", &[]),
    ];
    compare(Language::Php, &scenarios);
}

fn compare(language: Language, scenarios: &[(&str, &[Steps])]) {
    let Some(redis) = RedisServer::start() else { return };
    let node = Home::with_config("resp: 127.0.0.1:0").start();

    let applications = [&redis.address, &node.resp()].map(|address| Application::start(language, address, LIMIT));
    let [Some(mut on_redis), Some(mut on_tollgate)] = applications else { return };
    for (library, steps) in scenarios {
        for (request, statuses) in OVER_THE_LIMIT.iter().chain(steps.iter().copied().flatten()) {
            for expected in statuses.split(' ') {
                let response = on_redis.call(library, request);
                assert_eq!(status(&response), expected, "{library} {request} on Redis: {response}");
                assert_eq!(on_tollgate.call(library, request), response, "{library} {request}");
            }
        }
    }

    let libraries: Vec<_> = scenarios.iter().map(|(library, _)| *library).collect();
    std::thread::scope(|scope| {
        scope.spawn(|| check_next_window(&mut on_redis, &libraries));
        check_next_window(&mut on_tollgate, &libraries);
    });

    // No handshake and no request was reported as unsupported.
    drop(on_tollgate);
    let (_, log, _) = node.stop();
    assert!(!log.contains("rejected Redis command"), "{log}");
}

/// Checks that a denial ends with its window. The number of requests until then depends on the timing.
fn check_next_window(application: &mut Application, libraries: &[&str]) {
    for awaited in ["429", "200"] {
        for library in libraries {
            let request = || {
                let response = application.call(library, "brief ann");
                assert!(["200", "429"].contains(&status(&response)), "{library}: {response}");
                response
            };
            until(request, |response| status(response) == awaited);
        }
    }
}
