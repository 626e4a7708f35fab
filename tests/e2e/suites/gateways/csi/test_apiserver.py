"""A real kube-apiserver validates the chart and the manual. It runs on loopback, in the suite's network namespace.

Snapshot objects are included if HOLDFAST_TEST_SNAPSHOT_CRDS names a file or directory with their definitions.
"""

import contextlib
import os
import re
import secrets
import subprocess

import pytest
import yaml

from chart import CLUSTER, CLUSTER_FULL, FULL, MINIMAL, helm, pods, render
from driver import REPOSITORY, run, wait_for

CRDS = os.environ.get("HOLDFAST_TEST_SNAPSHOT_CRDS")
ETCD, PEER = "http://127.0.0.1:23790", "http://127.0.0.1:23800"
SERVERS = [
    f"""etcd --log-level=error --listen-client-urls={ETCD} --advertise-client-urls={ETCD} --listen-peer-urls={PEER}
        --initial-advertise-peer-urls={PEER} --initial-cluster=default={PEER}""",
    f"""kube-apiserver --etcd-servers={ETCD} --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --secure-port=16443
        --endpoint-reconciler-type=none --service-cluster-ip-range=192.0.2.0/24 --cert-dir=. --token-auth-file=tokens
        --authorization-mode=RBAC --allow-privileged --service-account-issuer=https://127.0.0.1:16443
        --service-account-key-file=key.pem --service-account-signing-key-file=key.pem
        --admission-control-config-file=admission.yaml""",
]
# As on GKE, the critical priority classes need a quota.
CRITICAL = {
    "scopeName": "PriorityClass",
    "operator": "In",
    "values": ["system-cluster-critical", "system-node-critical"],
}
API = {"apiVersion": "apiserver.config.k8s.io/v1"}
QUOTAS = API | {
    "kind": "ResourceQuotaConfiguration",
    "limitedResources": [{"resource": "pods", "matchScopes": [CRITICAL]}],
}
ADMISSION = API | {"kind": "AdmissionConfiguration", "plugins": [{"name": "ResourceQuota", "configuration": QUOTAS}]}


def succeeds(line):
    return subprocess.run(line.split(), capture_output=True, check=False).returncode == 0


def manual(language):
    return re.findall(f"```{language}\n(.*?)```", (REPOSITORY / "docs/access/kubernetes.md").read_text(), re.DOTALL)


def template(component):
    return run("kubectl", "get", "-nholdfast", f"daemonset/holdfast-{component}", "-ojsonpath={.spec.template}")


def validate(objects):
    text = yaml.safe_dump_all(it for it in objects if CRDS or not it["kind"].startswith("VolumeSnapshot"))
    run("kubectl", "create", "--validate=strict", "--warnings-as-errors", "--dry-run=server", "-f-", input=text)


