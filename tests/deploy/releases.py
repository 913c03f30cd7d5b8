"""Upgrades the chart on a real Kubernetes control plane. A thread stands in for the kubelet.

usage: releases.py TOLLGATE_BINARY

Run it in its own network namespace, in a directory with a copy of `deploy/`.
"""

import json
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

CONTROL_PLANE = [
    "etcd --data-dir etcd --unsafe-no-fsync --listen-client-urls http://127.0.0.1:2379"
    " --advertise-client-urls http://127.0.0.1:2379",
    "kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 198.18.0.254"
    " --tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens --authorization-mode RBAC"
    " --service-account-key-file api.key --service-account-signing-key-file api.key --service-account-issuer test",
    "kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0"
    " --controllers statefulset,job,serviceaccount,garbagecollector",
]
CREDENTIALS = """
openssl req -x509 -newkey rsa:2048 -nodes -keyout api.key -out api.crt -subj /CN=api -addext subjectAltName=IP:127.0.0.1
echo test,admin,1,system:masters >tokens
kubectl config set-cluster test --server https://127.0.0.1:6443 --certificate-authority api.crt
kubectl config set-credentials test --token test
kubectl config set-context test --cluster test --user test
kubectl config use-context test
"""
UPGRADE = "helm upgrade --install tollgate deploy/helm/tollgate"


def run(script: str) -> str:
    done = subprocess.run(["sh", "-ec", script], capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{script}: {done.stdout}{done.stderr}")
    return done.stdout


def failure(script: str) -> str:
    try:
        run(script)
    except RuntimeError as error:
        return str(error)
    return ""


def until(holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + 300
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.5)


def get(query: str) -> list[Any]:
    return json.loads(run(f"kubectl get {query} -o json"))["items"]


def config_maps(namespace: str = "default") -> set[str]:
    return {item["metadata"]["name"] for item in get(f"configmaps -n {namespace} -l app.kubernetes.io/name=tollgate")}


def config_of(pod: dict[str, Any]) -> str:
    return next(volume["configMap"]["name"] for volume in pod["spec"]["volumes"] if volume["name"] == "config")


def pods(namespace: str = "default") -> dict[str, str]:
    """Return the ConfigMap of each node's pod, by the pod's UID."""
    found = get(f"pods -n {namespace} -l app.kubernetes.io/name=tollgate")
    return {pod["metadata"]["uid"]: config_of(pod) for pod in found}


def start(pod: dict[str, Any]) -> None:
    """Bind a pod's claims, and report it as ready or succeeded if its Secrets exist and its ConfigMap is valid."""
    kubectl = f"kubectl -n {pod['metadata']['namespace']}"
    for volume in pod["spec"]["volumes"]:
        if "secret" in volume:
            run(f"{kubectl} get secret {volume['secret']['secretName']}")
        if "persistentVolumeClaim" in volume:
            claim, bound = volume["persistentVolumeClaim"]["claimName"], json.dumps({"status": {"phase": "Bound"}})
            run(f"{kubectl} patch pvc {claim} --subresource status -p '{bound}'")
    is_valid = True
    if any(volume["name"] == "config" for volume in pod["spec"]["volumes"]):
        run(f"{kubectl} get configmap {config_of(pod)} -o 'jsonpath={{.data.*}}' >mounted.yaml")
        is_valid = not failure(f"'{sys.argv[1]}' config check mounted.yaml")
    status: dict[str, Any] = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_valid)}]}
    if pod["spec"]["restartPolicy"] == "Never":
        status = {"phase": "Succeeded" if is_valid else "Failed"}
    run(f"{kubectl} patch pod {pod['metadata']['name']} --subresource status -p '{json.dumps({'status': status})}'")


def kubelet() -> None:
    while True:
        # A pod can be deleted, or its ConfigMap missing.
        with suppress(RuntimeError):
            for pod in get("pods -A --field-selector status.phase=Pending"):
                start(pod)
        time.sleep(0.5)


def roll(command: str) -> None:
    run(command)
    until(is_settled)


def is_settled() -> bool:
    [stateful_set] = get("statefulsets")
    status = stateful_set["status"]
    is_observed = status.get("observedGeneration") == stateful_set["metadata"]["generation"]
    return is_observed and status["currentRevision"] == status["updateRevision"] and status.get("readyReplicas") == 3


def install_with_one_config_map() -> None:
    """Install the chart with the fixed ConfigMap name of release `29a42c8`."""
    run("""cp -r deploy/helm/tollgate old; cd old/templates; rm config-check.yaml configmaps-earlier.yaml
        sed -i 's/tollgate.configName/tollgate.name/; /resource-policy/d' configmap.yaml statefulset.yaml""")
    roll("helm install tollgate ./old")
    assert config_maps() == {"tollgate"}


