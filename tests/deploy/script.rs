//! Tests `deploy.sh` on a machine without a container engine.

use std::process::Command;

use tempfile::TempDir;
use tollgate_test_support::binary;
use tollgate_test_support::programs::tool;

use crate::files::deployed;
use crate::network::Network;
use crate::tools::{run, scratch, shell, try_run, until_success};

/// A machine whose local nodes are stopped when it is dropped.
struct Machine {
    network: Network,
    data: TempDir,
}

impl Machine {
    fn new() -> Option<Self> {
        Some(Self { network: Network::new()?, data: scratch() })
    }

    fn deploy(&self) -> Command {
        let mut command = self.network.command(deployed("deploy.sh"));
        command.env("DOCKER_HOST", "unix:///nonexistent").env("TOLLGATE_BIN", binary::path());
        command.env("TOLLGATE_LOCAL_DATA", self.data.path()).env("TOLLGATE_CLUSTER__DEADLINE", "10s");
        command
    }

    fn process_ids(&self) -> Result<String, String> {
        try_run(shell("cat *.pid").current_dir(&self.data))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        drop(try_run(self.deploy().arg("--down")));
    }
}

#[test]
fn without_an_engine_it_starts_three_local_nodes_once_and_says_so() {
    let Some(machine) = Machine::new() else { return };
    let output = run(&mut machine.deploy());
    assert!(output.contains("three local nodes instead"), "{output}");
    let started = machine.process_ids().expect("nodes were started");
    assert_eq!(started.lines().count(), 3);

    let advice = output.lines().find_map(|line| line.trim().strip_prefix("Try it:")).expect("it says what to do next");
    let mut request = machine.network.command("sh");
    request.args(["-c", &format!("{advice} --fail")]);
    assert!(until_success(&mut request).contains(r#""name":"pro""#));

    run(&mut machine.deploy());
    assert_eq!(machine.process_ids(), Ok(started));

    run(machine.deploy().arg("--down"));
    assert!(try_run(&mut request).is_err());
    run(machine.deploy().arg("--down"));
}

#[test]
fn production_and_unknown_options_start_no_local_nodes() {
    let Some(machine) = Machine::new() else { return };
    for (option, message) in [("--prod", "needs a running container engine"), ("--production", "usage:")] {
        let output = try_run(machine.deploy().arg(option)).expect_err("it refuses");
        assert!(output.contains(message), "{output}");
        assert!(machine.process_ids().is_err());
    }
}

#[test]
fn shellcheck_finds_nothing_in_the_scripts() {
    let Some(mut shellcheck) = tool("shellcheck") else { return };
    let scripts = [
        "deploy.sh",
        "dist.sh",
        "compose/make-secrets.sh",
        "debian/build.sh",
        "debian/postinst",
        "debian/postrm",
        "openapi/generate.sh",
    ];
    run(shellcheck.arg("--external-sources").args(scripts.map(deployed)));
}
