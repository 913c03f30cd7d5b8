//! Tests `deploy.sh` on a machine without a container engine.

use std::process::Command;

use tempfile::TempDir;
use tollgate_test_support::binary;
use tollgate_test_support::programs::tool;

use crate::files::deployed;
use crate::network::Network;
use crate::tools::{copy_of_deploy, fake_program, run, scratch, shell, try_run, until_success, write};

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
        "optimize.sh",
        "compose/make-secrets.sh",
        "debian/build.sh",
        "debian/postinst",
        "debian/postrm",
        "helm/tollgate/files/topology.sh",
        "kustomize/apply.sh",
        "openapi/generate.sh",
    ];
    run(shellcheck.arg("--external-sources").args(scripts.map(deployed)));
}

#[test]
fn luacheck_finds_nothing_in_the_haproxy_action() {
    let Some(mut luacheck) = tool("luacheck") else { return };
    run(luacheck.arg(deployed("haproxy/tollgate.lua")).args(["--std", "lua53", "--read-globals", "core"]));
}

#[test]
fn containers_mount_a_checked_copy_that_a_later_typo_does_not_reach() {
    let folder = copy_of_deploy();
    let docker = r#"case $* in
        *'config check'*) exec env -i "$BINARY" config check "$NODE_CONFIG" ;;
        *' up '*) echo "$NODE_CONFIG" >mounted ;;
        esac"#;
    fake_program(folder.path(), "curl", r#"echo '"degraded":false'"#);
    let path = fake_program(folder.path(), "docker", docker);
    let in_folder =
        |script| try_run(shell(script).env("PATH", &path).env("BINARY", binary::path()).current_dir(&folder));

    let (first, typo, second) = ("max_buckets: 1000", "max_bukets: 2000", "max_buckets: 2000");
    for (config, mounted) in [(first, first), (typo, first), (second, second)] {
        write(&folder.path().join("deploy/compose/tollgate.yaml"), config);
        let deployed = in_folder("deploy/deploy.sh");
        assert_eq!(deployed.is_ok(), config != typo, "{deployed:?}");
        assert_eq!(in_folder(r#"cat "$(cat mounted)""#).as_deref(), Ok(mounted));
    }
    assert_eq!(in_folder("cat deploy/compose/revisions/*/*").as_deref(), Ok(second));
}
