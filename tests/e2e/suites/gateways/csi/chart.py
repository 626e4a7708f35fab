"""Renders the Helm charts."""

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
    "storageClass": {
        "name": "second",
        "parameters": {"code": "2+1", "asyncdirs": True, "rootMode": "0777", "hard": True}
        | {"trash": "7d", "trashSize": "1Gi", "trashWhenFull": "purge", "snapshotSchedules": "a=1h:24,b=1d:30"},
    },
    "snapshots": {"enabled": True},
    "node": {"upgradeMounts": False, "fsGroup": "Always"},
    "mounter": {"cacheDir": "/var/cache/holdfast"},
}

CLUSTER = CHART.with_name("holdfast")
CLUSTER_MINIMAL = {"global": {"image": {"repository": "holdfast"}}}
CLUSTER_FULL = {
    "global": {"image": {"repository": "holdfast", "tag": "next"}, "imagePullSecrets": [{"name": "pull"}]},
    "logLevel": "info",
    "server": {
        "replicas": 6,
        "quorum": 5,
        "shareNodes": True,
        "disks": {"count": 2, "storageClass": "local"},
        "masterKeySecret": "master",
        "extraArgs": ["--valid-for=1y"],
        "env": [{"name": "HOLDFAST_THREADS", "value": "4"}],
        "podAnnotations": {"team": "storage"},
        "tolerations": [{"operator": "Exists"}],
    },
    "s3": {"code": "4+2", "tlsSecret": "tls", "service": {"type": "NodePort", "annotations": {"team": "storage"}}},
    "console": {"tlsSecret": "tls", "usersSecret": "users", "extraArgs": ["--domain=console.example"]},
    "metrics": {"open": True},
    "csi": {"volumeNamePrefix": "team"},
}


def helm(values, *arguments, chart=CHART):
    return run("helm", *arguments, chart, "--namespace=holdfast", "--values=-", input=json.dumps(values))


def render(values, chart=CHART):
    return list(yaml.safe_load_all(helm(values, "template", "test", chart=chart)))


def pods(objects):
    templates = [it["spec"]["template"] for it in objects if it["apiVersion"] == "apps/v1"]
    return {it["metadata"]["labels"]["app.kubernetes.io/component"]: it["spec"] for it in templates}
