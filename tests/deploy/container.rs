//! Containers without an engine: a read-only chroot with bind mounts, a user and a network namespace.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;
use tollgate_test_support::binary;

use crate::dockerfile::Dockerfile;
use crate::files::list;
use crate::network::Network;
use crate::tools::{Process, run, scratch, try_run, until, until_success, write};

/// The description of a container.
#[derive(Default)]
pub(crate) struct ContainerSpec {
    /// `UID:GID`.
    pub(crate) user: String,
    pub(crate) command: Vec<String>,
    pub(crate) environment: BTreeMap<String, String>,
    mounts: Vec<Mount>,
}

struct Mount {
    source: PathBuf,
    target: String,
    is_writable: bool,
}

impl ContainerSpec {
    /// A container that has one program of this machine, as `/usr/bin/NAME`, and its libraries.
    pub(crate) fn of_program(program: &Path, name: &str, user: &str) -> Self {
        let mut spec = Self { user: user.to_owned(), command: vec![name.to_owned()], ..Self::default() };
        spec.mount(program, &format!("/usr/bin/{name}"), false);
        let libraries = try_run(Command::new("ldd").arg(program)).unwrap_or_default();
        for library in libraries.split_whitespace().filter(|word| word.starts_with('/')) {
            spec.mount(Path::new(library), library, false);
        }
        spec
    }

    /// The image with the binary under test in place of the static one.
    pub(crate) fn of_tollgate() -> Self {
        let dockerfile = Dockerfile::read();
        let mut spec = Self::of_program(&binary::path(), "tollgate", dockerfile.last("USER"));
        spec.mount(Path::new(Dockerfile::CA_ROOTS), Dockerfile::CA_ROOTS, false);
        spec.command = dockerfile.command("ENTRYPOINT");
        spec.environment = dockerfile.environment();
        // A debug build on a busy machine would shed what it cannot decide in time.
        spec.environment.insert("TOLLGATE_CLUSTER__DEADLINE".into(), "10s".into());
        spec
    }

    pub(crate) fn mount(&mut self, source: &Path, target: &str, is_writable: bool) {
        assert!(source.exists(), "{} does not exist", source.display());
        self.mounts.push(Mount { source: source.to_owned(), target: target.to_owned(), is_writable });
    }

    /// Starts it as `host` of the network.
    pub(crate) fn start(self, network: &mut Network, host: &str) -> Container {
        self.start_in(scratch(), network, host)
    }

    /// Starts it on a root file system that has files already.
    pub(crate) fn start_in(mut self, root: TempDir, network: &mut Network, host: &str) -> Container {
        // An engine adds these to every container.
        let namespace = network.add_host(host);
        self.mount(&network.file("hosts"), "/etc/hosts", false);
        self.mount(&network.file("resolv.conf"), "/etc/resolv.conf", false);
        for path in ["/proc", "/dev/urandom"] {
            self.mount(Path::new(path), path, false);
        }

        // `ip netns exec` makes a mount namespace, so the mounts end with the process.
        let mut script = vec![format!("chmod 755 '{0}'; mount --bind -r '{0}' '{0}'", root.path().display())];
        for Mount { source, target, is_writable } in &self.mounts {
            let point = root.path().join(target.trim_start_matches('/'));
            if source.is_dir() {
                fs::create_dir_all(&point).expect("a mount point can be made");
            } else {
                write(&point, "");
            }
            let mode = if *is_writable { "-w" } else { "-r" };
            script.push(format!("mount --bind {mode} '{}' '{}'", source.display(), point.display()));
        }
        script.push(r#"exec "$@""#.to_owned());

        let mut command = Command::new("ip");
        command.args(["netns", "exec", &namespace, "sh", "-ec", &script.join("\n"), "sh"]);
        let process = Process::start(self.chroot(&mut command, root.path()).args(&self.command));
        Container { process, spec: self, root }
    }

    /// Appends the words that enter `root` with the container's user and environment.
    pub(crate) fn chroot<'a>(&self, command: &'a mut Command, root: &Path) -> &'a mut Command {
        command.args(["env", "-i"]).args(self.environment.iter().map(|(name, value)| format!("{name}={value}")));
        command.args(["/usr/sbin/chroot", "--groups=", "--userspec", &self.user]).arg(root)
    }
}

/// A running container.
pub(crate) struct Container {
    pub(crate) process: Process,
    spec: ContainerSpec,
    root: TempDir,
}

impl Container {
    /// A command inside it, like `docker exec`.
    pub(crate) fn exec(&self, words: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--mount", "--net", "--target", &self.process.id().to_string()]);
        self.spec.chroot(&mut command, self.root.path()).args(words);
        command
    }

    /// Waits until its node is in a ready cluster of exactly so many live nodes.
    pub(crate) fn until_cluster_of(&self, size: usize) {
        let status = || until_success(&mut self.exec(["tollgate", "cluster", "show", "--json"]));
        until(status, |status| {
            let status: Value = serde_json::from_str(status).expect("it prints JSON");
            let nodes = list(&status, "nodes");
            status["ready"] == true && nodes.len() == size && nodes.iter().all(|node| node["alive"] == true)
        });
    }
}

/// Creates the folder of a volume, with an owner (`UID:GID`) and a mode, unless it exists.
pub(crate) fn create_volume(folder: &Path, owner: &str, mode: &str) {
    let (user, group) = owner.split_once(':').expect("an owner is UID:GID");
    if !folder.exists() {
        run(Command::new("install").args(["-d", "-o", user, "-g", group, "-m", mode]).arg(folder));
    }
}
