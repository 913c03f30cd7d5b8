//! Real nodes, started from the rendered chart as a kubelet would start them.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::container::{Container, ContainerSpec, create_volume};
use crate::files::{list, text, texts, yaml};
use crate::manifests::{Manifests, helm};
use crate::network::Network;
use crate::tools::{copy_of_deploy, run, scratch, shell, until, until_success, write};

/// The address that the chart's notes give to clients.
const ACQUIRE: &str = "http://limits-tollgate.shop.svc:8080/v1/acquire";

/// An installed release, with its pods by ordinal.
struct Release {
    pods: BTreeMap<u32, Container>,
    manifests: Manifests,
    network: Network,
    volumes: TempDir,
}

impl Release {
    fn install(values: &Value) -> Option<Self> {
        let manifests = Manifests::render(values)?;
        Some(Self { pods: BTreeMap::new(), manifests, network: Network::new()?, volumes: scratch() })
    }

    /// Renders other values. The Secret stays, as by the chart's `lookup`, which needs an API server.
    fn upgrade(&mut self, values: &Value) {
        let secret = self.manifests.of_kind("Secret").clone();
        let rendered =
            helm(&["template", "limits", "--namespace", "shop", "--is-upgrade"], values).expect("helm is there");
        self.manifests = Manifests::parse(&rendered.expect("the values are accepted"));
        self.manifests.0.insert(0, secret);
    }

    fn pod_name(&self, ordinal: u32) -> String {
        format!("{}-{ordinal}", text(&self.manifests.of_kind("StatefulSet")["metadata"], "name"))
    }

    /// The DNS name of a pod. Only a headless service gives it one, and only on request before it is ready.
    fn host(&self, ordinal: u32) -> String {
        let name = text(&self.manifests.of_kind("StatefulSet")["spec"], "serviceName");
        let service = self.manifests.named("Service", name);
        assert!(service["spec"]["clusterIP"] == "None" && service["spec"]["publishNotReadyAddresses"] == true);
        format!("{}.{name}.{}.svc.cluster.local", self.pod_name(ordinal), text(&service["metadata"], "namespace"))
    }

    /// Starts a pod, at a new address.
    fn start(&mut self, ordinal: u32) {
        let (spec, host) = (self.container(&self.manifests.pod_template()["spec"], ordinal), self.host(ordinal));
        self.pods.insert(ordinal, spec.start(&mut self.network, &host));
    }

    /// Runs the hook that checks the configuration, and returns whether it passes.
    fn passes_check(&mut self) -> bool {
        let spec = self.container(&self.manifests.of_kind("Job")["spec"]["template"]["spec"], u32::MAX);
        spec.start(&mut self.network, "check").process.succeeds()
    }

    fn container(&self, pod: &Value, ordinal: u32) -> ContainerSpec {
        let (container, security) = (&pod["containers"][0], &pod["securityContext"]);
        let mut spec = ContainerSpec::of_tollgate();
        spec.user = format!("{}:{}", security["runAsUser"], security["runAsGroup"]);
        spec.command.extend(texts(container, "args").map(str::to_owned));

        // Variables come from the downward API, and are expanded in the arguments.
        for variable in list(container, "env") {
            let name = text(variable, "name");
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                Some("metadata.name") => self.pod_name(ordinal),
                Some("metadata.labels['topology.kubernetes.io/zone']") => (ordinal % 3).to_string(),
                // A label that the pod lacks.
                Some("metadata.labels['topology.kubernetes.io/region']") => String::new(),
                _ => text(variable, "value").to_owned(),
            };
            spec.command.iter_mut().for_each(|word| *word = word.replace(&format!("$({name})"), &value));
            spec.environment.insert(name.to_owned(), value);
        }

