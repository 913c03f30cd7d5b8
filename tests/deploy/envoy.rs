//! Runs Envoy with a given rate limit filter. Its application is the health check of the node.

use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;
use tollgate_test_support::free_port;
use tollgate_test_support::node::Node;
use tollgate_test_support::programs::tool;

use crate::tools::{Process, run, scratch, try_run, until, write};

const TYPES: &str = "type.googleapis.com/envoy.extensions";

/// What an installation of Envoy adds for rate limiting.
pub(crate) struct Setup<'a> {
    /// The whole entry of `http_filters`.
    pub(crate) filter: Value,
    /// Fields of the virtual host.
    pub(crate) virtual_host: Value,
    /// The value of `TOLLGATE_TOKEN`.
    pub(crate) token: &'a str,
}

pub(crate) struct Envoy {
    port: u16,
    _process: Process,
    _folder: TempDir,
}

/// Returns a rate limit filter for the domain `web` that fails closed, with further `fields`.
pub(crate) fn filter(fields: &Value) -> Value {
    let mut config = json!({
        "@type": format!("{TYPES}.filters.http.ratelimit.v3.RateLimit"),
        "domain": "web",
        "timeout": "30s",
        "failure_mode_deny": true,
        "rate_limit_service": {"transport_api_version": "V3", "grpc_service": {"envoy_grpc": {"cluster_name": "rls"}}},
    });
    merge(&mut config, fields);
    json!({"name": "envoy.filters.http.ratelimit", "typed_config": config})
}

fn merge(object: &mut Value, fields: &Value) {
    object.as_object_mut().expect("a map").extend(fields.as_object().expect("a map").clone());
}

fn cluster(name: &Value, address: &str) -> Value {
    let port: u16 = address.rsplit(':').next().and_then(|port| port.parse().ok()).expect("an address");
    let endpoint = json!({"endpoint": {"address": {"socket_address": {"address": "127.0.0.1", "port_value": port}}}});
    json!({"name": name, "load_assignment": {"cluster_name": name, "endpoints": [{"lb_endpoints": [endpoint]}]}})
}

impl Envoy {
    /// Starts Envoy, and waits until it listens. Returns `None` if it is not installed.
    pub(crate) fn start(node: &Node, setup: &Setup<'_>) -> Option<Self> {
        let (mut command, folder, port) = (tool("envoy")?, scratch(), free_port());
        let route = json!({"cluster": "application", "regex_rewrite": {"pattern": {"regex": ".+"}, "substitution": "/healthcheck"}});
        let mut host = json!({"name": "all", "domains": ["*"], "routes": [{"match": {"prefix": "/"}, "route": route}]});
        merge(&mut host, &setup.virtual_host);
        let router =
            json!({"name": "router", "typed_config": {"@type": format!("{TYPES}.filters.http.router.v3.Router")}});
        let manager = json!({"name": "http", "typed_config": {
            "@type": format!("{TYPES}.filters.network.http_connection_manager.v3.HttpConnectionManager"),
            "stat_prefix": "web",
            "use_remote_address": true,
            "http_filters": [setup.filter, router],
            "route_config": {"virtual_hosts": [host]},
        }});

        let service = &setup.filter["typed_config"]["rate_limit_service"]["grpc_service"]["envoy_grpc"];
        let mut rls = cluster(&service["cluster_name"], &node.rls());
        rls["typed_extension_protocol_options"] = json!({"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": {
            "@type": format!("{TYPES}.upstreams.http.v3.HttpProtocolOptions"),
            "explicit_http_config": {"http2_protocol_options": {}},
        }});
        let address = json!({"socket_address": {"address": "127.0.0.1", "port_value": port}});
        let config = json!({"static_resources": {
            "listeners": [{"address": address, "filter_chains": [{"filters": [manager]}]}],
            "clusters": [rls, cluster(&json!("application"), &node.url)],
        }});
        write(&folder.path().join("envoy.json"), config.to_string());

        command.args(["--disable-hot-restart", "--concurrency", "1", "-l", "warn", "-c", "envoy.json"]);
        let mut process = Process::start(command.env("TOLLGATE_TOKEN", setup.token).current_dir(&folder));
        let probe = || {
            assert!(!process.has_exited(), "Envoy exited");
            try_run(&mut curl(port, "127.0.0.1"))
        };
        until(probe, Result::is_ok).ok();
        Some(Self { port, _process: process, _folder: folder })
    }

    /// Sends a request from `address` with headers of the form `name:value`, and returns the response in lower case.
    pub(crate) fn send(&self, address: &str, headers: &str) -> String {
        let headers = headers.split_whitespace().flat_map(|header| ["-H", header]);
        run(curl(self.port, address).args(headers)).to_lowercase()
    }

    /// Sends `count` equal requests, and returns their statuses.
    pub(crate) fn statuses(&self, address: &str, headers: &str, count: usize) -> String {
        Vec::from_iter((0..count).map(|_| self.send(address, headers)[9..12].to_owned())).join(" ")
    }
}

fn curl(port: u16, address: &str) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["-si", "-m", "100", "--noproxy", "*", "--interface", address, &format!("http://127.0.0.1:{port}/")]);
    curl
}
