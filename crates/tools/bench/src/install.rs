//! Installs pinned versions of the peers under `target/peers`.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use xtask::command::{cargo, run};
use xtask::prepare::target;

/// The benchmark uses `INCREX`, which the Redis of most distributions lacks.
pub(crate) const REDIS_VERSION: &str = "8.8.0";
pub(crate) const THROTTLECRAB_VERSION: &str = "0.4.40";
pub(crate) const NGINX_VERSION: &str = "1.31.1";
const PROTOBUF_VERSION: &str = "7.35.1";

/// The path of `redis-server`. `redis-cli` is beside it.
pub(crate) fn redis() -> Result<PathBuf> {
    conda_program("redis-server", REDIS_VERSION, "bin/redis-server")
}

/// The path of `nginx`.
pub(crate) fn nginx() -> Result<PathBuf> {
    conda_program("nginx", NGINX_VERSION, "sbin/nginx")
}

/// The path of `throttlecrab-server`, built with cargo's release profile.
pub(crate) fn throttlecrab() -> Result<PathBuf> {
    let root = folder("throttlecrab-server", THROTTLECRAB_VERSION);
    let program = root.join("bin/throttlecrab-server");
    if !program.is_file() {
        let protoc = conda_program("libprotobuf", PROTOBUF_VERSION, "bin/protoc")?;
        let mut install = cargo(["install", "--quiet", "--locked", "throttlecrab-server"]);
        run(install.args(["--version", THROTTLECRAB_VERSION, "--root"]).arg(root).env("PROTOC", protoc))?;
    }
    Ok(program)
}

fn conda_program(package: &str, version: &str, path: &str) -> Result<PathBuf> {
    let prefix = folder(package, version);
    let program = prefix.join(path);
    if !program.is_file() {
        let mut create = Command::new("micromamba");
        create.args(["create", "-q", "-y", "-c", "conda-forge", "-p"]).arg(prefix).arg(format!("{package}={version}"));
        run(create).with_context(|| format!("failed to install {package} {version}, which needs micromamba"))?;
    }
    Ok(program)
}

fn folder(package: &str, version: &str) -> PathBuf {
    target().join("peers").join(format!("{package}-{version}"))
}
