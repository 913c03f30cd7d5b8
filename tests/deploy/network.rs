//! A private network with a hosts file of its own, in which programs can use their configured ports and names.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;
use tollgate_test_support::http::Answer;
use tollgate_test_support::programs::succeeds;
use tollgate_test_support::require;

use crate::tools::{gateway_program, run, scratch, shell, try_run, until, until_success, write};

/// Address of the hub, from the range that RFC 2544 reserves for tests.
pub(crate) const HUB: &str = "198.18.0.254";

/// A network namespace per host, bridged in the hub: one more namespace, in which clients run. No route leads out.
pub(crate) struct Network {
    hub: String,
    namespaces: Vec<String>,
    /// Addresses by host name.
    addresses: BTreeMap<String, String>,
    is_ipv6: bool,
    folder: TempDir,
}

impl Network {
    /// Requires root and iproute2.
    pub(crate) fn new() -> Option<Self> {
        let hub = format!("tollgate-{:08x}", fastrand::u32(..));
        let added = succeeds(Command::new("ip").args(["netns", "add", &hub]));
        require(added.map_err(|error| format!("root and iproute2: {error}")))?;

        let network =
            Self { hub, namespaces: Vec::new(), addresses: BTreeMap::new(), is_ipv6: false, folder: scratch() };
        // Without a fixed MAC address the bridge would change it as ports are added.
        let script = "ip -n $1 link set lo up
            ip -n $1 link add hub address 02:00:00:00:00:fe up type bridge
            ip -n $1 addr add $2/24 dev hub";
        run(shell(script).args([&network.hub, HUB]));
        write(&network.file("resolv.conf"), format!("nameserver {HUB}\n"));
        Some(network)
    }

    /// Like [`Network::new`], but its hosts have only IPv6 addresses.
    pub(crate) fn with_ipv6() -> Option<Self> {
        let mut network = Self::new()?;
        run(shell("ip -n $1 addr add 2001:db8::fe/64 dev hub nodad").arg(&network.hub));
        network.is_ipv6 = true;
        Some(network)
    }

    /// Adds a host with a new address, to which `name` resolves from now on. Returns its namespace.
    pub(crate) fn add_host(&mut self, name: &str) -> String {
        let number = self.namespaces.len() + 1;
        let (prefix, options) = if self.is_ipv6 { ("2001:db8::", "64 nodad") } else { ("198.18.0.", "24") };
        let (namespace, address) = (format!("{}-{number}", self.hub), format!("{prefix}{number}"));
        self.namespaces.push(namespace.clone());
        let script = "ip netns add $2
            ip -n $1 link add port$3 master hub up type veth peer name eth0 netns $2
            ip -n $2 addr add $4/$5 dev eth0
            ip -n $2 link set eth0 up
            ip -n $2 link set lo up";
        run(shell(script).args([&self.hub, &namespace, &number.to_string(), &address, options]));

        self.addresses.insert(name.to_owned(), address);
        let lines: Vec<_> = self.addresses.iter().map(|(name, address)| format!("{address} {name}\n")).collect();
        write(&self.file("hosts"), lines.concat());
        namespace
    }

    pub(crate) fn address(&self, name: &str) -> &str {
        &self.addresses[name]
    }

    /// The address of a host as a URL contains it.
    pub(crate) fn url_host(&self, name: &str) -> String {
        if self.is_ipv6 { format!("[{}]", self.address(name)) } else { self.address(name).to_owned() }
    }

    /// The file of the hub's namespace.
    pub(crate) fn hub_path(&self) -> String {
        format!("/run/netns/{}", self.hub)
    }

    /// The network's `hosts` or `resolv.conf`.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// A command that runs in the hub, without this machine's proxies and settings.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("ip");
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.args(["netns", "exec", &self.hub]).arg(program);
        command
    }

    /// Sends a request to `host`, whatever name the URL in `arguments` has. Status 0 is no answer.
    pub(crate) fn curl(&self, host: &str, arguments: &[&str]) -> Answer {
        let mut curl = self.command("curl");
        curl.args(["-sS", "-m", "30", "-w", "\n%{http_code}", "--connect-to", &format!("::{}:", self.url_host(host))]);
        let output = try_run(curl.args(arguments)).unwrap_or_else(|problem| format!("{problem}\n0"));
        let (body, status) = output.rsplit_once('\n').expect("the status is the last line");
        let body = serde_json::from_str(body).unwrap_or_else(|_| Value::from(body));
        Answer { status: status.parse().expect("a status is a number"), body }
    }

    /// Spends from a bucket of 9 units that does not refill during a test, and returns the units left.
    pub(crate) fn spend(&self, host: &str, arguments: &[&str], cost: u64) -> u64 {
        let limit = json!({"rate": 1, "per": "1d", "burst_limit": 9, "on_unavailable": "deny"});
        let body = json!({"endpoint": "test", "cost": cost, "limit": limit}).to_string();
        let is_exact = |answer: &Answer| answer.status == 200 && answer.body["degraded"] == false;
        let answer = until(|| self.curl(host, &[arguments, &["-d", &body]].concat()), is_exact);
        answer.body["remaining"].as_u64().expect("a limit matched")
    }

    /// Checks that `host` serves RESP, and the rules in `deploy/envoy/rules`, with a certificate for `localhost`.
    pub(crate) fn check_protocols(&self, host: &str, ca_file: &str, token: &str) {
        let (Some(redis), Some(grpcurl)) = (gateway_program("redis-cli"), gateway_program("grpcurl")) else { return };
        let (mut redis, mut grpcurl) = (self.command(redis), self.command(grpcurl));
        redis.env("REDISCLI_AUTH", token);
        grpcurl.args(["-H", &format!("tollgate-token: {token}")]);

        redis.args(["--tls", "--cacert", ca_file, "-h", self.address(host), "-p", "6380"]);
        redis.args(["CL.THROTTLE", "key", "99", "1", "60"]);
        until(|| until_success(&mut redis), |reply| reply.starts_with("0\n100\n"));

        let request = json!({"domain": "web", "descriptors": [{"entries": [{"key": "remote_address", "value": "a"}]}]});
        grpcurl.args(["-cacert", ca_file, "-authority", "localhost", "-d", &request.to_string()]);
        grpcurl.arg(format!("{}:8081", self.address(host)));
        let response = until_success(grpcurl.arg("envoy.service.ratelimit.v3.RateLimitService/ShouldRateLimit"));
        assert!(response.contains("MINUTE"), "{response}");
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for namespace in self.namespaces.iter().chain([&self.hub]) {
            drop(try_run(Command::new("ip").args(["netns", "del", namespace])));
        }
    }
}
