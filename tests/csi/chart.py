"""Renders the Helm chart."""

import json

import yaml

from driver import REPOSITORY, run

CHART = REPOSITORY / "deploy/helm/holdfast-csi"
MINIMAL = {"volmgrs": ["127.0.0.1"], "image": {"repository": "holdfast"}}
# Takes the other branch of the templates' conditions.
FULL = MINIMAL | {
    "driverName": "second.holdfast",
    "volumeNamePrefix": "team",
    "secretName": "holdfast",
    "secretNamespaces": ["default"],
    "imagePullSecrets": [{"name": "pull"}],
    "storageClass": {"name": "second", "parameters": {"code": "2+1", "asyncdirs": True, "rootMode": "0777"}},
    "snapshots": {"enabled": True},
    "node": {"upgradeMounts": False},
    "mounter": {"cacheDir": "/var/cache/holdfast"},
}


def helm(values, *arguments):
    return run("helm", *arguments, CHART, "--namespace=holdfast", "--values=-", input=json.dumps(values))


def render(values):
    return list(yaml.safe_load_all(helm(values, "template", "test")))


def pods(objects):
    templates = [it["spec"]["template"] for it in objects if it["kind"] in ("Deployment", "DaemonSet")]
    return {it["metadata"]["labels"]["app.kubernetes.io/component"]: it["spec"] for it in templates}
