"""Keys that cannot be paths are objects like any other."""

import json
import os
import random
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from support import MIB, Bucket, Cluster, refused, short_or_long, until
from test_replication import replicate, state
from test_settings import set_versioning, versions

NAMES = [
    "a",
    "a",
    "a",
    "a.b",
    "b",
    "",
    "",
    ".",
    "..",
    ".s3",
    ".snapshots",
    ".holdfast-keys",
    "é +",
    "x" * 120,
    "y" * 256,
]
KEYS = sorted(["/a", "d", "d/e", "p/", "p//b", "p/../c", "p/.snapshots/s", "p/" + "é" * 511, ".s3/versions"])


def summary(keys: list[str], prefix: str, delimiter: str, after: str) -> list[tuple[str, bool]]:
    """The entries of a listing, and whether each is a common prefix."""
    entries = set()
    for key in (key for key in keys if key.startswith(prefix)):
        end = key.find(delimiter, len(prefix)) if delimiter else -1
        entries.add((key, False) if end < 0 else (key[: end + len(delimiter)], True))
    return sorted(entry for entry in entries if entry[0] > after)


def check_listing(bucket: Bucket, keys: list[str], pool: list[str], draw: random.Random) -> None:
    prefix, after = (draw.choice(pool)[: draw.choice([0, 0, 1, 2, 3, 121, 999])] for _ in range(2))
    delimiter, size = draw.choice(["", "", "/", "/", "//", ".", "a/", "/a", "y"]), draw.choice([1, 3, 1000])
    method, marker = draw.choice(
        [("list_objects", "Marker"), ("list_objects_v2", "StartAfter"), ("list_object_versions", "KeyMarker")]
    )
    arguments = {"Prefix": prefix, "Delimiter": delimiter, "MaxKeys": size, marker: after}
    pages = [
        sorted(
            [(it["Key"], False) for it in page.get("Contents", page.get("Versions", []))]
            + [(it["Prefix"], True) for it in page.get("CommonPrefixes", [])]
        )
        for page in bucket.client.get_paginator(method).paginate(Bucket=bucket.name, **arguments)
    ]
    wanted = summary(keys, prefix, delimiter, after)
    assert pages == [wanted[at : at + size] for at in range(0, len(wanted) or 1, size)], (method, arguments)


@pytest.mark.parametrize("seed", range(int(os.environ.get("KEY_SEEDS", "1"))))
def test_keys_follow_a_sorted_map(bucket: Bucket, seed: int) -> None:
    draw, model = random.Random(seed), dict[str, bytes]()
    pool = ["/".join(draw.choices(NAMES, k=draw.randint(1, 3))) or "/" for _ in range(25)] + ["a", "a/", "a/b", "a/b/"]
    for step in range(short_or_long(50, 120)):
        key = draw.choice(pool)
        if key in model:
            assert bucket.get(key) == model[key]
        else:
            with refused("NoSuchKey"):
                bucket.get(key)
        if draw.random() < 0.6:
            model[key] = draw.choice([b"", str(step).encode()])
            bucket.put(key, model[key])
        else:
            model.pop(key, None)
            bucket.delete_object(Key=key)
        check_listing(bucket, list(model), pool, draw)
    assert bucket.names() == sorted(model)
    assert "Errors" not in bucket.delete_objects(Delete={"Objects": [{"Key": key} for key in model]})
    bucket.delete_bucket()


@pytest.mark.long
def test_the_deepest_keys_are_stored(bucket: Bucket) -> None:
    keys = ["/" * 1024, "a/" * 511 + "/b", "a/" * 512]
    for key in keys * 2:
        bucket.put(key, key.encode())
    assert [bucket.get(key).decode() for key in bucket.names()] == keys


def test_a_folder_with_content_has_versions(bucket: Bucket) -> None:
    set_versioning(bucket, "Enabled")
    bucket.put("a/", Metadata={"first": "yes"})
    full, empty = (bucket.put("a/", body)["VersionId"] for body in (b"content", b""))
    marker = bucket.delete_object(Key="a/")["VersionId"]
    assert (bucket.names(), [it[1] for it in versions(bucket)]) == ([], [empty, full, "null"])
    for version, uncovered in [(marker, b""), (empty, b"content"), (full, b"")]:
        bucket.delete_object(Key="a/", VersionId=version)
        assert bucket.get("a/") == uncovered
    assert bucket.head_object(Key="a/")["Metadata"] == {"first": "yes"}
    bucket.delete_object(Key="a/", VersionId="null")
    bucket.delete_bucket()


def test_uploads_copies_policies_and_lifecycle_use_the_key(cluster: Cluster, bucket: Bucket) -> None:
    for key in KEYS:
        upload = {"Key": key, "UploadId": bucket.create_multipart_upload(Key=key)["UploadId"]}
        part = {"PartNumber": 1, "ETag": bucket.upload_part(**upload, PartNumber=1, Body=key.encode())["ETag"]}
        assert [it["Key"] for it in bucket.list_multipart_uploads()["Uploads"]] == [key]
        bucket.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
        bucket.copy_object(Key="//copy", CopySource={"Bucket": bucket.name, "Key": key})
        assert bucket.get("//copy") == key.encode()

    statements = [
        {"Effect": effect, "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket.name}/{keys}"}
        for effect, keys in [("Allow", "p/*"), ("Deny", "p//*")]
    ]
    bucket.put_bucket_policy(Policy=json.dumps({"Statement": statements}))
    for key, status in [("p/../c", 200), ("p/../d", 404), ("p//b", 403), ("p/.holdfast-keys/2f62-", 404), ("/a", 403)]:
        assert cluster.gateway.send("GET", f"/{bucket.name}/{key}", signed=False).status == status, key

    rules = [{"Status": "Enabled", "Filter": {"Prefix": it}, "Expiration": {"Days": 1}} for it in ("/", "d/", "p/")]
    bucket.put_bucket_lifecycle_configuration(LifecycleConfiguration={"Rules": rules})
    hasty = cluster.serve(HOLDFAST_S3_DAY="1s")
    until(lambda: bucket.names() == [".s3/versions", "d"])
    hasty.process.terminate()


