//! Validates the chart's scheduled backup and its recovery Job.

use serde_json::json;

use crate::files::list;
use crate::manifests::{Manifests, helm};

#[test]
fn the_backup_pod_reaches_the_service_and_its_claim_outlives_the_release() {
    let values = json!({
        "backup": {"enabled": true, "tokenSecret": "admin", "caSecret": "ca", "keep": 3},
        "tls": {"existingSecret": "certificate"},
        "networkPolicy": {"clients": [{"namespaceSelector": {"matchLabels": {"team": "shop"}}}]},
    });
    let Some(manifests) = Manifests::render(&values) else { return };
    manifests.validate();

    let pod = &manifests.of_kind("CronJob")["spec"]["jobTemplate"]["spec"]["template"];
    assert_eq!(pod["spec"]["containers"][0]["args"], json!(["backup", "--full", "--keep=3", "/backups"]));
    let labels = &pod["metadata"]["labels"];
    assert_ne!(
        labels["app.kubernetes.io/name"],
        manifests.pod_template()["metadata"]["labels"]["app.kubernetes.io/name"]
    );
    let clients = list(&manifests.of_kind("NetworkPolicy")["spec"]["ingress"][1], "from");
    let allowed = clients[1]["podSelector"]["matchLabels"].as_object().unwrap();
    assert!(allowed.iter().all(|(name, value)| labels[name] == *value), "{allowed:?}");

    let claim = &manifests.of_kind("PersistentVolumeClaim")["metadata"];
    assert_eq!(claim["name"], pod["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"]);
    assert_eq!(claim["annotations"]["helm.sh/resource-policy"], "keep");
}

#[test]
fn a_job_of_the_release_mounts_a_new_backup_claim() {
    let render = |tag: &str| {
        let backup = json!({"enabled": true, "tokenSecret": "admin"});
        Manifests::render(&json!({"backup": backup, "image": {"tag": tag}, "configCheck": {"enabled": false}}))
    };
    let (Some(manifests), Some(upgraded)) = (render("1"), render("2")) else { return };
    let (job, claim) = (manifests.of_kind("Job"), manifests.of_kind("PersistentVolumeClaim"));
    let volume = &job["spec"]["template"]["spec"]["volumes"][0];
    assert_eq!(volume["persistentVolumeClaim"]["claimName"], claim["metadata"]["name"]);
    assert!(job["metadata"]["annotations"]["helm.sh/hook"].is_null(), "a hook would run after the wait");
    assert_ne!(job["metadata"]["name"], upgraded.of_kind("Job")["metadata"]["name"], "its pod is immutable");
}

#[test]
fn a_restore_without_a_file_takes_the_directory() {
    let values = json!({"recovery": {"action": "restore"}, "configCheck": {"enabled": false}});
    let Some(manifests) = Manifests::render(&values) else { return };
    assert_eq!(manifests.of_kind("Job")["spec"]["template"]["spec"]["containers"][0]["args"][1], "/backups/");
}

#[test]
fn a_recovery_stops_all_pods_and_mounts_the_volume_of_one() {
    for (action, last_argument) in [("report", "--dry-run"), ("recover", "--confirm"), ("restore", "--node=2")] {
        let values =
            json!({"recovery": {"action": action, "pod": 1, "file": "a.backup"}, "configCheck": {"enabled": false}});
        let Some(manifests) = Manifests::render(&values) else { return };
        manifests.validate();
        assert_eq!(manifests.of_kind("StatefulSet")["spec"]["replicas"], 0);
        let pod = &manifests.of_kind("Job")["spec"]["template"]["spec"];
        assert_eq!(list(&pod["containers"][0], "args").last().unwrap(), last_argument);
        assert_eq!(pod["volumes"][0]["persistentVolumeClaim"]["claimName"], "data-limits-tollgate-1");
    }
}

#[test]
fn the_other_pods_find_a_recovered_pod_that_is_no_founder() {
    let values = json!({"replicas": 5, "recovery": {"pod": 4}});
    let Some(manifests) = Manifests::render(&values) else { return };
    let arguments = list(&manifests.pod_template()["spec"]["containers"][0], "args");
    let nodes = arguments.iter().find_map(|argument| argument.as_str().unwrap().strip_prefix("--nodes=")).unwrap();
    assert_eq!(Vec::from_iter(nodes.split(',').map(|node| &node[..2])), ["1=", "2=", "3=", "5="]);
}

#[test]
fn values_that_cannot_work_are_rejected_by_name() {
    let with_client_ca = json!({"tls": {"client_ca_file": "/ca"}});
    for (values, name) in [
        (json!({"backup": {"enabled": true}}), "backup.tokenSecret"),
        (json!({"backup": {"enabled": true, "tokenSecret": "a"}, "config": with_client_ca}), "client_ca_file"),
        (json!({"recovery": {"action": "recover", "pod": 3}}), "recovery.pod"),
    ] {
        let Some(rendered) = helm(&["template"], &values) else { return };
        assert!(rendered.as_ref().is_err_and(|output| output.contains(name)), "{values}: {rendered:?}");
    }
}
