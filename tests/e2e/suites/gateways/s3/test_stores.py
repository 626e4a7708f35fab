"""Cold data in the buckets of other servers."""

import contextlib
import json
import os
import shutil
import signal
import sqlite3
import subprocess
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

import sources
from peer import minio
from relay import relay
from support import BINARY, MIB, Bucket, Cluster, short_or_long, until

FILES = int(os.environ.get("STORE_FILES", "0"))


@contextlib.contextmanager
def holdfast(root):
    with Cluster(root) as other:
        yield other.gateway


@pytest.fixture(scope="module", params=os.environ.get("STORE_SERVERS", "minio").split())
def server(request, tmp_path_factory):
    start = {"minio": minio, "seaweedfs": sources.seaweedfs, "holdfast": holdfast}[request.param]
    with start(tmp_path_factory.mktemp("server")) as server:
        yield server


class Tier:
    """A cluster whose files move to a bucket after two seconds."""

    def __init__(self, cluster, server, proxy):
        self.cluster, self.proxy, self.mount = cluster, proxy, cluster.mount
        self.bucket = Bucket(server.client(), f"cold-{uuid.uuid4()}")
        self.bucket.create_bucket()
        self.url, self.key = f"{proxy.url}/{self.bucket.name}/p", cluster.root / "key"
        self.key.write_text("\n".join(server.secrets.values()))
        self.add = ["store", "add", "cold", self.url, "--key-file", self.key, "--volume", "demo", "--after", "2s"]

    def objects(self):
        return [key for key in self.bucket.names() if key != "p/holdfast-store"]

    def stores_of(self, *names):
        files = self.cluster.ask("info", *(self.mount / name for name in names))
        return {chunk["store"] for file in files for chunk in file["chunks"]}

    def write(self, files):
        for name, data in files.items():
            (self.mount / name).parent.mkdir(exist_ok=True)
            (self.mount / name).write_bytes(data)

    def is_cold(self):
        classes = {it["name"]: it["logical_bytes"] for it in self.cluster.ask("class", "list", "demo")}
        return classes["cold"] and not classes["standard"]

    def usage(self, *paths):
        """The bytes of each path in the store, and in all."""
        return [(it["store_bytes"], it["allocated_bytes"]) for it in self.cluster.ask("du", "--store", "-s", *paths)]

    def problems(self):
        return {it["kind"]: it["text"] for it in json.loads(self.cluster.run("status", "--json").stdout)["problems"]}

    @contextlib.contextmanager
    def uncached(self, volume="demo", *options):
        point = self.cluster.root / str(uuid.uuid4())
        point.mkdir()
        assert self.cluster.run("mount", f"{self.cluster.ready['volmgr']}/{volume}", point, *options).returncode == 0
        try:
            yield point
        finally:
            self.cluster.run("umount", point)

    def assert_has(self, files):
        with self.uncached() as point:
            assert [name for name, data in files.items() if (point / name).read_bytes() != data] == []


@contextlib.contextmanager
def tier_of(server, root, *options):
    with relay(server.url) as proxy, Cluster(root, "--asyncdirs", *options) as cluster:
        yield Tier(cluster, server, proxy)


@pytest.fixture
def tier(server, tmp_path):
    with tier_of(server, tmp_path, "--separate-processes") as tier:
        tier.cluster.ask(*tier.add, "--allow-plaintext", "--gather", "1s")
        yield tier