@pytest.mark.long
def test_the_quota_of_the_prefix_applies(cluster: Cluster, demo: Bucket) -> None:
    demo.put("limited/a")
    cluster.ask("quota", "set", "demo/limited", "--size", "1M")
    demo.put("limited//first", bytes(MIB * 3 // 4))
    for rest in ("", "plain", "/b", "../b", "a/b", ".snapshots/b", "x" * 300):
        with refused("QuotaExceeded"):
            demo.put(f"limited/{rest}", bytes(MIB // 2))
    demo.put("limited", bytes(MIB // 2))


@pytest.mark.long
def test_racing_gateways_store_each_key_once(cluster: Cluster, bucket: Bucket) -> None:
    def create(through: Bucket, key: str) -> int:
        try:
            return through.put(key, key.encode(), IfNoneMatch="*")["ResponseMetadata"]["HTTPStatusCode"]
        except ClientError as error:
            return error.response["ResponseMetadata"]["HTTPStatusCode"]

    other, keys = Bucket(cluster.serve().client(), bucket.name), ["a", "a", "a/b", "a/b"]
    with ThreadPoolExecutor(4) as pool:
        for _ in range(short_or_long(6, 20)):
            keys.reverse()
            statuses = pool.map(create, [bucket, other] * 2, keys)
            assert sorted(zip(keys, statuses)) == [("a", 200), ("a", 412), ("a/b", 200), ("a/b", 412)]
            assert [other.get(key) for key in bucket.names()] == [b"a", b"a/b"]
            list(pool.map(lambda through, key: through.delete_object(Key=key), [bucket, other], keys[1:]))
            assert bucket.names() == []


def test_a_mount_sees_the_documented_paths(cluster: Cluster, demo: Bucket) -> None:
    top = cluster.mount / "seen"
    for key in ("seen/a", "seen/a/b"):
        demo.put(key, key.encode())
    assert (top / ".holdfast-keys/612f62-").read_text() == "seen/a/b"
    foreign = [top / ".holdfast-keys" / name for name in ("00-", "4A-", "61", "ff-", "notes")]
    for path in foreign:
        path.touch()
    assert demo.names(Prefix="seen/") == ["seen/a", "seen/a/b"]
    for path in [*foreign, top / "a"]:
        path.unlink()
    demo.put("seen/a/b", b"plain")
    assert (os.listdir(top), (top / "a/b").read_text()) == (["a"], "plain")


@pytest.mark.parametrize("is_versioned", [False, True])
def test_a_file_of_a_mount_replaces_an_escaped_object(cluster: Cluster, demo: Bucket, is_versioned: bool) -> None:
    key = f"replaced-{is_versioned}"
    if is_versioned:
        set_versioning(demo, "Enabled")
    (cluster.mount / key).mkdir()
    version = demo.put(key, b"escaped").get("VersionId")
    (cluster.mount / key).rmdir()
    (cluster.mount / key).write_text("new")
    assert (demo.get(key), [it["Size"] for it in demo.list_objects(Prefix=key)["Contents"]]) == (b"new", [3])
    demo.delete_object(Key=key)
    assert demo.names(Prefix=key) == []
    assert not is_versioned or demo.get(key, VersionId=version) == b"escaped"


@pytest.mark.long
def test_every_kind_of_copy_keeps_them(cluster: Cluster, bucket: Bucket, tmp_path: Path) -> None:
    name, restored = bucket.name, Bucket(bucket.client, f"{bucket.name}-restored")
    set_versioning(bucket, "Enabled")
    for key in [*KEYS, "p//b"]:
        bucket.put(key, key.encode(), Tagging="k=v")
    first = state(bucket)
    assert bucket.names() == KEYS and state(replicate(cluster, bucket)) == first

    cluster.ask("snapshot", "create", name, "s")
    cluster.ask("backup", "create", name, "s", "--output", tmp_path / "archive")
    cluster.ask("volume", "create", restored.name)
    cluster.ask("backup", "restore", restored.name, tmp_path / "archive")
    assert state(restored) == first

    bucket.delete_objects(Delete={"Objects": [{"Key": key} for key in KEYS]})
    cluster.ask("clone", f"{name}/.snapshots/s/p", f"{name}/q")
    cloned = {"q" + key[1:]: key.encode() for key in KEYS if key.startswith("p/")}
    assert {key: bucket.get(key) for key in bucket.names()} == cloned
    cluster.ask("snapshot", "rollback", name, "s", "--yes")
    assert state(bucket) == first


def test_the_trash_restores_them(cluster: Cluster, bucket: Bucket) -> None:
    cluster.ask("volume", "set", bucket.name, "--trash", "1d")
    for key in KEYS:
        bucket.put(key, key.encode())
    bucket.delete_objects(Delete={"Objects": [{"Key": key} for key in KEYS]})
    cluster.ask("trash", "restore", bucket.name, "--all")
    assert [bucket.get(key).decode() for key in bucket.names()] == KEYS
