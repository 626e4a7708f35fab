"""The objects of the chart for a whole cluster fit together. Nothing is started here."""

import subprocess

import pytest

from chart import CLUSTER, CLUSTER_FULL, CLUSTER_MINIMAL, helm, pods, render
from driver import BINARY, run

MONITORED = CLUSTER_MINIMAL | {"metrics": {"serviceMonitor": {"enabled": True, "labels": {"release": "prometheus"}}}}
SERVERS_ONLY = MONITORED | {part: {"enabled": False} for part in ("s3", "console", "csi")}


@pytest.fixture(scope="module", params=[MONITORED, CLUSTER_FULL, SERVERS_ONLY])
def objects(request):
    return render(request.param, CLUSTER)


def named(objects, kind):
    return {it["metadata"]["name"]: it for it in objects if it["kind"] == kind}


def test_the_binary_knows_every_option(objects):
    for pod in pods(objects).values():
        line = " ".join(pod["containers"][0]["args"]).replace("$(POD_NAME)", "test-server-0")
        run(BINARY, *line.replace("$(POD_IP)", "127.0.0.1").split(), "--help")


def test_secrets_are_empty_kept_and_filled_by_the_servers(objects):
    secrets, roles = named(objects, "Secret"), named(objects, "Role")
    options = [it.split("=") for it in pods(objects)["server"]["containers"][0]["args"]]
    filled = {it[1] for it in options if it[0] in ("--record", "--secret", "--s3-key", "--console-login", "--tls")}
    assert set(secrets) == filled == set(roles["test-server"]["rules"][0]["resourceNames"])
    for secret in secrets.values():
        assert set(secret) == {"apiVersion", "kind", "metadata"}
        assert secret["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep"
    volumes = [it for pod in pods(objects).values() for it in pod["volumes"] if "projected" in it]
    assert {it["projected"]["sources"][0]["secret"]["name"] for it in volumes} <= filled


@pytest.mark.parametrize("is_insecure", [False, True])
def test_s3_and_the_console_use_plain_http_only_on_request(is_insecure):
    values = {part: {"insecure": True} for part in ("s3", "console") if is_insecure}
    specs = pods(render(CLUSTER_MINIMAL | values, CLUSTER))
    for part in ("s3", "console"):
        container, sources = specs[part]["containers"][0], specs[part]["volumes"][0]["projected"]["sources"]
        assert ("--insecure" in container["args"]) == is_insecure
        assert container["readinessProbe"]["httpGet"]["scheme"] == ("HTTP" if is_insecure else "HTTPS")
        assert (f"test-{part}-tls" in [it["secret"]["name"] for it in sources]) != is_insecure


def test_services_budgets_and_monitors_each_select_one_thing(objects):
    def count(selector, candidates):
        return sum(selector.items() <= it["metadata"]["labels"].items() for it in candidates)

    templates = [it["spec"]["template"] for it in objects if it["apiVersion"] == "apps/v1"]
    services = named(objects, "Service").values()
    for service in services:
        assert count(service["spec"]["selector"], templates) == 1
    for budget in named(objects, "PodDisruptionBudget").values():
        assert count(budget["spec"]["selector"]["matchLabels"], templates) == 1
    for monitor in (it["spec"] for it in named(objects, "ServiceMonitor").values()):
        with_port = [it for it in services if it["spec"]["ports"][0]["name"] == monitor["endpoints"][0]["port"]]
        assert count(monitor["selector"]["matchLabels"], with_port) == 1


def test_the_driver_gets_the_image_the_servers_and_only_its_own_secret():
    objects = render(CLUSTER_FULL, CLUSTER)
    containers = {name: pod["containers"][0] for name, pod in pods(objects).items()}
    assert {it["image"] for it in containers.values()} == {"holdfast:next"}
    servers = ",".join(f"test-server-{n}.test-server.holdfast.svc" for n in range(3))
    assert f"--volmgr={servers}" in containers["node"]["args"]
    assert "--secret=test-csi=service:team-*" in containers["server"]["args"]
    parameters = named(objects, "StorageClass")["holdfast"]["parameters"]
    assert parameters["csi.storage.k8s.io/provisioner-secret-name"] == "test-csi"
    assert "enforceReadWriteOnce" not in parameters
    assert named(objects, "Role")["csi.holdfast-controller"]["rules"][0]["resourceNames"] == ["test-csi"]


def test_a_class_with_a_cache_group_gives_the_driver_that_right():
    csi = {"storageClass": {"parameters": {"cache_dir": "/ssd", "cache_group": "gpu"}}}
    objects = render(CLUSTER_FULL | {"csi": CLUSTER_FULL["csi"] | csi}, CLUSTER)
    assert "--secret=test-csi=service:team-*:cache-groups" in pods(objects)["server"]["containers"][0]["args"]
    assert named(objects, "StorageClass")["holdfast"]["parameters"]["cache_group"] == "gpu"


def test_another_version_or_size_changes_nothing_else(tmp_path):
    """A changed pod template restarts the servers, and Kubernetes refuses changed claim templates."""
    helm(CLUSTER_FULL, "lint", "--strict", chart=CLUSTER)
    run("helm", "package", CLUSTER, "--version=9.0.0", "--app-version=9.0.0", "--destination", tmp_path)
    before = render(CLUSTER_FULL | {"server": {"replicas": 6}}, CLUSTER)
    after = render(CLUSTER_FULL | {"server": {"replicas": 7}}, tmp_path / "holdfast-9.0.0.tgz")
    named(before, "StatefulSet")["test-server"]["spec"]["replicas"] = 7
    assert [it.get("spec") for it in before] == [it.get("spec") for it in after]


@pytest.mark.parametrize(
    ("mistake", "message"),
    [
        ({"global": {}}, "global.image.repository"),
        ({"global": {"image": {"repository": "holdfast", "tag": 1.0}}}, "tag"),
        ({"server": {"replica": 4}}, "'replica'"),
        ({"server": {"replicas": 1}}, "server.shareNodes"),
        ({"server": {"disks": {"size": 100}}}, "size"),
        ({"s3": {"code": "4+2"}}, "server.replicas of at least 6"),
        ({"csi": {"storageClass": {"default": True}}}, "server.metadata.storageClass"),
    ],
)
def test_mistakes_in_values_are_named(mistake, message, capfd):
    with pytest.raises(subprocess.CalledProcessError):
        render(CLUSTER_MINIMAL | mistake, CLUSTER)
    assert message in capfd.readouterr().err