def test_data_ages_out_is_read_and_deleted_and_drains_back(tier):
    cluster, demo = tier.cluster, Bucket(tier.cluster.gateway.client(), "demo")
    files = {f"tree/{number}": os.urandom(4096) for number in range(short_or_long(200, 1000))}
    files["film"] = os.urandom(20 * MIB + 1)
    tier.write(files | {"tree/0": b"before", "junk": os.urandom(20 * MIB)})
    cluster.ask("snapshot", "create", tier.mount / "tree", "first")
    tier.write({"tree/0": files["tree/0"]})
    demo.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    versions = {demo.put("key", body)["VersionId"]: body for body in (os.urandom(MIB), os.urandom(MIB))}
    with contextlib.closing(sqlite3.connect(tier.mount / "db")) as database, database:
        database.execute("create table t (n, text)")
        database.executemany("insert into t values (?, ?)", ((n, "x" * 500) for n in range(5000)))
    until(lambda: tier.is_cold() and tier.stores_of(*files, "db", "junk") == {"cold"})
    assert len(tier.objects()) < 30
    assert {it["StorageClass"] for it in demo.list_object_versions(Prefix="key")["Versions"]} == {"COLD"}
    assert demo.head_object(Key="film")["StorageClass"] == "COLD"
    assert tier.usage(":/demo/key") == [(2 * MIB, 2 * MIB)]

    def assert_whole():
        tier.assert_has(files | {"tree/.snapshots/first/0": b"before"})
        assert {it: demo.get("key", VersionId=it) for it in versions} == versions
        with tier.uncached() as point, contextlib.closing(sqlite3.connect(point / "db")) as database:
            assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
            assert database.execute("select sum(n) from t").fetchall() == [(sum(range(5000)),)]

    with tier.uncached() as point, open(point / "film", "rb", buffering=0) as film:
        tier.proxy.requests.clear()
        os.posix_fadvise(film.fileno(), 0, 0, os.POSIX_FADV_RANDOM)
        assert os.pread(film.fileno(), 4096, 9 * MIB) == files["film"][9 * MIB :][:4096]
        assert [size for _, path, size in tier.proxy.requests if "list-type" not in path] == [4100]
    os.kill(next(it["pid"] for it in cluster.ready["processes"] if it["role"] == "datanode"), signal.SIGKILL)
    assert_whole()
    assert tier.stores_of(*files) == {"cold"}
    until(lambda: not tier.problems())
    cluster.ask("fsck", "demo", "--verify-data")

    count = len(tier.objects())
    (tier.mount / "junk").unlink()
    [kept] = demo.list_object_versions(Prefix="junk")["Versions"]
    demo.delete_object(Key="junk", VersionId=kept["VersionId"])
    until(lambda: len(tier.objects()) <= count - 3)
    assert b"uses this store" in cluster.run("store", "remove", "cold").stderr
    cluster.ask("store", "drain", "cold")
    assert tier.objects() == [] and cluster.ask("store", "remove", "cold") == []
    assert_whole()
    cluster.ask(*tier.add, "--allow-plaintext")


@pytest.mark.long
def test_a_failing_store_delays_only_its_reads_and_loses_nothing(tier):
    files = {"old": os.urandom(5 * MIB)}
    tier.proxy.fault = "mute"
    tier.write(files)
    until(tier.objects)
    assert tier.stores_of("old") == {None}
    tier.proxy.fault = ""
    until(lambda: tier.stores_of("old") == {"cold"})
    live = tier.cluster.ask("info", tier.mount / "old")[0]["chunks"]
    tier.proxy.fault = "unlisted"
    tier.cluster.ask("fsck", "demo")
    for fault, error in (("throttled", "SlowDown"), ("empty", "looks empty")):
        with tier.uncached() as point, ThreadPoolExecutor() as pool:
            tier.proxy.fault = fault
            reading = pool.submit((point / "old").read_bytes)
            until(lambda error=error: error in tier.problems().get("store_unreachable", ""))
            assert set(tier.problems()) <= {"store_unreachable", "converting"}
            tier.write({"new": files["old"]})
            assert (point / "new").read_bytes() == files["old"] and not reading.done()
            (tier.mount / "new").unlink()
            tier.proxy.fault = ""
            assert reading.result() == files["old"]
        until(lambda: not tier.problems())
    assert tier.cluster.ask("info", tier.mount / "old")[0]["chunks"] == live

    # The uploads whose answers were lost go too.
    tier.cluster.ask("volume", "delete", "demo", "--yes", "--force")
    tier.cluster.ask("store", "drain", "cold")
    assert not tier.objects()