def a_typo_changes_nothing() -> None:
    before = pods(), config_maps()
    assert "tollgate-check" in failure(f"{UPGRADE} --set config.max_bukets=5")
    assert (pods(), config_maps()) == before


def old_pods_restart_during_a_stuck_rollout() -> None:
    [old] = set(pods().values())
    for attempt in range(3):
        run(f"{UPGRADE} --set config.max_bukets={attempt},configCheck.enabled=false")
    until(lambda: len(set(pods().values())) == 2)
    run("kubectl delete pod tollgate-0")
    until(lambda: not failure("kubectl wait pod/tollgate-0 --for condition=Ready"))
    assert list(pods().values()).count(old) == 2


def leftovers_are_bounded_and_a_rollback_keeps_what_pods_mount() -> None:
    keys = run("kubectl get secret tollgate-keys -o 'jsonpath={.data}'")
    for buckets in range(1000, 1003):
        roll(f"{UPGRADE} --set config.max_buckets={buckets}")
    assert len(config_maps()) == 3, config_maps()
    assert run("kubectl get secret tollgate-keys -o 'jsonpath={.data}'") == keys

    mounted = set(pods().values())
    roll("helm rollback tollgate")
    assert mounted <= config_maps()
    for _ in range(3):
        roll(UPGRADE)
    assert config_maps() == set(pods().values())


def growing_the_volumes_restarts_no_pod() -> None:
    before = pods()
    run(f"{UPGRADE} --reuse-values --set persistence.size=10240Mi")
    assert "--cascade=orphan" in failure(f"{UPGRADE} --set persistence.size=20Gi")
    run("kubectl delete statefulset tollgate --cascade=orphan")
    roll(f"{UPGRADE} --reuse-values --set persistence.size=20Gi")
    assert pods() == before


def kustomize_checks_first_and_deletes_old_config_maps() -> None:
    edit = "cd deploy/kustomize; sed -i '{}' kustomization.yaml; ./apply.sh"
    run("""cd deploy/kustomize; openssl rand -hex 32 | tee cluster.key >master.key
        echo "tg_FirstAdmin00_$(openssl rand -hex 16)" >admin.token
        echo "tg_Prometheus00_$(openssl rand -hex 16)" >prometheus.token; ./apply.sh""")
    before = pods("tollgate")
    assert "check failed" in failure(edit.format("s/# resp:.*/config: {max_bukets: 1000}/"))
    assert pods("tollgate") == before
    run(edit.format("s/bukets/buckets/"))
    assert config_maps("tollgate") == set(pods("tollgate").values()) != set(before.values())


def an_upgrade_can_enable_the_chart() -> None:
    run(f"{UPGRADE} -n later --create-namespace --set enabled=false")
    run(f"{UPGRADE} -n later --set enabled=true")
    assert "--credentials" not in run("helm get hooks tollgate -n later")
    run(f"{UPGRADE} -n later")
    assert "--credentials" in run("helm get hooks tollgate -n later")


def waiting_ends_although_only_a_pod_binds_the_backup_claim() -> None:
    backups = "--set backup.enabled=true,backup.tokenSecret=admin"
    for name, flags in [("new", "--wait --wait-for-jobs --rollback-on-failure"), ("later", "--wait=legacy")]:
        upgrade = f"{UPGRADE} -n {name} --create-namespace --timeout 3m {backups} {flags}"
        run(upgrade)
        assert "-volume-" in run(f"helm get manifest tollgate -n {name}")
        run(upgrade)
        assert "-volume-" not in run(f"helm get manifest tollgate -n {name}")


def main() -> None:
    os.environ.update(HOME=str(Path.cwd()), KUBECONFIG=str(Path("kubeconfig").resolve()))
    run(CREDENTIALS)
    with ExitStack() as stack:
        log = stack.enter_context(Path("control-plane.log").open("w"))
        for command in CONTROL_PLANE:
            stack.callback(subprocess.Popen(command.split(), stdout=log, stderr=log).kill)
            if command.startswith("kube-apiserver"):
                until(lambda: not failure("kubectl get --raw /readyz"))
        threading.Thread(target=kubelet, daemon=True).start()

        for step in [
            install_with_one_config_map,
            a_typo_changes_nothing,
            old_pods_restart_during_a_stuck_rollout,
            leftovers_are_bounded_and_a_rollback_keeps_what_pods_mount,
            growing_the_volumes_restarts_no_pod,
            kustomize_checks_first_and_deletes_old_config_maps,
            an_upgrade_can_enable_the_chart,
            waiting_ends_although_only_a_pod_binds_the_backup_claim,
        ]:
            print(step.__name__, flush=True)
            step()


if __name__ == "__main__":
    main()
