"""Lifecycle sweeps that take several slices. With a short day, a slice has 256 versions or 16 uploads."""

import contextlib
import itertools
import os
import re
import signal
import subprocess
from pathlib import Path
from subprocess import PIPE

import pytest

from support import Bucket, Cluster, until

PAST = {"Status": "Enabled", "Expiration": {"Date": "2020-01-01T00:00:00Z"}}


def test_another_gateway_continues_a_sweep_after_its_last_key(tmp_path):
    with Cluster(tmp_path, "--asyncdirs") as cluster:
        logs = cluster.mount / "logs"
        logs.mkdir()
        for name in [*(f"logs/{number:04}" for number in range(1100)), "kept", "m", "tmp", "tmp2", "z"]:
            (cluster.mount / name).touch()
        demo = Bucket(cluster.gateway.client(), "demo")
        rules = [PAST | {"Filter": {"Prefix": prefix}} for prefix in ("tmp", "logs/05", "logs/")]
        demo.put_bucket_lifecycle_configuration(LifecycleConfiguration={"Rules": rules})
        first = cluster.serve(HOLDFAST_S3_DAY="1s")
        until(lambda: not (logs / "0300").exists())
        first.process.kill()
        assert (cluster.mount / "tmp").exists()

        # For this gateway, a claim lasts five seconds, and the next sweep is five minutes away.
        (logs / "0000").touch()
        cluster.serve(HOLDFAST_S3_DAY="2h")
        until(lambda: not (cluster.mount / "tmp").exists() and not (cluster.mount / "tmp2").exists())
        assert demo.names() == ["kept", "logs/0000", "m", "z"]


@pytest.mark.long
def test_a_sweep_continues_among_the_uploads_of_one_key_and_logs_its_progress(tmp_path):
    with Cluster(tmp_path, "--metanodes=1") as cluster:
        demo, logs = Bucket(cluster.gateway.client(), "demo"), tmp_path / "logs"
        for key in ["kept"] * 20 + ["tmp"] * 14:
            demo.create_multipart_upload(Key=key)
        demo.put("tmp")
        rule = PAST | {"Filter": {"Prefix": "tmp"}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}}
        demo.put_bucket_lifecycle_configuration(LifecycleConfiguration={"Rules": [rule]})
        cluster.serve(HOLDFAST_S3_DAY="1s", HOLDFAST_LOG_DIR=str(logs))

        def log():
            return "".join(file.read_text() for file in sorted(logs.iterdir()))

        until(lambda: "the lifecycle run of bucket 'demo' is complete" in log())
        progress = re.findall(r"has visited (\d+ \w+)", log())
        assert progress[:4] == ["16 directories", "32 directories", "16 uploads", "32 uploads"]
        until(lambda: [it["Key"] for it in demo.list_multipart_uploads()["Uploads"]] == ["kept"] * 20)
        until(lambda: not demo.names())


def expire(bucket, prefix):
    bucket.put_bucket_lifecycle_configuration(LifecycleConfiguration={"Rules": [PAST | {"Filter": {"Prefix": prefix}}]})


def await_sweep(bucket):
    """The second sweep begins when all actions of the first have ended."""
    for _ in range(2):
        bucket.put("z")
        until(lambda: "z" not in bucket.names())


@contextlib.contextmanager
def frozen(keeper):
    """Stops the processes of a mount."""
    workers = [int(pid) for it in Path(f"/proc/{keeper}/task").glob("*/children") for pid in it.read_text().split()]
    with contextlib.ExitStack() as thaw:
        for pid in [keeper, *workers]:
            os.kill(pid, signal.SIGSTOP)
            thaw.callback(os.kill, pid, signal.SIGCONT)
        yield


def test_a_rule_for_all_keys_spares_blobs_and_disk_images(tmp_path):
    with Cluster(tmp_path, "--metanodes=1") as cluster:
        demo = Bucket(cluster.gateway.client(), "demo")
        assert cluster.run("blob", "put", "--volume", "demo", __file__).returncode == 0
        cluster.ask("image", "create", "demo/created.img", "--size", "1M")
        demo.put("exported.img", bytes(4096))
        cluster.start("nbd", "serve", "demo/exported.img", "--socket", tmp_path / "nbd")
        spared = demo.names()
        assert len(spared) == 3
        expire(demo, "")
        cluster.serve(HOLDFAST_S3_DAY="1s")
        await_sweep(demo)
        assert demo.names() == spared
        expire(demo, ".blobs/")
        until(lambda: demo.names() == spared[1:])


def test_a_sweep_skips_the_file_of_a_suspended_session(tmp_path):
    with Cluster(tmp_path, "--metanodes=1") as cluster:
        demo = Bucket(cluster.gateway.client(), "demo")
        # A child of this process would close the descriptor, and wait for the stopped mount.
        script = 'exec 3>"$0"; echo early >&3; echo; read -r _; echo late >&3; cat "$0"'
        (point := tmp_path / "second").mkdir()
        keeper = cluster.ask("mount", f"{cluster.ready['volmgr']}/demo", point)["pid"]
        cluster.callback(cluster.run, "umount", point)
        with subprocess.Popen(["sh", "-ec", script, point / "open"], stdin=PIPE, stdout=PIPE) as writer:
            writer.stdout.readline()
            with frozen(keeper):
                until(lambda: any(it["suspended_ms"] for it in cluster.ask("client", "list", "demo")))
                expire(demo, "")
                cluster.serve(HOLDFAST_S3_DAY="1s")
                await_sweep(demo)
                assert demo.names() == ["open"]
                demo.delete_bucket_lifecycle()
            assert (writer.communicate(b"\n")[0], writer.returncode) == (b"early\nlate\n", 0)


@pytest.mark.long
def test_a_sweep_ends_although_keys_are_added_after_its_position(tmp_path):
    with Cluster(tmp_path, "--metanodes=1", "--asyncdirs") as cluster:
        demo, logs, numbers = Bucket(cluster.gateway.client(), "demo"), tmp_path / "logs", itertools.count()

        def add_keys(count):
            for number in itertools.islice(numbers, count):
                (cluster.mount / f"{number:06}").touch()

        def is_complete():
            add_keys(1)
            return any("bucket 'demo' is complete" in file.read_text() for file in logs.iterdir())

        add_keys(600)
        expire(demo, "0")
        cluster.serve(HOLDFAST_S3_DAY="1s", HOLDFAST_LOG_DIR=str(logs))
        until(is_complete)
        assert not (cluster.mount / "000599").exists()