@pytest.mark.long
def test_lost_objects_and_refusals_are_named_and_repaired(tier):
    cluster, files = tier.cluster, {"old": os.urandom(MIB)}
    tier.write(files)
    until(lambda: tier.stores_of("old") == {"cold"})
    key = "p/" + cluster.ask("info", tier.mount / "old")[0]["chunks"][0]["object"]
    body = tier.bucket.get(key)
    tier.bucket.delete_object(Key=key)
    found = cluster.run("fsck", "demo").stdout.decode()
    assert f"missing: {tier.url}{key[1:]}" in found and "restore their objects" in found
    tier.bucket.put(key, body)

    tier.bucket.delete_object(Key="p/holdfast-store")
    assert b"is missing" in cluster.run("store", "set", "cold", "--key-file", tier.key).stderr
    cluster.ask("store", "set", "cold", "--key-file", tier.key, "--restore-claim")
    tier.assert_has(files)

    tier.proxy.fault = "full"
    tier.write({"new": body})
    until(lambda: "QuotaExceeded" in tier.problems().get("store_errors", ""))
    tier.proxy.fault = "throttled"
    with tier.uncached("demo", "-o", "timeout=5s") as point, pytest.raises(OSError, match="Input/output"):
        (point / "old").read_bytes()


@pytest.mark.long
def test_an_export_is_imported_only_while_the_store_answers(tier):
    files, export = {"old": os.urandom(5 * MIB)}, tier.cluster.root / "export"
    tier.write(files)
    until(lambda: tier.stores_of("old") == {"cold"})
    tier.cluster.ask("volume", "export-metadata", "demo", export)
    restore = ["volume", "import-metadata", "demo", export, "--yes", "--force"]
    tier.proxy.fault = "empty"
    assert b"an object store does not answer" in tier.cluster.run(*restore).stderr
    tier.proxy.fault = ""
    until(lambda: tier.cluster.run(*restore).returncode == 0)
    tier.assert_has(files)
    until(lambda: any(key.endswith("/incarnation") for key in tier.objects()))
    tier.cluster.ask("fsck", "demo", "--verify-data")


def test_files_are_recalled_and_pinned(tier):
    files = {f"{name}/file": os.urandom(MIB) for name in ("pinned", "recalled", "left")}
    tier.write(files)
    with open(tier.mount / "sparse", "wb") as sparse:
        for number in range(128):
            os.pwrite(sparse.fileno(), b"x" * 4096, number * MIB)
    until(lambda: tier.stores_of(*files, "sparse") == {"cold"})
    assert tier.usage(tier.mount / "sparse") == [(128 * 4096, 128 * 4096)]
    assert tier.cluster.ask("storage", "recall", tier.mount / "pinned", "--pin")["recalled_files_count"] == 1
    assert tier.cluster.ask("storage", "recall", tier.mount / "recalled")["recalled_files_count"] == 1
    until(lambda: tier.stores_of("recalled/file") == {"cold"})
    assert tier.stores_of("pinned/file") == {None} and tier.stores_of("left/file") == {"cold"}
    for top in (tier.mount, ":/demo"):
        assert [cold for cold, _ in tier.usage(f"{top}/pinned", f"{top}/left", f"{top}/recalled/file")] == [0, MIB, MIB]
    tier.assert_has(files)


@pytest.mark.long
def test_a_refused_or_interrupted_recall_leaves_no_file_on_disks(tier):
    cluster, file = tier.cluster, tier.mount / "file"
    tier.write({"file": os.urandom(MIB), "other": os.urandom(MIB)})
    until(lambda: tier.stores_of("file", "other") == {"cold"})
    cluster.ask("volume", "set", "demo", "--mode", "read-only", "--yes")
    assert b"read-only" in cluster.run("storage", "recall", file).stderr
    assert cluster.ask("storage", "show", file)["class"] == "standard"
    cluster.ask("volume", "set", "demo", "--mode", "read-write", "--yes")
    cluster.ask("class", "set", "demo", "own", "--move-to", "cold", "--after", "1s")
    cluster.ask("storage", "set", file, "--class", "own")
    tier.proxy.fault = "throttled"
    command = [BINARY, "storage", "recall", file]
    with subprocess.Popen(command, env=cluster.environment, stderr=subprocess.PIPE) as recall:
        assert any(b"SlowDown" in line for line in recall.stderr)
        recall.terminate()
    tier.proxy.fault = ""
    until(lambda: tier.stores_of("file") == {None})
    until(lambda: "'holdfast storage recall demo --resume'" in tier.problems().get("recall", ""))
    assert cluster.ask("storage", "recall", "demo", "--resume")["recalled_files_count"] == 1
    assert cluster.ask("storage", "show", file)["class"] == "own"
    until(lambda: tier.stores_of("file") == {"cold"} and "recall" not in tier.problems())


