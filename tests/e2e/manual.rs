//! Runs the examples of the manual as a reader would: the `sh` blocks of a page in order, in one shell.
//!
//! Each page gets its own network and process namespaces. It can use the documented ports, and its background processes
//! end with it.

use std::fs;
use std::process::Command;

use tollgate_test_support::manual::{CodeBlock, code_blocks, pages};
use tollgate_test_support::programs::{find, python, search_path, succeeds};
use tollgate_test_support::{binary, repository, require};

const NAMESPACES: [&str; 5] = ["--net", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// Stops at the first failing command. curl succeeds on any HTTP status, so a wrapper records the errors.
const PRELUDE: &str = r#"
set -euo pipefail
trap 'echo "failed: $BASH_COMMAND"' ERR
exec 2>&1
ip link set lo up
touch http-errors
curl() {
    command curl --dump-header headers "$@" || return
    # The pages wait for their mock servers with a request that has no route.
    [[ $* == *:9??? ]] || awk '/^HTTP/ && $2 >= 400 {print $2}' headers >> http-errors
}
"#;

/// The prerequisites that pages state in prose.
const NODE: &str = "tollgate serve &\nuntil tollgate health --ready; do sleep 0.2; done\n";
const PROVIDER: &str = "tollgate example-provider &
until curl -s http://127.0.0.1:9555; do sleep 0.2; done
tollgate providers add example --base-url http://127.0.0.1:9555/v1 --tpm 10000\n";

/// Defines a test for each page, and the list of those pages.
macro_rules! examples {
    ($($name:ident: $page:literal, after $setup:expr, prints $printed:expr, errors $errors:expr;)+) => {
        const TESTED: &[&str] = &[$($page),+];
        $(#[test]
        fn $name() {
            check($page, &$setup, &$printed, &$errors);
        })+
    };
}

examples! {
    quickstart: "docs/quickstart.md", after [], prints ["0/2", "exit 1", "chat.completion"], errors ["429"];
    adaptive_batching: "docs/guides/adaptive-batching.md", after [NODE], prints [r#""granted":3"#], errors [];
    api_plans: "docs/guides/api-plans.md", after [], prints ["99000/100000", "500 of 1500 left", "login 429", r#""used":1000"#], errors ["429", "429"];
    batch_jobs: "docs/guides/batch-jobs.md", after [NODE, PROVIDER], prints ["row-2", "succeeded", "Summarise Arrived"], errors [];
    budgets: "docs/guides/budgets.md", after [NODE, PROVIDER], prints ["chat.completion", "$800.00/month", "TOTAL", "nothing to correct", "/100000"], errors [];
    console: "docs/guides/console.md", after [NODE], prints ["tg_", "POST /v1/acquire"], errors [];
    gateways: "docs/guides/gateways.md", after [], prints [r#""login";r=4"#, r#""limitRemaining":99"#], errors [];
    limits: "docs/guides/limits.md", after [], prints ["3 newly denied", "20 allowed", "10 denied", "settled", "request/daily"], errors [];
    llm_proxy: "docs/guides/llm-proxy.md", after [NODE], prints ["chat.completion", "x-tollgate-provider: example", "example-large"], errors [];
    migration: "docs/guides/migration.md", after [], prints ["[1, 2, 3]"], errors [];
    optimiser: "docs/guides/optimiser.md", after [NODE], prints ["invalidated", "wrote report.json"], errors [];
    python_package: "docs/guides/python.md", after [], prints ["\n200\n"], errors ["429"];
    redis_clients: "docs/guides/redis-clients.md", after [], prints ["would delete 1 of 2 counters", "0,16,", "1,1\n1\n", "1,99,0,", "30,10,20,0", "1,4,0,"], errors [];
    cluster: "docs/operations/cluster.md", after [], prints ["127.0.0.1:9103"], errors [];
    monitoring: "docs/operations/monitoring.md", after [], prints ["runbook.md#breaches", "exit 1"], errors [];
    recovery: "docs/operations/recovery.md", after [], prints ["holds a new cluster", "resumed the cluster", "completed  40        40", "$19.875"], errors [];
    security: "docs/operations/security.md", after [], prints [r#""name":"basic""#], errors ["401"];
}

fn check(page: &str, setup: &[&str], printed: &[&str], http_errors: &[&str]) {
    let blocks = code_blocks(page);
    let Some((output, errors)) = script(&blocks).and_then(|script| run(&(setup.concat() + &script))) else { return };
    assert_eq!(errors.lines().collect::<Vec<_>>(), http_errors, "{output}");
    assert!(!output.contains("fallback started"), "the Python client did not reach the node:\n{output}");
    for text in printed {
        assert!(output.contains(text), "{text:?} is not in the output:\n{output}");
    }

    // A `text` block after a script shows its output.
    let shown = blocks.windows(2).filter(|pair| pair[0].language == "sh" && pair[1].language == "text");
    for line in shown.flat_map(|pair| pair[1].code.lines()).filter(|line| *line != "…") {
        assert!(words(&output).contains(&words(line)), "{line:?} is not in the output:\n{output}");
    }
}

/// Returns the words of a text without the numbers and durations, which vary between runs.
fn words(text: &str) -> String {
    let words = text.split_whitespace().filter(|word| !word.starts_with(|letter: char| letter.is_ascii_digit()));
    words.collect::<Vec<_>>().join(" ")
}

/// Joins the shell examples and those that use a provider's SDK. The Python package tests its own examples.
fn script(blocks: &[CodeBlock]) -> Option<String> {
    let mut script = String::new();
    for CodeBlock { language, code } in blocks {
        if language == "sh" {
            // The test machine is saturated, so the middleware needs more than its default timeout.
            script += &code.replace("limit(2, ", "limit(2, timeout=30, ");
        } else if language == "python" && code.contains("import openai") {
            let interpreter = python("python", &["openai", "anthropic"])?;
            script += &format!("'{}' - <<'PYTHON'\n{code}PYTHON\n", interpreter.get_program().display());
        }
    }
    Some(script)
}

/// Runs a script, and returns its output and the HTTP error statuses that curl received.
fn run(script: &str) -> Option<(String, String)> {
    let isolated = succeeds(Command::new("unshare").args(NAMESPACES).args(["ip", "link"]));
    require(isolated.map_err(|error| format!("root and iproute2: {error}")))?;
    find("jq")?;
    let interpreter = python("python-client", &["tollgate", "uvicorn"])?;

    let folder = tempfile::tempdir().expect("a temporary directory");
    let programs = [binary::path(), interpreter.get_program().into()].map(|program| program.with_file_name(""));
    let path = std::env::join_paths(programs.into_iter().chain(std::env::split_paths(&search_path())));
    let mut shell = Command::new("timeout");
    shell.args(["--signal=KILL", "240", "unshare"]).args(NAMESPACES).args([
        "bash",
        "-c",
        &format!("{PRELUDE}{script}"),
    ]);
    shell.current_dir(&folder).env_clear().env("PATH", path.expect("no folder has a colon in its name"));
    // Other tests saturate the machine, and a late decision would be a 503.
    shell.env("TOLLGATE_CLUSTER__DEADLINE", "10s");
    shell.env("XDG_STATE_HOME", folder.path());

    let result = shell.output().expect("the shell starts");
    let output = String::from_utf8_lossy(&result.stdout).into_owned();
    assert!(result.status.success(), "{}:\n{output}", result.status);
    Some((output, fs::read_to_string(folder.path().join("http-errors")).expect("the prelude creates it")))
}

#[test]
fn the_limits_guide_and_then_the_gateway_guide_end_with_working_limits() {
    let pages = ["docs/guides/limits.md", "docs/guides/gateways.md"].map(|page| script(&code_blocks(page)));
    let logins = r#"for i in 1 2 3 4 5 6 7; do
    curl -s -o /dev/null -w 'login %{http_code}\n' http://127.0.0.1:8080/v1/forward_auth -H "Tollgate-Token: $TOLLGATE_TOKEN" \
        -H 'X-Forwarded-For: 192.0.2.8' -H 'X-Forwarded-Method: POST' -H 'X-Forwarded-Uri: /login'
done
"#;
    let [Some(limits), Some(gateways)] = pages else { return };
    let Some((output, _)) = run(&format!("{limits}{gateways}{logins}")) else { return };
    assert!(output.contains(&format!("{}login 429\n", "login 200\n".repeat(5))), "{output}");
    assert!(!output.contains("is not applied"), "{output}");
}

#[test]
fn every_guide_with_shell_examples_is_tested() {
    for page in pages().iter().filter(|page| page.starts_with("docs/guides/")) {
        let has_script = code_blocks(page).iter().any(|block| block.language == "sh");
        assert_eq!(has_script, TESTED.contains(&page.as_str()), "{page}");
    }
}

#[test]
fn every_configuration_example_is_valid() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).expect("the directory is writable");
    for secret in ["openai.key", "anthropic.key", "pagerduty", "webhook"] {
        write(secret, "example-secret");
    }
    write("slack", "https://slack.example/hook");
    write("smtp", "smtp://mail.example");

    let mut checked = 0;
    for page in pages() {
        // A block that configures another program names that program after `yaml`.
        for block in code_blocks(&page).iter().filter(|block| block.language == "yaml") {
            write("tollgate.yaml", &block.code.replace("/run/secrets/", ""));
            let result = succeeds(binary::tollgate().args(["config", "check", "tollgate.yaml"]).current_dir(&folder));
            assert_eq!(result, Ok(()), "{page}:\n{}", block.code);
            checked += 1;
        }
    }
    assert!(checked > 0, "no example was found");
}

/// `tests/deploy` compiles and runs the file.
#[test]
fn the_typescript_example_is_the_tested_file() {
    let shown = code_blocks("docs/guides/gateways.md").into_iter().find(|block| block.language == "ts");
    let tested = fs::read_to_string(repository("deploy/openapi/example.ts")).expect("the file exists");
    assert_eq!(shown.expect("the guide has the example").code, tested);
}
