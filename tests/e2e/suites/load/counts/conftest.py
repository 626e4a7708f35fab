"""One cluster for each file. A test prepares its own directory through one mount, and counts on a new one."""

import contextlib
import os
import re
import subprocess
import time
from collections import Counter

import pytest
from support import Cluster

# A mount sends a batch of changes every 200 ms, flushes every second, and renews its session and reservations.
TIMED_REQUESTS_PER_S = 8


class Mount:
    def __init__(self, cluster, point, path):
        self.cluster, self.point, self.path = cluster, point, path

    def shell(self, script):
        environment = self.cluster.environment | {"HOME": str(self.cluster.root), "GIT_CONFIG_NOSYSTEM": "1"}
        ended = subprocess.run(
            ["bash", "-ec", script], cwd=self.path, env=environment, capture_output=True, text=True, check=False
        )
        assert ended.returncode == 0, ended.stderr
        return ended.stdout

    def measure(self):
        """Calls as "LAYER OPERATION", and their bytes as "LAYER OPERATION bytes"."""
        text = os.getxattr(self.point, "holdfast.measured").decode()
        rows = re.findall(r'_(count|bytes_total)\{layer="(\w+)",operation="(\w+)"\} (\d+)', text)
        return Counter({f"{layer} {op}" + " bytes" * (kind != "count"): int(n) for kind, layer, op, n in rows})

    @contextlib.contextmanager
    def counting(self):
        """Yields a counter that holds the growth of all measurements, up to a final sync, once the block has ended."""
        before, grown = self.measure(), Counter()
        yield grown
        assert self.cluster.run("sync", self.point).returncode == 0
        grown.update(self.measure() - before)

    @contextlib.contextmanager
    def at_most(self, limit):
        """Limits the requests of a block, apart from those of timers. The shards of a chunk go out together."""
        began = time.monotonic()
        with self.counting() as grown:
            yield
        timed = TIMED_REQUESTS_PER_S * (time.monotonic() - began)
        requests = grown["metadata mutate"] + grown["metadata read"] + grown["shards read"] + grown["shards put"] / 3
        print(f"{requests:.0f} requests; the limit is {limit:.0f}, plus {timed:.0f} for timers")
        assert requests <= limit + timed, grown


@pytest.fixture(scope="module")
def cluster(request, tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster"), *getattr(request.module, "UP_OPTIONS", [])) as cluster:
        yield cluster


@pytest.fixture
def mount(cluster, tmp_path):
    """`with mount(OPTIONS) as it` gives a new mount, whose `path` is the test's directory."""

    @contextlib.contextmanager
    def mounted(options="defaults", volume="demo"):
        point = tmp_path / os.urandom(4).hex()
        point.mkdir()
        ended = cluster.run("mount", f"{cluster.ready['volmgr']}/{volume}", point, "-o", options)
        assert ended.returncode == 0, ended.stderr
        try:
            (point / tmp_path.name).mkdir(exist_ok=True)
            yield Mount(cluster, point, point / tmp_path.name)
        finally:
            ended = cluster.run("umount", point)
        assert ended.returncode == 0, ended.stderr

    return mounted
