//! The Debian package, installed in a minimal system that systemd-nspawn boots.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;
use tollgate_test_support::programs::search_path;
use tollgate_test_support::{binary, repository};

use crate::files::deployed;
use crate::network::Network;
use crate::tools::{Process, run, scratch, shell, try_run, until, until_success};

/// A booted copy of `target/debian-root`, which is shut down when dropped.
struct System {
    nspawn: Process,
    control_groups: Vec<PathBuf>,
    _root: TempDir,
}

impl System {
    /// Boots it with the package as `/tollgate.deb`.
    fn boot(package: &Path, network: &Network) -> Self {
        let root = scratch();
        run(Command::new("cp").arg("-aT").arg(repository("target/debian-root")).arg(root.path()));
        run(Command::new("cp").arg(package).arg(root.path().join("tollgate.deb")));

        // systemd-nspawn takes over its control group, so it gets a new one in each hierarchy that systemd uses.
        let name = format!("tollgate-{:08x}", fastrand::u32(..));
        let hierarchies = ["/sys/fs/cgroup", "/sys/fs/cgroup/systemd", "/sys/fs/cgroup/unified"].map(Path::new);
        let mounted = hierarchies.iter().filter(|hierarchy| hierarchy.join("cgroup.procs").exists());
        let control_groups: Vec<_> = mounted.map(|hierarchy| hierarchy.join(&name)).collect();
        let mut boot = shell(
            r#"for group; do mkdir "$group"; echo $$ >"$group/cgroup.procs"; done
            exec systemd-nspawn --boot --directory "$ROOT" --machine "$NAME" --network-namespace-path "$NETWORK" \
                --register=no --keep-unit --link-journal=no"#,
        );
        boot.args(&control_groups).env("ROOT", root.path()).env("NAME", name).env("NETWORK", network.hub_path());

        let system = Self { nspawn: Process::start(&mut boot), control_groups, _root: root };
        until_success(&mut system.shell("systemctl is-active multi-user.target"));
        system
    }

    /// A script that runs as root inside the system.
    fn shell(&self, script: &str) -> Command {
        let mut command = shell(
            r#"init=$(pgrep --parent "$1" --exact systemd)
            exec nsenter --all --target "$init" env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin sh -exc "$2""#,
        );
        command.args([&self.nspawn.id().to_string(), script]);
        command
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        run(&mut self.shell(script))
    }

    fn property(&self, name: &str) -> String {
        self.run(&format!("systemctl show --value --property {name} tollgate")).trim().to_owned()
    }
}

impl Drop for System {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", try_run(&mut self.shell("journalctl --unit tollgate")).unwrap_or_default());
        }
        self.nspawn.terminate();
        for group in &self.control_groups {
            drop(try_run(Command::new("find").arg(group).args(["-type", "d", "-delete"])));
        }
    }
}

#[test]
#[ignore = "needs cargo-deb and a Debian system to boot: cargo xtask test --all"]
fn the_package_installs_a_service_that_reloads_restarts_upgrades_and_is_purged() {
    let Some(network) = Network::new() else { return };
    let folder = scratch();
    let package = folder.path().join("tollgate.deb");
    let mut build = Command::new(deployed("debian/build.sh"));
    build
        .env("PATH", search_path())
        .env("TOLLGATE_BIN", std::env::var_os("TOLLGATE_BIN").unwrap_or_else(|| binary::path().into()));
    run(build.args(["--fast", "--compress-system", "--compress-type=gzip", "--output"]).arg(&package));

    let system = System::boot(&package, &network);
    check_installation(&system);
    check_credentials_and_reload(&system);
    check_crash_and_upgrade(&system);

    system.run("dpkg --purge tollgate; test ! -e /etc/tollgate/tollgate.yaml");
    assert_eq!(system.property("ActiveState"), "inactive");
    system.run("test -s /etc/tollgate/credentials/master.key; test -d /var/lib/tollgate/");
}

fn check_installation(system: &System) {
    // No waiting: the installation returns once the node has told systemd that it is ready.
    system.run("timeout 300 dpkg --install /tollgate.deb; tollgate health --ready; systemctl is-enabled tollgate");
    let status = system.run(&format!("cat /proc/{}/status", system.property("MainPID")));
    assert!(!status.contains("Uid:\t0") && status.contains("CapBnd:\t0000000000000000"), "{status}");

    system.run(
        "cd /usr/share
        zgrep -q '^.TH' man/man1/tollgate.1.gz
        zgrep -q '^.TH' man/man1/tollgate-serve.1.gz
        bash -ec '. bash-completion/completions/tollgate; complete -p tollgate'
        grep -q '#compdef tollgate' zsh/vendor-completions/_tollgate
        grep -q 'complete -c tollgate' fish/vendor_completions.d/tollgate.fish",
    );
}

fn check_credentials_and_reload(system: &System) {
    system.run(
        "cd /etc/tollgate
        printf %064d 7 >credentials/master.key
        echo http://127.0.0.1:9/ >credentials/slack
        echo 'alerts: {receivers: {slack: {url_file: /run/credentials/tollgate.service/secret_slack}}}' >>tollgate.yaml
        echo 'cluster: {deadline: 10s}' >>tollgate.yaml
        systemctl restart tollgate
        systemctl start tollgate-backup
        tollgate backup --verify /var/lib/tollgate-backup",
    );
    let process = system.property("MainPID");

    system.run("echo 'limts: [{name: daily, rate: 1, per: 1d, burst_limit: 1}]' >>/etc/tollgate/tollgate.yaml");
    system.run("systemctl reload tollgate");
    until_success(&mut system.shell("journalctl --unit tollgate | grep limts"));
    assert!(system.run("dpkg --install /tollgate.deb 2>&1").contains("the old version keeps running"));
    system.run("sed -i s/limts/limits/ /etc/tollgate/tollgate.yaml; systemctl reload tollgate");
    until_success(&mut system.shell("tollgate limits list --url unix:/var/lib/tollgate/admin.sock | grep daily"));
    assert_eq!(system.property("MainPID"), process);
}

fn check_crash_and_upgrade(system: &System) {
    let acquire = || system.run("tollgate acquire search >&2 && echo 0 || echo $?");
    assert_eq!(acquire(), "0\n");

    for event in ["systemctl kill --signal KILL tollgate", "dpkg --install /tollgate.deb"] {
        let before = system.property("MainPID");
        system.run(event);
        until(|| system.property("MainPID"), |process| *process != before && process != "0");
        until_success(&mut system.shell("systemctl is-active tollgate"));
        assert_eq!(acquire(), "1\n", "the limit and its spent bucket survive `{event}`");
    }
}
