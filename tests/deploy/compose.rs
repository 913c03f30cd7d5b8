//! The compose files: resolved by `docker-compose config`, and run with their own commands, variables and mounts.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;
use tollgate_test_support::programs::{find, tool};

use crate::container::{Container, ContainerSpec, create_volume};
use crate::dockerfile::Dockerfile;
use crate::files::{list, text, texts, yaml};
use crate::network::Network;
use crate::tools::{copy_of_deploy, run, shell, until, until_success};

const TRIAL: &str = "docker-compose.yml";
const PRODUCTION: &str = "docker-compose.prod.yml";
const NODES: [&str; 3] = ["tollgate-1", "tollgate-2", "tollgate-3"];

/// A compose file in a copy of `deploy/`, with its volumes.
struct Project {
    config: Value,
    folder: TempDir,
}

impl Project {
    fn read(file: &str) -> Option<Self> {
        let folder = copy_of_deploy();
        let compose = folder.path().join("deploy/compose");
        run(&mut Command::new(compose.join("make-secrets.sh")));
        let config = run(tool("docker-compose")?.arg("-f").arg(compose.join(file)).arg("config"));
        Some(Self { config: serde_saphyr::from_str(&config).expect("it prints YAML"), folder })
    }

    fn secret(&self, name: &str) -> &str {
        text(&self.config["secrets"][name], "file")
    }

    /// The source, the target and the mode of each volume of a service.
    fn volumes(&self, service: &str) -> impl Iterator<Item = [&str; 3]> {
        texts(&self.config["services"][service], "volumes")
            .map(|volume| volume.split(':').collect::<Vec<_>>().try_into().expect("it is SOURCE:TARGET:MODE"))
    }

    /// Starts a service on `spec`, which stands in for its image.
    fn start(&self, name: &str, mut spec: ContainerSpec, network: &mut Network) -> Container {
        let service = &self.config["services"][name];
        spec.command.extend(texts(service, "command").map(|word| word.replace("$$", "$")));
        for (name, _) in service["environment"].as_object().into_iter().flatten() {
            spec.environment.insert(name.clone(), text(&service["environment"], name).to_owned());
        }

        // A bind mount has an absolute source. A named volume gets its owner from the first image that uses it.
        for [source, target, mode] in self.volumes(name) {
            let path = self.folder.path().join(source);
            if self.config["volumes"].get(source).is_some() {
                create_volume(&path, &spec.user, "755");
            }
            spec.mount(&path, target, mode == "rw");
        }
        for secret in service["secrets"].as_array().into_iter().flatten().map(|secret| text(secret, "source")) {
            spec.mount(Path::new(self.secret(secret)), &format!("/run/secrets/{secret}"), false);
        }
        spec.start(network, name)
    }

    /// Runs the service `keys`, starts the nodes, and waits for their cluster.
    fn up(&self, network: &mut Network) -> Option<[Container; 3]> {
        let program = find("busybox")?;
        let mut busybox = ContainerSpec::of_program(&program, "busybox", "0:0");
        for applet in ["chown", "cp", "mv", "od", "tr"] {
            busybox.mount(&program, &format!("/usr/bin/{applet}"), false);
        }
        let mut keys = self.start("keys", busybox, network);
        assert!(keys.process.succeeds());

        let nodes = NODES.map(|name| self.start(name, ContainerSpec::of_tollgate(), network));
        for node in &nodes {
            until_success(&mut node.exec(Dockerfile::read().command("HEALTHCHECK")));
            node.until_cluster_of(3);
        }
        Some(nodes)
    }

    /// Starts Prometheus, and waits until it has all nodes at the address that Grafana is given.
    fn check_scraping(&self, network: &mut Network) {
        let Some(program) = find("prometheus") else { return };
        let _server =
            self.start("prometheus", ContainerSpec::of_program(&program, "prometheus", "65534:65534"), network);
        let source = yaml("compose/grafana/datasources.yaml");
        let query = format!("{}/api/v1/query?query=count(tollgate_nodes)", text(&source["datasources"][0], "url"));
        until(|| network.curl("prometheus", &[&query]), |answer| answer.body["data"]["result"][0]["value"][1] == "3");
    }
}

#[test]
fn the_trial_file_forms_a_scraped_cluster_that_keeps_its_buckets_over_down_and_up() {
    let (Some(project), Some(mut network)) = (Project::read(TRIAL), Network::new()) else { return };
    let Some(nodes) = project.up(&mut network) else { return };
    assert_eq!(network.curl(NODES[0], &["http://tollgate-1:8080/v1/limits"]).status, 401);
    let token = fs::read_to_string(project.folder.path().join("keys/admin.token")).expect("it was generated");
    let left = network.spend(NODES[0], &["--oauth2-bearer", token.trim(), "http://tollgate-1:8080/v1/acquire"], 1);
    assert!(left < 9);
    project.check_scraping(&mut network);

    let master_key = || fs::read(project.folder.path().join("keys/master.key")).expect("it was generated");
    let first_key = master_key();
    nodes.into_iter().for_each(|mut node| assert!(node.process.terminate()));
    let _nodes = project.up(&mut network);
    assert!(
        network.spend(NODES[2], &["--oauth2-bearer", token.trim(), "http://tollgate-3:8080/v1/acquire"], 0) <= left
    );
    assert_eq!(master_key(), first_key);
}

#[test]
fn the_production_file_forms_a_scraped_cluster_that_requires_tls_and_tokens() {
    let (Some(project), Some(mut network)) = (Project::read(PRODUCTION), Network::new()) else { return };
    let Some(_nodes) = project.up(&mut network) else { return };
    let (ca, url) = (project.secret("ca.crt"), "https://localhost:8080/v1/acquire");
    assert_ne!(network.curl(NODES[0], &["http://localhost:8080/ready"]).status, 200);
    let without_token = network.curl(NODES[0], &["--cacert", ca, url, "-d", r#"{"endpoint":"a"}"#]);
    assert_eq!(without_token.status, 401, "{}", without_token.body);

    let token = fs::read_to_string(project.secret("admin.token")).expect("it was generated");
    let with_token = ["--cacert", ca, "--oauth2-bearer", token.trim(), url];
    assert!(network.spend(NODES[1], &with_token, 1) > network.spend(NODES[2], &with_token, 1));
    network.check_protocols(NODES[0], ca, token.trim());
    project.check_scraping(&mut network);
}

#[test]
fn grafana_gets_the_dashboard_where_its_provider_looks() {
    let providers = yaml("compose/grafana/dashboards.yaml");
    let dashboard = PathBuf::from(text(&list(&providers, "providers")[0]["options"], "path")).join("tollgate.json");
    for project in [TRIAL, PRODUCTION].into_iter().filter_map(Project::read) {
        assert!(project.volumes("grafana").any(|[_, target, _]| Path::new(target) == dashboard));
        for [source, ..] in project.volumes("grafana").filter(|[source, ..]| source.starts_with('/')) {
            assert!(Path::new(source).is_file(), "{source} does not exist");
        }
    }
}

#[test]
fn renewing_the_certificate_keeps_the_authority_and_all_other_secrets() {
    let script = "./make-secrets.sh
        rm secrets/tls.*
        sha256sum secrets/*.key secrets/*.crt secrets/*.password secrets/*.token >before
        TLS_NAMES=DNS:limits.test ./make-secrets.sh
        sha256sum --check before
        openssl verify -x509_strict -CAfile secrets/ca.crt -verify_hostname limits.test secrets/tls.crt";
    let folder = copy_of_deploy();
    run(shell(script).current_dir(folder.path().join("deploy/compose")));
}
