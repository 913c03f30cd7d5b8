//! Validates the Helm chart and the kustomization with their own tools.

use std::process::Command;

use serde_json::{Value, json};
use tollgate_test_support::programs::{find, tool};

use crate::files::{deployed, list, text, yaml};
use crate::manifests::{Manifests, helm};
use crate::tools::{copy_of_deploy, run, scratch, shell, try_run, write};

/// Values that take the branches of the templates that the defaults do not.
fn all_options() -> Value {
    json!({
        "replicas": 5,
        "imagePullSecrets": [{"name": "registry"}],
        "config": {"auth": {"anonymous": []}, "tls": {"client_ca_file": "/etc/tollgate/tls/ca.crt"}},
        "keys": {"existingSecret": "keys"},
        "tls": {"existingSecret": "certificate"},
        "service": {"type": "LoadBalancer", "port": 443, "annotations": {"a": "b"}},
        "resp": {"enabled": true, "port": 6379},
        "rls": {"enabled": true, "rules": {"map": {"domain": "a"}, "text": "domain: b\n"}},
        "persistence": {"storageClass": "ssd"},
        "networkPolicy": {"clients": [{"namespaceSelector": {"matchLabels": {"team": "shop"}}}]},
        "serviceMonitor": {"enabled": true, "labels": {"release": "monitoring"}, "tokenSecret": "reader"},
        "prometheusRule": {"enabled": true, "labels": {"release": "monitoring"}},
        "extraEnv": [{"name": "TOLLGATE_LOG", "value": "debug"}],
        "extraVolumes": [{"name": "audit", "emptyDir": {}}],
        "extraVolumeMounts": [{"name": "audit", "mountPath": "/audit"}],
        "podAnnotations": {"a": "b"},
        "podLabels": {"a": "b"},
        "priorityClassName": "high",
        "nodeSelector": {"disk": "ssd"},
        "tolerations": [{"operator": "Exists"}],
        "topology": {"source": "node"},
        "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "rack", "whenUnsatisfiable": "DoNotSchedule"}],
        "affinity": {"nodeAffinity": {}},
    })
}

fn selects(selector: &Value, object: &Value) -> bool {
    let labels = selector.as_object().expect("a selector is a map");
    labels.iter().all(|(name, value)| object["metadata"]["labels"][name] == *value)
}

#[test]
fn the_chart_passes_helm_lint_and_the_strict_schemas() {
    for values in [json!({}), all_options()] {
        let Some(manifests) = Manifests::render(&values) else { return };
        manifests.validate();
        assert_eq!(helm(&["lint", "--strict"], &values).and_then(Result::err), None);
    }
}

#[test]
fn the_chart_has_the_version_of_the_binary() {
    assert_eq!(yaml("helm/tollgate/Chart.yaml")["appVersion"], env!("CARGO_PKG_VERSION"));
}

#[test]
fn wrong_values_are_refused_by_name() {
    for (values, name) in [
        (json!({"replicaCount": 5}), "replicaCount"),
        (json!({"persistence": {"size": "10"}}), "size"),
        (json!({"replicas": 2}), "cluster.founders"),
        (json!({"cluster": {"founders": 1}}), "second cluster"),
        (json!({"config": {"llm": {"drain_timeout": "soon"}}}), "drain_timeout"),
        (json!({"rls": {"enabled": true}}), "rls.rules"),
        (json!({"rls": {"existingConfigMap": "rules"}}), "rls.enabled"),
        (json!({"config": {"resp": "0.0.0.0:6380"}}), "resp.enabled"),
        (json!({"service": {"ipFamilies": ["IPv6"]}}), "IPv6 listeners"),
    ] {
        let Some(rendered) = helm(&["template"], &values) else { return };
        assert!(rendered.as_ref().is_err_and(|output| output.contains(name)), "{values}: {rendered:?}");
    }
}

#[test]
fn replaced_settings_cause_a_warning_but_do_not_block_a_release() {
    let cluster = json!({"peer": "mine:1", "advertise": "mine:1", "shards": 8});
    let config =
        json!({"cluster": cluster, "http": "mine:80", "data": "/mine", "secrets": {"master_key_file": "/mine"}});
    let Some(rendered) = helm(&["template"], &json!({"config": config})) else { return };
    let rendered = rendered.expect("the chart renders");
    let warned: Vec<_> =
        rendered.split("the chart replaces config.").skip(1).filter_map(|rest| rest.split(". ").next()).collect();
    assert_eq!(warned, ["cluster.advertise", "cluster.peer", "data", "http", "secrets.master_key_file"]);
    assert!(rendered.contains("shards: 8") && !rendered.contains("mine"), "{rendered}");
}