@pytest.mark.long
def test_lifecycle_rules_choose_the_store(server, tmp_path):
    with tier_of(server, tmp_path) as tier:
        tier.cluster.ask(*tier.add[:-2], "--allow-plaintext", "--gather", "1s")
        demo, body = Bucket(tier.cluster.gateway.client(), "demo"), os.urandom(MIB)
        demo.put("old", body)
        demo.put("stays", body)
        demo.put("chosen", body, StorageClass="COLD")
        rule = {"Status": "Enabled", "Filter": {"Prefix": "old"}, "Transitions": [{"Days": 0, "StorageClass": "COLD"}]}
        demo.put_bucket_lifecycle_configuration(LifecycleConfiguration={"Rules": [rule]})
        tier.cluster.serve(HOLDFAST_S3_DAY="1s")
        until(lambda: tier.stores_of("old", "chosen") == {"cold"})
        classes = {it["Key"]: it["StorageClass"] for it in demo.list_objects_v2()["Contents"]}
        assert classes == {"chosen": "COLD", "old": "COLD", "stays": "STANDARD"}
        assert tier.stores_of("stays") == {None} and demo.get("old") == body


@pytest.mark.long
def test_a_sleeping_volume_repacks_its_objects_at_their_age(server, tmp_path):
    with tier_of(server, tmp_path) as tier:
        tier.cluster.ask("volume", "create", "idle")
        policy = ["--allow-plaintext", "--gather", "1s", "--repack-after", "45s"]
        tier.cluster.ask(*tier.add[:6], "--volume", "idle", "--after", "2s", *policy)
        files = {f"{number}": os.urandom(256 * 1024) for number in range(32)}
        kept = dict(list(files.items())[::8])
        with tier.uncached("idle") as tier.mount:
            tier.write(files)
            until(lambda: tier.stores_of(*files) == {"cold"})
            for name in files.keys() - kept.keys():
                (tier.mount / name).unlink()
        until(lambda: 0 < sum(it["Size"] for it in tier.bucket.list_objects_v2()["Contents"]) < 2 * MIB)
        with tier.uncached("idle") as point:
            assert {name: (point / name).read_bytes() for name in kept} == kept


def test_a_store_is_tested_and_claimed_and_gets_no_plaintext(server, tmp_path):
    for name in ("a", "b"):
        (tmp_path / name).mkdir()
    (tmp_path / "wrong").write_text("id wrong")
    master = ["--encrypt", "--master-key-command", f"echo {'12' * 32}"]
    with tier_of(server, tmp_path / "a", *master) as tier, Cluster(tmp_path / "b") as other:
        assert b"--allow-plaintext" in other.run(*tier.add).stderr and tier.bucket.names() == []
        assert b"invalid store name" in tier.cluster.run("store", "add", "a+b", *tier.add[3:]).stderr
        tier.proxy.fault = "unsorted"
        assert b"order of its keys" in tier.cluster.run(*tier.add).stderr and tier.bucket.names() == []
        tier.proxy.fault = ""
        assert tier.cluster.run(*tier.add, "--gather", "1s").stderr == b""
        assert b"store 'cold' uses" in tier.cluster.run("store", "add", "inner", f"{tier.url}/q").stderr
        assert b"belongs to cluster" in other.run(*tier.add, "--allow-plaintext").stderr
        assert b"403" in tier.cluster.run("store", "set", "cold", "--key-file", tmp_path / "wrong").stderr
        [store] = tier.cluster.ask("store", "set", "cold", "--rate", "50M")
        assert (store["state"], store["bytes_per_s"], store["gather_s"]) == ("online", 50 * MIB, 1)
        assert server.key["secret_access_key"] not in json.dumps([store, tier.cluster.ask("status")])
        files = {"text": b"confidential" * 100_000}
        tier.write(files)
        until(lambda: tier.stores_of("text") == {"cold"})
        assert not any(b"confidential" in tier.bucket.get(key) for key in tier.objects())
        tier.assert_has(files)