        for mount in list(container, "volumeMounts") {
            spec.mount(
                &self.volume(pod, text(mount, "name"), ordinal),
                text(mount, "mountPath"),
                mount["readOnly"] != true,
            );
        }
        spec
    }

    /// The folder of a claim, a ConfigMap or a Secret. It belongs to root and the `fsGroup`.
    fn volume(&self, pod: &Value, name: &str, ordinal: u32) -> PathBuf {
        let folder = self.volumes.path().join(format!("{name}-{ordinal}"));
        create_volume(&folder, &format!("0:{}", pod["securityContext"]["fsGroup"]), "2775");
        if self.manifests.of_kind("StatefulSet")["spec"]["volumeClaimTemplates"][0]["metadata"]["name"] == name {
            return folder;
        }

        let volume = list(pod, "volumes").iter().find(|volume| volume["name"] == name).expect("the pod has the volume");
        let (source, object) = match volume.get("secret") {
            Some(secret) => (secret, self.manifests.named("Secret", text(secret, "secretName"))),
            None => (&volume["configMap"], self.manifests.named("ConfigMap", text(&volume["configMap"], "name"))),
        };
        for file in object["data"].as_object().expect("it has data").keys() {
            let content = text(&object["data"], file);
            let decoded = if object["kind"] == "Secret" { BASE64_STANDARD.decode(content) } else { Ok(content.into()) };
            write(&folder.join("..data").join(file), decoded.expect("secrets are Base64"));
        }

        // A kubelet puts the files behind symbolic links.
        let mode = format!("{:o}", source["defaultMode"].as_u64().unwrap_or(0o644));
        run(shell("chmod $1 ..data/*; ln -sf ..data/* .").arg(mode).current_dir(&folder));
        folder
    }

    /// The number of the port that a probe names.
    fn port(&self, probe: &Value) -> String {
        let port = list(self.manifests.container(), "ports").iter().find(|port| port["name"] == probe["port"]);
        port.expect("the container has the port")["containerPort"].to_string()
    }

    fn until_live(&self, ordinal: u32) {
        let port = self.port(&self.manifests.container()["livenessProbe"]["tcpSocket"]);
        let connect = format!(": </dev/tcp/{}/{port}", self.network.address(&self.host(ordinal)));
        until_success(self.network.command("bash").args(["-c", &connect]));
    }

    /// The status of the readiness probe, which goes to the pod's address and checks no certificate.
    fn readiness(&self, ordinal: u32) -> u16 {
        let (host, probe) = (self.host(ordinal), &self.manifests.container()["readinessProbe"]["httpGet"]);
        let address = self.network.url_host(&host);
        let url = format!("{}://{address}:{}{}", text(probe, "scheme"), self.port(probe), text(probe, "path"));
        self.network.curl(&host, &["--insecure", &url]).status
    }

    /// Waits until all pods are ready and form one cluster.
    fn until_ready(&self) {
        for (ordinal, pod) in &self.pods {
            until(|| self.readiness(*ordinal), |status| *status == 200);
            pod.until_cluster_of(self.pods.len());
        }
    }

    /// Starts a pod, and again whenever it exits, until it is ready.
    fn restart_until_ready(&mut self, ordinal: u32) {
        let readiness = || {
            if self.pods.get_mut(&ordinal).is_none_or(|pod| pod.process.has_exited()) {
                self.start(ordinal);
            }
            self.readiness(ordinal)
        };
        until(readiness, |status| *status == 200);
    }

    /// Deletes a pod: the preStop hook, then SIGTERM.
    fn stop(&mut self, ordinal: u32) {
        let mut pod = self.pods.remove(&ordinal).expect("the pod runs");
        until_success(&mut pod.exec(texts(&self.manifests.container()["lifecycle"]["preStop"]["exec"], "command")));
        assert!(pod.process.terminate());
    }

    fn spend(&self, ordinal: u32, cost: u64) -> u64 {
        self.network.spend(&self.host(ordinal), &["--oauth2-bearer", &self.token("admin.token"), ACQUIRE], cost)
    }

    /// A first token from the chart's Secret.
    fn token(&self, key: &str) -> String {
        let decoded = BASE64_STANDARD.decode(text(&self.manifests.of_kind("Secret")["data"], key));
        String::from_utf8(decoded.expect("secrets are Base64")).expect("a token is text")
    }
}

