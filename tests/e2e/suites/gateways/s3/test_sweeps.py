"""Lifecycle sweeps that take several slices. With a short day, a slice has 256 versions or 16 uploads."""

import itertools
import re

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
        demo.put_bucket_lifecycle_configuration(LifecycleConfiguration={"Rules": [PAST | {"Filter": {"Prefix": "0"}}]})
        cluster.serve(HOLDFAST_S3_DAY="1s", HOLDFAST_LOG_DIR=str(logs))
        until(is_complete)
        assert not (cluster.mount / "000599").exists()
