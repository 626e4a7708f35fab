"""A cluster, the driver's processes in namespaces that stand in for containers, and the calls that Kubernetes makes."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
import uuid
from pathlib import Path

import grpc
import pytest

REPOSITORY = Path(__file__).resolve().parents[5]
BINARY = os.environ["HOLDFAST_BIN"]
MIB = 1 << 20
SIZE = 64 * MIB
READ_ONLY_MANY, READ_WRITE_MANY = 3, 5
# When the first process of a PID namespace dies, the kernel kills all others in it.
CONTAINER = ["unshare", "--mount", "--propagation=unchanged", "--uts", "--pid", "--mount-proc", "--kill-child"]

sys.path.append(str(REPOSITORY / "gateways/csi/schema"))
WIRE = grpc.protos("csi.proto")
METHODS = {method.name: method for service in WIRE.DESCRIPTOR.services_by_name.values() for method in service.methods}


def wait_for(state):
    for _ in range(1200):
        if found := state():
            return found
        time.sleep(0.1)
    pytest.fail("the state was never reached")


def run(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options).stdout


def children(pid, argument=""):
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if (
                f"\nPPid:\t{pid}\n" in (process / "status").read_text()
                and argument in (process / "cmdline").read_text()
            ):
                found.append(int(process.name))
    return found


@contextlib.contextmanager
def frozen(pids):
    with contextlib.ExitStack() as thaw:
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
            thaw.callback(os.kill, pid, signal.SIGCONT)
        # The other threads keep running until the one that got the signal is scheduled.
        wait_for(lambda: all("\nState:\tT" in Path(f"/proc/{pid}/status").read_text() for pid in pids))
        yield


def mounts_below(directory):
    points = [Path(line.split()[4]) for line in Path("/proc/self/mountinfo").read_text().splitlines()]
    return [point for point in points if directory in point.parents]


def fails(code, message=""):
    return pytest.raises(grpc.RpcError, check=lambda it: it.code().name == code and message in it.details())


def capability(mode=READ_WRITE_MANY, **mount):
    return {"mount": mount, "access_mode": {"mode": mode}}


class Container:
    def __init__(self, cluster, *arguments):
        self.cluster, self.arguments, self.binary = cluster, arguments, BINARY
        # With this, each call is made twice, and the plugin is killed after each.
        self.is_unstable = False
        self.start()

    def start(self):
        command = [*CONTAINER, self.binary, *self.arguments, "--json"]
        with self.cluster.log.open("a") as log:
            environment = os.environ | {"HOLDFAST_LOG": self.cluster.log_level}
            # If the tests run in a pod, its cluster must get no events.
            environment.pop("KUBERNETES_SERVICE_HOST", None)
            self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, env=environment)
        self.ready = json.loads(self.process.stdout.readline())
        (self.pid,) = children(self.process.pid)

    def stop(self, how=signal.SIGKILL):
        if self.process.poll() is None:
            os.kill(self.pid, how)
            self.process.communicate(timeout=60)
        return self.process.returncode

    def restart(self):
        self.stop()
        self.start()

    def send(self, name, /, timeout=100, **fields):
        method = METHODS[name]
        request, response = (getattr(WIRE, it.name) for it in (method.input_type, method.output_type))
        if "secrets" in method.input_type.fields_by_name:
            fields.setdefault("secrets", self.cluster.secrets)
        options = [("grpc.default_authority", "localhost"), ("grpc.use_local_subchannel_pool", 1)]
        with grpc.insecure_channel(f"unix:{self.ready['address']}", options) as channel:
            call = channel.unary_unary(f"/{method.containing_service.full_name}/{name}")
            return response.FromString(call(request(**fields).SerializeToString(), timeout=timeout))

    def call(self, name, /, **fields):
        response = self.send(name, **fields)
        if self.is_unstable:
            self.restart()
            assert self.send(name, **fields) == response
            self.restart()
        return response


class Controller(Container):
    def create(self, name=None, size=SIZE, source=None, **fields):
        defaults = {"capacity_range": {"required_bytes": size}, "volume_capabilities": [capability()]}
        name = name or f"pvc-{uuid.uuid4()}"
        return self.call("CreateVolume", name=name, volume_content_source=source, **defaults | fields).volume.volume_id

    def expand(self, volume, size):
        return self.call(
            "ControllerExpandVolume", volume_id=volume, capacity_range={"required_bytes": size}
        ).capacity_bytes

    def snapshot(self, volume, name=None):
        name = name or f"snapshot-{uuid.uuid4()}"
        return self.call("CreateSnapshot", source_volume_id=volume, name=name).snapshot.snapshot_id

    def snapshots(self, **filters):
        page = self.call("ListSnapshots", **filters)
        rest = self.snapshots(**filters | {"starting_token": page.next_token}) if page.next_token else []
        assert len(page.entries) <= filters.get("max_entries", sys.maxsize)
        return [entry.snapshot.snapshot_id for entry in page.entries] + rest


class Node(contextlib.ExitStack):
    """The kubelet's part. Like a real one, it sees the containers' mounts only through propagation."""

    def __init__(self, cluster):
        super().__init__()
        self.cluster, self.root = cluster, Path(tempfile.mkdtemp(dir=cluster.root))
        run("mount", "--make-shared", "-t", "tmpfs", "kubelet", self.root)
        self.callback(run, "umount", "--lazy", self.root)

    def start(self, plugin=None, mounter=None):
        own = (
            f"csi node --endpoint unix://{self.root}/csi.sock --volmgr {self.cluster.volmgr} --node-id {self.root.name}"
        )
        own += f" --mounter-dir {self.root}/plugin --run-dir {self.root}/run"
        self.mounter = Container(self.cluster, *mounter or ["csi", "mounter", "--dir", self.root / "plugin"])
        self.callback(self.mounter.stop)
        self.plugin = Container(self.cluster, *plugin or own.split())
        self.callback(self.plugin.stop)
        return self

    def staging(self, volume):
        return str(self.root / volume.replace("/", "_"))

    def common(self, volume):
        return {"volume_id": volume, "staging_target_path": self.staging(volume), "volume_capability": capability()}

    def stage(self, volume, **fields):
        os.makedirs(self.staging(volume), exist_ok=True)
        self.plugin.call("NodeStageVolume", **self.common(volume) | fields)

    def publish(self, volume, target=None, **fields):
        target = target or self.root / str(uuid.uuid4())
        self.plugin.call("NodePublishVolume", target_path=str(target), **self.common(volume) | fields)
        return target

    def mount(self, volume, **fields):
        self.stage(volume, **fields)
        return self.publish(volume, **fields)

    def unmount(self, volume, *targets):
        for target in targets:
            self.plugin.call("NodeUnpublishVolume", volume_id=volume, path=str(target))
            assert not target.exists()
        self.plugin.call("NodeUnstageVolume", volume_id=volume, path=self.staging(volume))

    def stats(self, volume, target):
        return self.plugin.send("NodeGetVolumeStats", volume_id=volume, path=str(target))

    def workers(self, argument="--worker"):
        return [worker for keeper in children(self.mounter.pid) for worker in children(keeper, argument)]

    def assert_clean(self):
        assert mounts_below(self.root) == []
        assert list((self.root / "run").iterdir()) == []
        wait_for(lambda: not children(self.mounter.pid))


class Cluster(contextlib.ExitStack):
    def __init__(self, *options):
        super().__init__()
        # Short enough for sockets.
        self.root = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.log, self.log_level = self.root / "driver.log", ""
        up = [BINARY, "up", "--no-mount", "--json", "--listen=127.0.0.1:0", "--dir", self.root / "data", *options]
        self.process = self.enter_context(subprocess.Popen(up, stdout=subprocess.PIPE))
        self.callback(self.process.terminate)
        self.ready = json.loads(self.process.stdout.readline())
        self.volmgr = self.ready["volmgr"]
        self.secrets = self.credential("create", "driver", "--service", "pvc-*") if self.ready["credential"] else {}

    def admin(self, *arguments):
        access = ["--volmgr", self.volmgr, "--credential", self.ready["credential"] or "none"]
        return json.loads(run(BINARY, *arguments, *access, "--json"))

    def credential(self, *arguments):
        file = self.root / f"{uuid.uuid4()}.pem"
        self.admin("credential", *arguments, "--out", file)
        return {"credential": file.read_text()}

    def volumes(self):
        return {f"{it['name']}:{it['id']}": it for it in self.admin("volume", "list") if it["state"] != "deleting"}

    def controller(self):
        socket = self.root / f"{uuid.uuid4()}.sock"
        return Controller(self, "csi", "controller", "--endpoint", socket, "--volmgr", self.volmgr)

    def pids(self, role):
        return [it["pid"] for it in self.ready["processes"] if it["role"] == role]