@pytest.fixture
def apiserver(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in [name for name in os.environ if name.startswith(("HELM_", "KUBE", "ETCD"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    token = secrets.token_hex()
    (tmp_path / "tokens").write_text(f"{token},admin,admin,system:masters\n")
    (tmp_path / "admission.yaml").write_text(yaml.safe_dump(ADMISSION))
    setup = f"""openssl genrsa -out key.pem 2048
        kubectl config set-cluster test --server=https://127.0.0.1:16443 --certificate-authority=apiserver.crt
        kubectl config set-credentials admin --token={token}
        kubectl config set-context test --cluster=test --user=admin
        kubectl config use-context test"""
    run("sh", "-ec", setup)
    with contextlib.ExitStack() as stack:
        for line in SERVERS:
            stack.callback(stack.enter_context(subprocess.Popen(line.split())).kill)
        wait_for(lambda: succeeds("kubectl get --raw /readyz") and succeeds("kubectl get namespace default"))
        if CRDS:
            run("kubectl", "create", "-f", CRDS)
            wait_for(lambda: succeeds("kubectl get volumesnapshots,volumesnapshotclasses"))
        yield tmp_path


def test_the_chart_and_the_manual_are_accepted(apiserver):
    (apiserver / "deploy").symlink_to(REPOSITORY / "deploy")
    (apiserver / "kubernetes.pem").write_text("unused")
    (install,) = [block for block in manual("sh") if block.startswith("kubectl")]
    run("sh", "-ec", install)
    installed = template("mounter")
    helm({"image": {"tag": "next"}}, "upgrade", "--reuse-values", "holdfast")
    assert (template("mounter"), "holdfast:next" in template("node")) == (installed, True)
    helm({"mounter": {"keepImage": False}}, "upgrade", "--reuse-values", "holdfast")
    assert "holdfast:next" in template("mounter")
    may = "kubectl auth can-i --as=system:serviceaccount:holdfast:holdfast-controller"
    wait_for(lambda: succeeds(f"{may} create persistentvolumes") and succeeds(f"{may} get secrets -n holdfast"))
    assert not succeeds(f"{may} get secrets -n default")
    validate(it for block in manual("yaml") for it in yaml.safe_load_all(block))
    run("helm", "uninstall", "holdfast", "--namespace=holdfast")

    for account in ("default", "test-controller", "test-node"):
        run("kubectl", "create", "serviceaccount", account)
    critical = 'kubectl run pod --image=none --dry-run=server --overrides={"spec":{"priorityClassName":"system-node-critical"}}'
    assert not succeeds(critical)
    (quota,) = [it for it in render(MINIMAL) if it["kind"] == "ResourceQuota"]
    run("kubectl", "create", "-f-", input=yaml.safe_dump(quota | {"metadata": {"name": "priority"}}))
    wait_for(lambda: succeeds(critical))
    for objects in map(render, (MINIMAL, FULL)):
        validate(objects)
        # Pods pass more checks than their templates.
        specs = pods(objects).items()
        validate({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": it} for name, it in specs)
    pods(objects)["mounter"]["hostPid"] = True
    with pytest.raises(subprocess.CalledProcessError):
        validate(objects)


def test_the_cluster_chart_keeps_its_secrets_and_refuses_to_drop_voters_or_disks(apiserver, capfd):
    def install(*options):
        helm(CLUSTER_FULL, "upgrade", "--install", *options, "test", chart=CLUSTER)

    def kubectl(*arguments, **options):
        return run("kubectl", "--namespace=holdfast", *arguments, **options)

    # Without the driver, no pod needs privileges: a violation would be a warning.
    kubectl("create", "namespace", "holdfast")
    kubectl("label", "namespace", "holdfast", "pod-security.kubernetes.io/warn=restricted")
    validate(render(CLUSTER_FULL | {"csi": {"enabled": False}}, CLUSTER))

    install()
    kubectl("patch", "secret", "test-cluster", "--patch=data: {record: a2VwdA==}")
    kubectl("patch", "sts", "test-server", "--subresource=status", "--patch=status: {replicas: 6, readyReplicas: 6}")
    claim = yaml.safe_load(kubectl("get", "sts", "test-server", "-ojsonpath={.spec.volumeClaimTemplates[1]}"))
    kubectl("create", "-f-", input=yaml.safe_dump(claim | {"metadata": {"name": "disk1-test-server-0"}}))
    for change, message in [
        ("server.quorum=3,server.replicas=4,s3.code=2+1", "one at a time"),
        ("server.quorum=3", "server.quorum cannot"),
        ("server.disks.count=1", "server.disks.count cannot"),
    ]:
        with pytest.raises(subprocess.CalledProcessError):
            install("--set", change)
        assert message in capfd.readouterr().err
    install("--set=server.replicas=5,s3.code=2+1")
    run("helm", "uninstall", "test", "--namespace=holdfast")
    install()
    assert kubectl("get", "secret", "test-cluster", "-ojsonpath={.data.record}") == "a2VwdA=="
