//! Runs Traefik with its `rateLimit` middleware, which keeps a token bucket in a Redis hash.

use std::process::Command;

use tempfile::TempDir;
use tollgate_test_support::free_port;

use crate::tools::{Process, gateway_program, run, scratch, until_success, write};

/// A route and a middleware for each operation. The service of `/ping` responds with 200 to every path.
const CONFIG: &str = "
http:
  routers:
    ping: {rule: Path(`/ping`), service: ping@internal}
    hit: {rule: Path(`/hit`), service: ping@internal, middlewares: [hit]}
    brief: {rule: Path(`/brief`), service: ping@internal, middlewares: [brief]}
  middlewares:
    hit:
      rateLimit:
        average: 1
        period: 1h
        burst: LIMIT
        sourceCriterion: {requestHeaderName: X-User}
        redis: {endpoints: ['ADDRESS'], readTimeout: 5s}
    brief:
      rateLimit:
        average: 1
        sourceCriterion: {requestHeaderName: X-User}
        redis: {endpoints: ['ADDRESS']}
";

/// A running Traefik, which is killed when dropped.
pub(super) struct Traefik {
    address: String,
    _process: Process,
    _folder: TempDir,
}

impl Traefik {
    /// Requires Traefik, and starts one that counts at a host and port.
    pub(super) fn start(redis: &str, limit: usize) -> Option<Self> {
        let (mut command, folder) = (Command::new(gateway_program("traefik")?), scratch());
        let address = format!("127.0.0.1:{}", free_port());
        write(
            &folder.path().join("config.yaml"),
            CONFIG.replace("LIMIT", &limit.to_string()).replace("ADDRESS", redis),
        );
        command
            .args(["--global.checknewversion=false", "--global.sendanonymoususage=false", "--ping.manualrouting=true"])
            .args(["--providers.file.filename=config.yaml", "--providers.providersthrottleduration=1ms"])
            .arg(format!("--entrypoints.web.address={address}"));

        let traefik = Self { address, _process: Process::start(command.current_dir(&folder)), _folder: folder };
        until_success(traefik.curl("ping").arg("--fail"));
        Some(traefik)
    }

    /// Sends an operation and its user, and returns the status and the hours of `Retry-After`.
    pub(super) fn call(&self, request: &str) -> String {
        let (operation, user) = request.split_once(' ').expect("a request names its user");
        let options = ["--header", &format!("X-User: {user}"), "--write-out", "%{http_code} %header{retry-after}"];
        let response = run(self.curl(operation).args(options));
        let (status, seconds) = response.split_once(' ').expect("curl writes both");
        format!("{status} {:.0}h", seconds.parse::<f64>().unwrap_or(0.0) / 3600.0)
    }

    fn curl(&self, path: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "--output", "/dev/null", &format!("http://{}/{path}", self.address)]);
        curl
    }
}
