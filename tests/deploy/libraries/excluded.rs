//! A library that needs more than numbers does not work, and the node reports it.

use tollgate_test_support::binary::tollgate;
use tollgate_test_support::node::{Home, Node};

use super::application::{Application, Language, status};
use crate::tools::until;

#[test]
fn the_moving_window_of_limits_fails_and_is_reported() {
    let node = Home::with_config("resp: 127.0.0.1:0").start();
    let Some(mut application) = Application::start(Language::Python, &node.resp(), 1) else { return };

    let response = application.call("limits/moving-window", "hit ann");
    assert_eq!(status(&response), "500");
    assert!(response.contains("sliding_window"), "the error does not point to the recipe: {response}");
    check_reported(node, &["LINDEX", "redis-py"]);
}

#[test]
fn libraries_that_log_hits_in_a_sorted_set_fail_and_are_reported() {
    let libraries = [
        (Language::Node, "koa-ratelimit", ["ZADD", "ioredis"]),
        (Language::Python, "PyrateLimiter/RedisBucket", ["ZREMRANGEBYSCORE", "redis-py"]),
    ];
    for (language, library, names) in libraries {
        let node = Home::with_config("resp: 127.0.0.1:0").start();
        let Some(mut application) = Application::start(language, &node.resp(), 1) else { return };

        assert_eq!(status(&application.call(library, "hit ann")), "500", "{library}");
        check_reported(node, &names);
    }
}

#[test]
#[ignore = "needs PHP: cargo xtask test --all"]
fn debian_the_funnel_of_laravel_runs_no_job_and_is_reported() {
    let node = Home::with_config("resp: 127.0.0.1:0").start();
    let Some(mut application) = Application::start(Language::Php, &node.resp(), 1) else { return };

    assert_eq!(application.call("Redis::throttle/phpredis", "funnel ann"), "429");
    assert_eq!(status(&application.call("Redis::throttle/predis", "funnel ann")), "500");
    check_reported(node, &["SET", "127.0.0.1"]);
}

#[test]
#[ignore = "needs PHP: cargo xtask test --all"]
fn debian_symfony_admits_everything_and_is_reported() {
    let node = Home::with_config("resp: 127.0.0.1:0").start();
    let Some(mut application) = Application::start(Language::Php, &node.resp(), 1) else { return };

    assert_eq!([(); 3].map(|()| application.call("Symfony", "hit ann")), ["200"; 3]);
    check_reported(node, &["SETEX", "127.0.0.1"]);
}

/// Checks that `doctor` and the log name the command and the client.
fn check_reported(node: Node, names: &[&str]) {
    let has_names = |text: &str| text.lines().any(|line| names.iter().all(|name| line.contains(name)));
    let doctor = || tollgate().args(["doctor", "--url", &node.url]).output().expect("the binary starts").stdout;
    until(|| String::from_utf8_lossy(&doctor()).into_owned(), |findings| has_names(findings));

    let (_, log, _) = node.stop();
    assert!(has_names(&log), "{log}");
}