#[test]
fn the_service_monitor_sends_the_first_read_token_unless_the_nodes_do_not_adopt_it() {
    let first = json!({"name": "limits-tollgate-keys", "key": "prometheus.token"});
    for (auth, secret, expected) in [
        (Value::Null, "", first.clone()),
        (json!({"anonymous": []}), "", first),
        (Value::Null, "reader", json!({"name": "reader", "key": "token"})),
        (json!({"anonymous": ["read"]}), "", Value::Null),
        (json!("none"), "", Value::Null),
    ] {
        let config = if auth.is_null() { json!({}) } else { json!({"auth": auth}) };
        let values = json!({"config": config, "serviceMonitor": {"enabled": true, "tokenSecret": secret}});
        let Some(manifests) = Manifests::render(&values) else { return };
        let endpoint = &manifests.of_kind("ServiceMonitor")["spec"]["endpoints"][0];
        assert_eq!(endpoint["authorization"]["credentials"], expected, "{values}");
    }
}

#[test]
fn a_new_configuration_restarts_the_pods_and_scaling_does_not() {
    let pod = |values| Manifests::render(&values).map(|manifests| manifests.pod_template().clone());
    let Some(before) = pod(json!({})) else { return };
    assert_eq!(pod(json!({"replicas": 5, "cluster": {"founded": true}})).as_ref(), Some(&before));
    let forced = pod(json!({"force": true})).expect("helm is there");
    assert_eq!([&before, &forced].map(|pod| pod.to_string().contains("--force")), [false, true]);
    let changed = pod(json!({"config": {"max_buckets": 5}})).expect("helm is there");
    assert_ne!(changed["spec"]["volumes"][0]["configMap"], before["spec"]["volumes"][0]["configMap"]);
}

#[test]
fn own_certificates_replace_the_cluster_key_and_switch_the_probe_to_https() {
    let files = json!({"cert_file": "/tls/crt", "key_file": "/tls/key"});
    let Some(manifests) = Manifests::render(&json!({"config": {"tls": files, "cluster": {"tls": files}}})) else {
        return;
    };
    assert!(!manifests.of_kind("ConfigMap").to_string().contains("cluster.key"));
    assert_eq!(manifests.container()["readinessProbe"]["httpGet"]["scheme"], "HTTPS");
}

