//! Lints the Dockerfile, then builds and runs the container image.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;
use tollgate_test_support::programs::tool;
use tollgate_test_support::repository;

use crate::container::ContainerSpec;
use crate::dockerfile::Dockerfile;
use crate::files::{deployed, read};
use crate::network::{HUB, Network};
use crate::tools::{Process, run, scratch, shell, try_run, until_success};

const MAX_IMAGE_BYTES: u64 = 60_000_000;

/// Constant, so that a new commit alone rebuilds nothing.
const COMMIT: &str = "0123456789abcdef0123456789abcdef01234567";

#[test]
fn hadolint_finds_nothing_in_the_dockerfile() {
    let Some(mut hadolint) = tool("hadolint") else { return };
    run(hadolint.args(["--failure-threshold", "style"]).arg(deployed("docker/Dockerfile")));
}

#[test]
fn the_build_stage_has_the_whole_workspace_and_its_compiler() {
    let work = scratch();
    Dockerfile::read().copy_sources(work.path());
    run(Command::new(env!("CARGO")).args(["tree", "--locked", "--offline", "--depth=0"]).current_dir(&work));
    assert!(read("docker/Dockerfile").contains(concat!(" rust:", env!("CARGO_PKG_RUST_VERSION"), ".")));
}

#[test]
fn a_prebuilt_binary_is_packaged_without_compiling() {
    let (dockerfile, work) = (Dockerfile::read(), scratch());
    run(shell("mkdir -p prebuilt/test && echo optimized >prebuilt/test/tollgate").current_dir(&work));
    dockerfile.build(work.path(), &BTreeMap::from([("BUILDARCH", "amd64"), ("TARGETARCH", "test"), ("PREBUILT", "1")]));

    let packaged = run(shell("test -x rootfs/usr/bin/tollgate && cat rootfs/usr/bin/tollgate").current_dir(&work));
    assert_eq!(packaged.trim(), "optimized");
    assert!(!work.path().join("target").exists());
}

#[test]
#[ignore = "needs a full optimised build: cargo xtask test --all"]
fn the_dockerfile_builds_a_small_static_image_that_serves_and_resolves_names() {
    let Some(mut network) = Network::new() else { return };
    let dockerfile = Dockerfile::read();

    // Only cargo's output stays from the last run.
    let work = repository("target/image");
    run(shell(r#"mkdir -p "$1"; find "$1" -mindepth 1 -maxdepth 1 ! -name target -exec rm -r {} +"#).arg(&work));
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let arguments = [("BUILDARCH", architecture), ("TARGETARCH", architecture), ("SOURCE_COMMIT", COMMIT)];
    dockerfile.build(&work, &BTreeMap::from(arguments));
    let root = scratch();
    dockerfile.assemble(&work, root.path());

    check_files(root.path());
    check_debug_information(&work.join("target/distribution"));
    check_in_bare_chroot(&dockerfile, root.path(), &network);
    check_name_resolution(&dockerfile, root, &mut network);
}

fn check_files(root: &Path) {
    let ldd = try_run(Command::new("ldd").arg(root.join("usr/bin/tollgate"))).unwrap_or_else(|output| output);
    assert!(ldd.contains("statically linked") || ldd.contains("not a dynamic executable"), "{ldd}");

    let bytes: u64 = run(shell("du -sb . | cut -f1").current_dir(root)).trim().parse().expect("it is a number");
    eprintln!("the image has {bytes} bytes");
    assert!(bytes <= MAX_IMAGE_BYTES);

    run(shell(r#"grep -q 'BEGIN CERTIFICATE' ".$1""#).arg(Dockerfile::CA_ROOTS).current_dir(root));
    assert_eq!(run(shell("find . -mindepth 1 -newermt @0").current_dir(root)), "", "files with the time of the build");
}

fn check_debug_information(distribution: &Path) {
    let sections = run(shell("readelf --sections --wide tollgate").current_dir(distribution));
    assert!(!sections.contains(".symtab") && !sections.contains(".debug_line"), "{sections}");

    let script = "addr2line -i -e tollgate $(nm -C tollgate.debug | grep ' tollgate::main$' | cut -d' ' -f1)";
    let line = run(shell(script).current_dir(distribution));
    assert!(line.contains("crates/tollgate/src/main.rs:"), "{line}");
}

fn default_container(dockerfile: &Dockerfile) -> ContainerSpec {
    let mut spec = ContainerSpec::default();
    dockerfile.last("USER").clone_into(&mut spec.user);
    spec.environment = dockerfile.environment();
    spec.command = [dockerfile.command("ENTRYPOINT"), dockerfile.command("CMD")].concat();
    spec
}

/// The image's files alone, without even /proc and /dev.
fn check_in_bare_chroot(dockerfile: &Dockerfile, root: &Path, network: &Network) {
    let spec = default_container(dockerfile);
    let inside = || {
        let mut command = network.command("setpriv");
        spec.chroot(command.arg("--no-new-privs"), root);
        command
    };
    assert!(run(inside().args(["tollgate", "version", "--json"])).contains(&COMMIT[..7]));

    let health_check = dockerfile.command("HEALTHCHECK");
    assert!(try_run(inside().args(&health_check)).is_err(), "healthy without a node");
    let mut node = Process::start(inside().args(&spec.command));
    until_success(inside().args(&health_check));
    assert_ne!(run(shell("ps -o uid= -p $1").arg(node.id().to_string())).trim(), "0");
    assert!(node.terminate());
}

fn check_name_resolution(dockerfile: &Dockerfile, root: TempDir, network: &mut Network) {
    let mut spec = default_container(dockerfile);
    let volume = scratch();
    run(Command::new("chown").arg(&spec.user).arg(volume.path()));
    spec.mount(volume.path(), dockerfile.last("VOLUME"), true);
    let node = spec.start_in(root, network, "in-hosts.test");
    until_success(&mut node.exec(dockerfile.command("HEALTHCHECK")));
    let token = run(Command::new("cat").arg(volume.path().join("node/admin.token")));
    let request = ["--oauth2-bearer", token.trim(), "http://in-hosts.test:8080/v1/acquire"];
    assert!(network.spend("in-hosts.test", &request, 1) < 9);

    let ask = |name| node.exec(["tollgate", "health", "--url", &format!("http://{name}:8080")]);
    until_success(&mut ask("in-hosts.test"));
    assert!(try_run(&mut ask("in-dns.test")).is_err(), "resolved without a name server");

    let mut dnsmasq = network.command("dnsmasq");
    dnsmasq.args(["--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--local=/test/", "--listen-address", HUB]);
    dnsmasq.arg(format!("--host-record=in-dns.test,{}", network.address("in-hosts.test")));
    let _name_server = Process::start(&mut dnsmasq);
    until_success(&mut ask("in-dns.test"));
}
