"""kubectl on the node of node.sh, whose default namespace is "holdfast"."""

import base64
import json
import os
import subprocess
import tempfile
import time
from pathlib import Path

import pytest

REPOSITORY = Path(__file__).resolve().parents[2]
DEADLINE_S = 900

# Anywhere else, kubectl could reach a cluster that somebody needs.
assert os.environ.get("KUBECONFIG") == f"{os.environ.get('KUBE')}/kubeconfig", "run: cargo xtask long --only pods"


def run(*command, check=True, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=2 * DEADLINE_S, check=False, **options)
    if check and done.returncode:
        pytest.fail(f"{' '.join(map(str, command))}: exit code {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


def wait_for(what, state):
    end = time.monotonic() + DEADLINE_S
    while not (found := state()):
        assert time.monotonic() < end, f"waited in vain for {what}"
        time.sleep(2)
    return found


def kubectl(*arguments, **options):
    return run("kubectl", *arguments, **options)


def get(*arguments):
    found = json.loads(kubectl("get", "--output=json", *arguments))
    return found.get("items", found)


def wait(condition, *objects):
    kubectl("wait", f"--for={condition}", f"--timeout={DEADLINE_S}s", *objects)


def apply(kind, metadata, version="v1", **fields):
    kubectl("apply", "-f-", input=json.dumps({"apiVersion": version, "kind": kind, "metadata": metadata, **fields}))


def secret(name):
    return {key: base64.b64decode(value).decode() for key, value in get("secret", name)["data"].items()}


def add_disks(count):
    """Empty local PersistentVolumes in the default class."""
    default = {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    static = {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}
    apply("StorageClass", default, "storage.k8s.io/v1", **static)
    here = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["node"]}]}
    for _ in range(count):
        path = Path(tempfile.mkdtemp(prefix="disk-", dir="/var/lib"))
        spec = {
            "storageClassName": "local",
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "100Gi"},
            "local": {"path": str(path)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [here]}},
        }
        apply("PersistentVolume", {"name": path.name.replace("_", "0")}, spec=spec)


def diagnostics():
    """Titles and texts. The logs include those of containers that have restarted."""
    yield "objects", kubectl("get", "pods,pvc", "--output=wide", check=False)
    events = kubectl("events", "--all-namespaces", "--types=Warning", check=False)
    yield "warnings", "\n".join(events.splitlines()[-30:])
    for log in [Path(os.environ["KUBE"], "kubelet.log"), *sorted(Path("/var/log/pods").glob("*/*/*.log"))]:
        if text := run("tail", "-n", "20", log, check=False):
            yield str(log), text