#[test]
fn pods_form_a_cluster_and_a_rolling_upgrade_to_new_addresses_loses_nothing() {
    let Some(mut release) = Release::install(&json!({})) else { return };

    // Alone, a pod is live and not ready, so the others must not wait for it. Their names do not resolve yet.
    release.start(0);
    release.until_live(0);
    assert_eq!(release.readiness(0), 503);
    assert_eq!(release.manifests.of_kind("StatefulSet")["spec"]["podManagementPolicy"], "Parallel");
    (1..3).for_each(|ordinal| release.start(ordinal));
    release.until_ready();
    assert_eq!(release.network.curl(&release.host(1), &[ACQUIRE, "-d", r#"{"endpoint":"a"}"#]).status, 401);

    let limits = json!([{"name": "added", "match": {"endpoint": "other"}, "requests_per_minute": 6_000_000}]);
    release.upgrade(&json!({"drainSeconds": 0, "cluster": {"founded": true}, "config": {"limits": limits}}));
    for ordinal in (0..3).rev() {
        let left = release.spend(ordinal, 1);
        release.stop(ordinal);
        assert_eq!(release.spend((ordinal + 1) % 3, 0), left);
        release.start(ordinal);
        release.until_ready();
        assert_eq!(release.spend(ordinal, 0), left);
    }
    until(|| until_success(&mut release.pods[&0].exec(["tollgate", "limits", "list"])), |all| all.contains("added"));
}

#[test]
fn a_further_pod_joins_and_after_pruning_joins_again_with_a_new_volume() {
    let Some(mut release) = Release::install(&json!({"config": {"cluster": {"shards": 4}}})) else { return };
    (0..3).for_each(|ordinal| release.start(ordinal));
    release.until_ready();
    let left = release.spend(0, 1);

    release.start(3);
    release.until_ready();
    assert_eq!(release.spend(3, 0), left);

    // The steps of the chart's notes.
    run(&mut release.pods[&0].exec(["tollgate", "cluster", "prune", "--keep", "3"]));
    release.pods.remove(&3);
    fs::remove_dir_all(release.volumes.path().join("data-3")).expect("the volume can be deleted");
    release.until_ready();

    // The cluster refuses a pruned number for some seconds, during which the node exits.
    release.restart_until_ready(3);
    release.until_ready();
    assert_eq!(release.spend(3, 0), left);
}

#[test]
fn a_single_pod_serves_all_protocols_with_the_certificate_from_a_secret() {
    let values = json!({
        "replicas": 1,
        "cluster": {"founders": 1},
        "tls": {"existingSecret": "certificate"},
        "resp": {"enabled": true},
        "rls": {"enabled": true, "rules": {"web": yaml("envoy/rules/web.yaml")}},
    });
    let Some(mut release) = Release::install(&values) else { return };
    let copy = copy_of_deploy();
    let compose = copy.path().join("deploy/compose");
    run(Command::new(compose.join("make-secrets.sh")).env("TLS_NAMES", "DNS:limits-tollgate.shop.svc"));
    let path = |name| compose.join("secrets").join(name).display().to_string();
    let encoded = |name| BASE64_STANDARD.encode(fs::read(path(name)).expect("it was made"));
    let data = json!({"tls.crt": encoded("tls.crt"), "tls.key": encoded("tls.key")});
    release.manifests.0.push(json!({"kind": "Secret", "metadata": {"name": "certificate"}, "data": data}));

    release.start(0);
    release.until_ready();
    let url = ACQUIRE.replace("http", "https");
    let token = release.token("admin.token");
    assert!(
        release.network.spend(&release.host(0), &["--cacert", &path("ca.crt"), "--oauth2-bearer", &token, &url], 1) < 9
    );
    release.network.check_protocols(&release.host(0), &path("ca.crt"), &token);
    release.stop(0);
}

#[test]
fn the_hook_rejects_a_typo_in_the_configuration_the_variables_or_the_rules() {
    let Some(mut release) = Release::install(&json!({})) else { return };
    assert!(release.passes_check());
    for (values, is_valid) in [
        (json!({"config": {"max_bukets": 5}}), false),
        (json!({"extraEnv": [{"name": "TOLLGATE_MAX_BUKETS", "value": "5"}]}), false),
        (json!({"config": {"tls": {"cert_file": "/missing", "key_file": "/missing"}}}), false),
        (json!({"rls": {"enabled": true, "rules": {"web": {"domian": "web"}}}}), false),
        (json!({"rls": {"enabled": true, "rules": {"web": yaml("envoy/rules/web.yaml")}}}), true),
        (json!({"config": {"cluster": {"founded": true}}}), true),
    ] {
        release.upgrade(&values);
        assert_eq!(release.passes_check(), is_valid, "{values}");
    }
}

#[test]
fn a_fresh_install_with_founded_forms_a_cluster_over_ipv6_and_knows_its_zones() {
    let values = json!({"cluster": {"founded": true}, "config": {"cluster": {"peer": "[::]:9101", "shards": 2}}});
    let (Some(mut release), Some(network)) = (Release::install(&values), Network::with_ipv6()) else { return };
    release.network = network;
    (0..3).for_each(|ordinal| release.start(ordinal));
    release.until_ready();
    assert!(release.spend(1, 1) < 9);

    let (token, url) = (release.token("prometheus.token"), ACQUIRE.replace("acquire", "cluster"));
    let status = || release.network.curl(&release.host(0), &["--oauth2-bearer", &token, &url]).body;
    until(status, |status| status["nodes"][2]["zone"] == "2" && status["survives"]["zones"] == 1);
}