@pytest.mark.parametrize("origin", ["backup", pytest.param("directory", marks=pytest.mark.long)])
def test_a_copy_of_a_cluster_reads_its_store_and_changes_it_only_while_it_owns_it(server, tmp_path, origin):
    files = {"old": os.urandom(MIB)}
    with relay(server.url) as proxy:
        with Cluster(tmp_path) as cluster:
            tier = Tier(cluster, server, proxy)
            cluster.ask(*tier.add, "--allow-plaintext", "--gather", "1s")
            tier.write(files)
            until(lambda: tier.stores_of("old") == {"cold"})
            cluster.ask("volmgr", "backup", tmp_path / "backup")
        if origin == "backup":
            cluster.ask("volmgr", "restore", tmp_path / "backup", "--dir", tmp_path / "data/volmgr", "--yes")
        else:
            (tmp_path / "data").rename(tmp_path / "original")
            subprocess.run(["cp", "-a", tmp_path / "original", tmp_path / "data"], check=True)
        objects, claim = tier.objects(), tier.bucket.get("p/holdfast-store")
        with Cluster(tmp_path) as tier.cluster:
            tier.assert_has(files)
            until(lambda: "--take-over" in tier.problems().get("store_read_only", ""))
            assert tier.cluster.ask(*tier.add[:6])[0]["state"] == "read-only"
            assert (tier.objects(), tier.bucket.get("p/holdfast-store")) == (objects, claim)
            tier.bucket.delete_object(Key="p/holdfast-store")
            [store] = tier.cluster.ask("store", "set", "cold", "--key-file", tier.key, "--restore-claim")
            assert store["state"] == "read-only"
            if origin == "directory" and not FILES:
                return  # The take-over is the same for both; the long run repeats it.
            assert (
                tier.cluster.ask("store", "set", "cold", "--key-file", tier.key, "--take-over")[0]["state"] == "online"
            )
            tier.write({"new": os.urandom(MIB)})
            until(lambda: tier.stores_of("new") == {"cold"})
            # The original takes the prefix back.
            tier.bucket.put("p/holdfast-store", claim)
            tier.write({"late": os.urandom(MIB)})
            until(lambda: "store_read_only" in tier.problems())
            assert tier.stores_of("late") == {None}


@pytest.fixture
def direct(tmp_path_factory):
    """MinIO without a relay."""
    with minio(tmp_path_factory.mktemp("minio")) as server:
        yield server


@pytest.mark.long
def test_a_volume_holds_three_times_its_disks(direct, tmp_path):
    size, body = 1024 * MIB, os.urandom(64 * MIB)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "disks", tmp_path], check=True)
    try:
        with Cluster(tmp_path, "--code", "2+1", "--datanodes", "3") as cluster:
            tier = Tier(cluster, direct, direct)
            cluster.ask(*tier.add, "--allow-plaintext")
            names = [str(number) for number in range(3 * size // len(body) + 1)]
            for name in names:
                # The metanodes need free space on the same file system.
                until(lambda: shutil.disk_usage(tmp_path).free > len(body) * 4)
                tier.write({name: name.encode() + body})
            until(lambda: tier.stores_of(*names[:-1]) == {"cold"})
            with tier.uncached() as point:
                assert all((point / name).read_bytes() == name.encode() + body for name in names)
    finally:
        subprocess.run(["umount", "--lazy", tmp_path], check=True)


@pytest.mark.long
def test_small_files_share_objects(direct, tmp_path):
    with Cluster(tmp_path, "--asyncdirs") as cluster:
        tier, body = Tier(cluster, direct, direct), os.urandom(4088)
        cluster.ask(*tier.add, "--allow-plaintext", "--gather", "10s")
        for first in range(0, FILES, 1000):
            tier.write({f"{first}/{number}": b"%8d" % number + body for number in range(first, first + 1000)})
        while not tier.is_cold():
            count = len(tier.objects())
            until(lambda count=count: tier.is_cold() or len(tier.objects()) > count)
        print(f"{FILES} files in {len(tier.objects())} objects")
        assert len(tier.objects()) < FILES / 200
        tier.assert_has({f"{first}/{first}": b"%8d" % first + body for first in range(0, FILES, 1000)})
