//! Tests that a rename is an edit, and that the person at a terminal cannot miss a file that is not applied.

use std::fs::{self, File};
use std::process::Stdio;
use std::time::{Duration, UNIX_EPOCH};

use rustix::process::Signal;
use serde_json::json;
use tollgate_test_support::binary;
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::programs::tool;

const FIRST: &str = "limits:\n  - {name: search, by: user, rate: 3/h}\n";
const OTHER: &str = "limits:\n  - {name: login, match: {path: /login}, by: ip, rate: 5/min}\n";

/// Shell functions for the node of a [`Home`]. `finish` stops the node, and `shown` waits for a text on the terminal.
const FUNCTIONS: &str = r#"
SERVE="$TOLLGATE serve --http 127.0.0.1:0 --data $DATA"
ask() { "$TOLLGATE" "$@" --url "unix:$DATA/admin.sock"; }
ready() { until ask health --ready > /dev/null 2>&1; do sleep 0.1; done; }
shown() { until grep -q "$1" screen; do sleep 0.1; done; }
finish() { kill $node; wait $node; }
"#;

/// Runs shell commands in a pseudo-terminal, and returns what it has shown.
fn in_terminal(home: &Home, commands: &str) -> Option<String> {
    fs::write(home.path().join("commands"), format!("{FUNCTIONS}{commands}\n")).expect("a writable directory");
    drop(tool("script")?);
    let mut terminal = tool("timeout")?;
    terminal.args(["120", "script", "--quiet", "--flush", "--return", "--command", "bash commands; exit $?", "screen"]);
    terminal.current_dir(home.path()).env_remove("NOTIFY_SOCKET").env("SHELL", "/bin/sh");
    terminal.env("TOLLGATE", binary::path()).env("DATA", home.data()).env("CONFIG", home.config());
    let output = terminal.stdin(Stdio::null()).output().expect("the terminal starts");
    let shown = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{}:\n{shown}", output.status);
    Some(shown)
}

/// Returns the home of a node that has run with [`FIRST`], and whose file is now [`OTHER`].
fn with_other_file() -> Home {
    let (_, _, home) = Home::with_config(FIRST).start().stop();
    home.write_config(OTHER);
    home
}

async fn names(node: &Node) -> Vec<String> {
    let limits = node.get("/v1/limits").await.body["limits"].as_array().cloned().expect("a list");
    let names = limits.iter().map(|limit| limit["name"].as_str().expect("a name").to_owned());
    names.filter(|name| !["basic", "pro", "enterprise"].contains(&name.as_str())).collect()
}

#[tokio::test]
async fn renaming_the_only_limit_is_an_edit_on_reload_at_startup_and_in_a_check() {
    let limit = |name: &str, rate: u64| format!("limits:\n  - {{name: {name}, by: user, rate: {rate}/d}}\n");
    let mut node = Home::with_config(&limit("a", 3)).start();
    for (name, rate, restarts, left) in [("b", 3, false, 3), ("c", 5, false, 2), ("d", 5, true, 0), ("e", 9, true, 4)] {
        node.home.write_config(&limit(name, rate));
        let mut check = binary::tollgate();
        let check = check.args(["config", "check"]).arg(node.home.config()).env("TOLLGATE_DATA", node.home.data());
        let checked = String::from_utf8(check.output().expect("it runs").stdout).expect("text");
        assert!(checked.contains("is valid") && !checked.contains("not applied"), "{checked}");

        if restarts {
            node = node.stop().2.start();
        } else {
            node.signal(Signal::HUP);
            node.until_logged("reloaded configuration");
        }
        assert_eq!((names(&node).await, node.admitted("ann").await), (vec![name.to_owned()], left));
    }
}

#[tokio::test]
async fn renaming_the_only_tier_is_an_edit_but_falling_back_to_the_built_in_ones_is_not() {
    let node = Home::with_config("rate_limits:\n  gold: {requests_per_minute: 5}\n").start();
    node.home.write_config("rate_limits:\n  platinum: {requests_per_minute: 9}\n");
    let node = node.kill_and_restart();
    assert_eq!(names(&node).await, ["platinum"]);
    let answer = node.post("/v1/acquire", json!({"endpoint": "e", "labels": {"tier": "platinum"}})).await;
    assert_eq!(answer.body["remaining"], 8);

    node.home.write_config("# The volume is not mounted.\n");
    assert_eq!(names(&node.kill_and_restart()).await, ["platinum"]);
}

#[tokio::test]
async fn a_start_in_a_terminal_fails_and_names_both_ways_on() {
    let home = with_other_file();
    let commands = r#"
$SERVE --config $CONFIG; echo "foreground: $?"
$SERVE --config $CONFIG & wait $!; echo "background: $?"
$SERVE --config $CONFIG | cat; echo "piped: ${PIPESTATUS[0]}"
"#;
    let Some(shown) = in_terminal(&home, commands) else { return };
    for text in ["foreground: 2", "background: 2", "piped: 2", "is not applied", "`search`", "--force", "--data"] {
        assert!(shown.contains(text), "{text}:\n{shown}");
    }
    assert!(!shown.contains("listens on"), "{shown}");
    assert_eq!(names(&home.start_with(&["--force"])).await, ["login"]);
}

#[test]
fn a_start_in_a_terminal_fails_with_a_file_that_is_older_than_the_last() {
    let (_, _, home) = Home::with_config(FIRST).start().stop();
    home.write_config(&FIRST.replace("3/h", "1/h"));
    let file = File::options().write(true).open(home.config()).expect("it exists");
    file.set_modified(UNIX_EPOCH + Duration::from_secs(1_000)).expect("it is ours");
    let Some(shown) = in_terminal(&home, r#"$SERVE --config $CONFIG; echo "exit: $?""#) else { return };
    assert!(shown.contains("exit: 2") && shown.contains("tollgate: the configuration file is older"), "{shown}");
}

#[test]
fn a_node_that_must_go_on_enforces_its_limits_and_warns_on_the_terminal() {
    let home = with_other_file();
    for start in ["$SERVE --config $CONFIG > log 2>&1", "NOTIFY_SOCKET=$PWD/none $SERVE --config $CONFIG", "$SERVE"] {
        let commands = format!("{start} &\nnode=$!; ready; shown 'WARNING: This node'; ask limits | cat; finish");
        let Some(shown) = in_terminal(&home, &commands) else { return };
        let (_, after) = shown.split_once("WARNING: This node enforces its earlier limits").expect(&shown);
        assert!(after.contains("not applied") && after.contains("\nsearch ") && !after.contains("login"), "{shown}");
    }
    let log = fs::read_to_string(home.path().join("log")).expect("the first start wrote it");
    assert!(log.contains("WARNING: This node enforces its earlier limits"), "{log}");
}

#[test]
fn a_failed_reload_appears_on_the_terminal_wherever_the_log_goes() {
    let home = Home::with_config(FIRST);
    let commands = format!(
        "$SERVE --config $CONFIG > log 2>&1 &
node=$!; ready
printf '{OTHER}' > $CONFIG; kill -HUP $node; shown 'is not applied'
echo 'port: 80' > $CONFIG; kill -HUP $node; shown 'unknown key'
finish"
    );
    let Some(shown) = in_terminal(&home, &commands) else { return };
    assert_eq!(shown.matches("WARNING: The reload has failed").count(), 2, "{shown}");
}