#[test]
fn a_plain_copy_works_as_a_subchart_with_conditions_globals_and_aliases() {
    let Some(helm) = find("helm") else { return };
    let parent = scratch();
    let dependencies = json!([
        {"name": "tollgate", "version": "*", "alias": "first", "condition": "first.enabled"},
        {"name": "tollgate", "version": "*", "alias": "secondCopy"},
    ]);
    let chart = json!({"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies});
    write(&parent.path().join("Chart.yaml"), chart.to_string());
    run(shell(r#"mkdir charts; cp -a "$1" charts"#).arg(deployed("helm/tollgate")).current_dir(&parent));
    let render = |values| {
        try_run(
            Command::new(&helm)
                .args(["template", "shop", ".", "--set", "global.team=a", "--set", values])
                .current_dir(&parent),
        )
    };

    assert_eq!(render("first.enabled=false,secondCopy.enabled=false").expect("it renders").trim(), "");
    assert!(render("first.enabled=true").is_err_and(|error| error.contains("nameOverride")));
    let both = Manifests::parse(
        &render("secondCopy.nameOverride=edge,first.prometheusRule.enabled=true").expect("it renders"),
    );
    let spec = |name| &both.named("StatefulSet", name)["spec"];
    assert!(!selects(&spec("shop-tollgate")["selector"]["matchLabels"], &spec("shop-edge")["template"]));
    assert!(!list(&both.of_kind("PrometheusRule")["spec"], "groups").is_empty());
}

#[test]
fn enabled_protocols_are_reachable_and_new_rules_restart_no_pod() {
    let mut values = all_options();
    let Some(manifests) = Manifests::render(&values) else { return };
    let service = list(&manifests.named("Service", "limits-tollgate")["spec"], "ports");
    let allowed = list(&manifests.of_kind("NetworkPolicy")["spec"]["ingress"][1], "ports");
    for (name, port, container_port) in [("resp", 6379, 6380), ("rls", 8081, 8081)] {
        assert!(service.iter().any(|entry| entry["port"] == port && entry["targetPort"] == name));
        assert!(list(manifests.container(), "ports").contains(&json!({"name": name, "containerPort": container_port})));
        assert!(allowed.contains(&json!({"port": container_port})));
    }

    values["rls"]["rules"]["map"]["domain"] = json!("c");
    assert_eq!(Manifests::render(&values).expect("helm is there").pod_template(), manifests.pod_template());
}

#[test]
fn the_grace_period_follows_the_drain_timeout() {
    for (values, seconds) in [(json!({}), 155), (json!({"config": {"llm": {"drain_timeout": "10m"}}}), 635)] {
        let Some(manifests) = Manifests::render(&values) else { return };
        assert_eq!(manifests.pod_template()["spec"]["terminationGracePeriodSeconds"], seconds);
    }
}

#[test]
fn every_selector_finds_its_objects_and_the_rules_are_the_tested_ones() {
    let Some(manifests) = Manifests::render(&all_options()) else { return };
    let spec = |kind| &manifests.of_kind(kind)["spec"];
    let services = || manifests.0.iter().filter(|object| object["kind"] == "Service");
    let of_pods = [
        &spec("StatefulSet")["selector"]["matchLabels"],
        &manifests.pod_template()["spec"]["topologySpreadConstraints"][0]["labelSelector"]["matchLabels"],
        &spec("PodDisruptionBudget")["selector"]["matchLabels"],
        &spec("NetworkPolicy")["podSelector"]["matchLabels"],
        &spec("NetworkPolicy")["ingress"][0]["from"][0]["podSelector"]["matchLabels"],
    ];
    for selector in services().map(|service| &service["spec"]["selector"]).chain(of_pods) {
        assert!(selects(selector, manifests.pod_template()), "{selector}");
        assert!(!selects(selector, &spec("Job")["template"]), "{selector}");
    }

    // Pods that are scraped through both services would be counted twice.
    let monitor = spec("ServiceMonitor");
    let scraped: Vec<_> = services().filter(|service| selects(&monitor["selector"]["matchLabels"], service)).collect();
    assert_eq!(scraped.len(), 1);
    assert!(list(&scraped[0]["spec"], "ports").iter().any(|port| port["name"] == monitor["endpoints"][0]["port"]));
    assert_eq!(*spec("PrometheusRule"), yaml("prometheus/rules.yaml"), "copy the rules to helm/tollgate/files");
}

#[test]
fn the_rules_link_to_the_configured_runbook() {
    let values =
        json!({"prometheusRule": {"enabled": true}, "config": {"alerts": {"runbook_url": "https://wiki/ops"}}});
    let Some(manifests) = Manifests::render(&values) else { return };
    assert!(manifests.of_kind("PrometheusRule").to_string().contains("https://wiki/ops#node_down"));
}

#[test]
fn kustomize_builds_the_same_valid_objects_every_time() {
    let (Some(mut kustomize), Some(_)) = (tool("kustomize"), find("helm")) else { return };
    let copy = copy_of_deploy();
    let folder = copy.path().join("deploy/kustomize");
    write(&folder.join("cluster.key"), "1a".repeat(32));
    write(&folder.join("master.key"), "2b".repeat(32));
    write(&folder.join("admin.token"), format!("tg_FirstAdmin00_{}", "3c".repeat(16)));
    write(&folder.join("prometheus.token"), format!("tg_Prometheus00_{}", "4d".repeat(16)));
    kustomize.args(["build", "--enable-helm", "--load-restrictor", "LoadRestrictionsNone"]).current_dir(folder);
    let built = run(&mut kustomize);
    assert_eq!(run(&mut kustomize), built);

    let manifests = Manifests::parse(&built);
    manifests.validate();
    assert!(text(manifests.container(), "image").starts_with("registry.example.com/tollgate:"));
    let keys = text(&manifests.pod_template()["spec"]["volumes"][1]["secret"], "secretName");
    let namespace = &manifests.of_kind("StatefulSet")["metadata"]["namespace"];
    assert_eq!(manifests.named("Secret", keys)["metadata"]["namespace"], *namespace);
}
