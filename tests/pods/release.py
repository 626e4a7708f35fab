"""The installed chart."""

import json

from kube import DEADLINE_S, REPOSITORY, get, kubectl, run, wait, wait_for

CHART = REPOSITORY / "deploy/helm/holdfast"


def helm(command, *arguments, **options):
    run("helm", command, "holdfast", *arguments, "--wait", f"--timeout={DEADLINE_S}s", **options)


def install(values):
    helm("install", CHART, "--create-namespace", "--values=-", input=json.dumps(values))


def upgrade(setting):
    helm("upgrade", CHART, "--reset-then-reuse-values", "--set-json", setting)


def selector(component):
    return f"--selector=app.kubernetes.io/component={component}"


def servers():
    return get("pods", selector("server"))


def is_ready(pod):
    conditions = {it["type"]: it["status"] for it in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def holdfast(*arguments, **options):
    return kubectl("exec", "holdfast-server-0", "--", "holdfast", *arguments, **options)


def healthy():
    """Waits until all servers are ready and nothing is left to repair, and returns the status."""

    def status():
        found = json.loads(holdfast("status", "--json", check=False) or "{}")
        return found.get("state") == "healthy" and found

    replicas = get("statefulset/holdfast-server")["spec"]["replicas"]
    wait_for("ready servers", lambda: sum(map(is_ready, servers())) == replicas)
    wait("condition=Available", "deployment/holdfast-s3")
    return wait_for("a healthy cluster", status)


def disks(status):
    return {it["id"]: it for node in status["nodes"] for it in node["disks"] if it["health"] == "healthy"}
