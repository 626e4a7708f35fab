"""Object Lock: its API, and every route by which a retained version could be lost."""

import contextlib
import json
import os
import signal
import time
import uuid
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from support import MIB, Bucket, Cluster, refused, until

Version = dict[str, str]
BYPASS = {"BypassGovernanceRetention": True}
LATER = datetime(2300, 1, 1, tzinfo=UTC)
DAY = timedelta(days=1)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("lock"), "--separate-processes", "--asyncdirs", "--datanodes", "7") as cluster:
        Bucket(cluster.gateway.client(), "demo").create_bucket(ObjectLockEnabledForBucket=True)
        yield cluster


@pytest.fixture
def vault(cluster: Cluster) -> Bucket:
    bucket = Bucket(cluster.gateway.client(), f"vault-{uuid.uuid4()}")
    bucket.create_bucket(ObjectLockEnabledForBucket=True)
    return bucket


def put(bucket: Bucket, key: str, mode: str = "COMPLIANCE", date: datetime = LATER, body: bytes = b"kept") -> Version:
    stored = bucket.put(key, body, ObjectLockMode=mode, ObjectLockRetainUntilDate=date)
    return {"Key": key, "VersionId": stored["VersionId"]}


def set_default(bucket: Bucket, **default: Any) -> None:
    wanted = {"ObjectLockEnabled": "Enabled"} | ({"Rule": {"DefaultRetention": default}} if default else {})
    bucket.put_object_lock_configuration(ObjectLockConfiguration=wanted)
    assert bucket.get_object_lock_configuration()["ObjectLockConfiguration"] == wanted


def assert_retained(bucket: Bucket, *versions: Version, body: bytes = b"kept") -> None:
    for version in versions:
        with refused("AccessDenied"):
            bucket.delete_object(**version)
        # Only the table refuses this.
        with refused("AccessDenied"):
            bucket.put_object_retention(**version, Retention={})
        assert bucket.get_object(**version)["Body"].read() == body


def assert_refused(cluster: Cluster, *arguments: str | Path) -> None:
    ended = cluster.run(*arguments)
    assert ended.returncode == 1 and b"protected by Object Lock" in ended.stderr, ended


def is_removed(path: Path) -> bool:
    with contextlib.suppress(PermissionError):
        path.unlink()
    return not path.exists()


def test_it_needs_versioning_and_keeps_it(bucket: Bucket) -> None:
    bucket.put("old", b"kept")
    for code, request in [
        ("ObjectLockConfigurationNotFoundError", bucket.get_object_lock_configuration),
        ("InvalidRequest", lambda: put(bucket, "a")),
        ("InvalidBucketState", lambda: set_default(bucket)),
        ("BucketAlreadyOwnedByYou", lambda: bucket.create_bucket(ObjectLockEnabledForBucket=True)),
    ]:
        with refused(code):
            request()
    bucket.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    set_default(bucket)
    for code, request in [
        ("InvalidBucketState", lambda: bucket.put_bucket_versioning(VersioningConfiguration={"Status": "Suspended"})),
        ("InvalidRetentionPeriod", lambda: set_default(bucket, Mode="GOVERNANCE", Years=101)),
        ("MalformedXML", lambda: set_default(bucket, Mode="GOVERNANCE", Years=1, Days=1)),
        ("InvalidArgument", lambda: put(bucket, "a", date=datetime.now(UTC) - DAY)),
        ("InvalidArgument", lambda: bucket.put("a", ObjectLockMode="COMPLIANCE")),
        ("NoSuchObjectLockConfiguration", lambda: bucket.get_object_retention(Key="old")),
    ]:
        with refused(code):
            request()
    bucket.put_object_retention(Key="old", Retention={"Mode": "COMPLIANCE", "RetainUntilDate": LATER})
    bucket.put("old", b"new")
    assert_retained(bucket, {"Key": "old", "VersionId": "null"})


def test_compliance_can_only_be_extended(cluster: Cluster, demo: Bucket) -> None:
    version = put(demo, "Veeam/block")
    for mode, date in [("GOVERNANCE", LATER), ("COMPLIANCE", LATER - DAY)]:
        with refused("AccessDenied"):
            demo.put_object_retention(**version, Retention={"Mode": mode, "RetainUntilDate": date}, **BYPASS)
    assert demo.delete_objects(Delete={"Objects": [version]}, **BYPASS)["Errors"][0]["Code"] == "AccessDenied"
    # No namespace, and the date format of .NET.
    date = "<RetainUntilDate>2300-01-02T01:00:00.0000001+01:00</RetainUntilDate>"
    body = f"<Retention><Mode>COMPLIANCE</Mode>{date}</Retention>".encode()
    assert [cluster.gateway.send("PUT", "/demo/Veeam/block?retention", body).status for _ in range(2)] == [200, 200]
    assert demo.get_object_retention(**version)["Retention"] == {"Mode": "COMPLIANCE", "RetainUntilDate": LATER + DAY}
    assert [it["Key"] for it in demo.list_object_versions(Prefix="Veeam")["Versions"]] == ["Veeam/block"]


@pytest.mark.parametrize("key", ["a/plain", "a//escaped", "folder/", ".s3/x", "n" * 240, "n" * 360])
def test_a_retained_version_can_be_superseded_tagged_and_uncovered(demo: Bucket, key: str) -> None:
    version = put(demo, key, body=b"")
    later = [demo.put(key, b"new")["VersionId"], demo.delete_object(Key=key)["VersionId"]]
    demo.put_object_tagging(**version, Tagging={"TagSet": [{"Key": "k", "Value": "v"}]})
    assert_retained(demo, version, body=b"")
    for it in later:
        demo.delete_object(Key=key, VersionId=it)
    assert demo.head_object(Key=key)["VersionId"] == version["VersionId"]
    assert_retained(demo, version, body=b"")


def test_governance_yields_to_a_key_with_the_right_unless_it_is_held(cluster: Cluster, vault: Bucket) -> None:
    version = put(vault, "a", "GOVERNANCE")
    assert_retained(vault, version)
    plain = Bucket(cluster.with_key("plain", "--buckets", vault.name).client(), vault.name)
    rule = {"Principal": "*", "Action": "s3:BypassGovernanceRetention", "Resource": f"arn:aws:s3:::{vault.name}/*"}
    for effect, caller in [("Deny", vault), ("Allow", plain)]:
        plain.put_bucket_policy(Policy=json.dumps({"Statement": [rule | {"Effect": effect}]}))
        with refused("AccessDenied"):
            caller.delete_object(**version, **BYPASS)
    vault.put_object_retention(**version, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": LATER - DAY}, **BYPASS)
    vault.put_object_legal_hold(**version, LegalHold={"Status": "ON"})
    assert vault.get_object_legal_hold(**version)["LegalHold"] == {"Status": "ON"}
    with refused("AccessDenied"):
        vault.delete_object(**version, **BYPASS)
    vault.put_object_legal_hold(**version, LegalHold={"Status": "OFF"})
    vault.delete_object(**version, **BYPASS)
    vault.delete_bucket()


def test_uploads_and_copies_get_their_own_lock_or_the_default(vault: Bucket) -> None:
    put(vault, "source")
    vault.copy_object(Key="free", CopySource=f"{vault.name}/source")
    assert "ObjectLockMode" not in vault.head_object(Key="free")
    set_default(vault, Mode="GOVERNANCE", Days=2)
    for headers, mode, date in [
        ({"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": LATER}, "COMPLIANCE", LATER),
        ({"ObjectLockLegalHoldStatus": "ON"}, "GOVERNANCE", datetime.now(UTC) + 2 * DAY),
    ]:
        vault.put("put", b"kept", **headers)
        vault.copy_object(Key="copy", CopySource=f"{vault.name}/source", **headers)
        aborted, upload = (
            {"Key": "parts", "UploadId": vault.create_multipart_upload(Key="parts", **headers)["UploadId"]}
            for _ in range(2)
        )
        vault.abort_multipart_upload(**aborted)
        part = {"PartNumber": 1, "ETag": vault.upload_part(**upload, PartNumber=1, Body=b"kept")["ETag"]}
        vault.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
        for key in ["put", "copy", "parts"]:
            found = vault.head_object(Key=key)
            assert found | headers == found and found["ObjectLockMode"] == mode
            assert abs(found["ObjectLockRetainUntilDate"] - date) < DAY / 24
            assert_retained(vault, {"Key": key, "VersionId": found["VersionId"]})


def test_root_on_a_mount_and_the_trash_cannot_take_it(cluster: Cluster, demo: Bucket) -> None:
    cluster.ask("volume", "set", "demo", "--trash", "1d")
    (cluster.mount / "root/dir").mkdir(parents=True)
    versions, other = [put(demo, "root/dir/file") for _ in range(2)], cluster.mount / "root/dir/other"
    other.write_bytes(b"other")
    path = cluster.mount / "root/dir/file"
    above = [it for it in path.parents if cluster.mount in it.parents]
    for change, *arguments in [
        (os.unlink, path),
        (os.open, path, os.O_WRONLY),
        (os.open, path, os.O_RDONLY | os.O_TRUNC),
        (os.truncate, path, 0),
        (os.chmod, path, 0),
        (os.utime, path, (0, 0)),
        (os.setxattr, path, "user.a", b""),
        (os.link, path, other.with_name("link")),
        (os.rename, other, path),
        *[(os.rename, it, it.with_name("moved")) for it in [path, *above]],
    ]:
        with pytest.raises(PermissionError):
            change(*arguments)
    cluster.ask("clone", cluster.mount / "root", cluster.mount / "clone")
    assert "ObjectLockMode" not in demo.head_object(Key="clone/dir/file")
    assert is_removed(cluster.mount / "clone/dir/file") and is_removed(other)

    bypassed = put(demo, "bypassed", "GOVERNANCE")
    demo.delete_object(**bypassed, **BYPASS)
    cluster.ask("trash", "restore", cluster.mount / "bypassed")
    cluster.ask("trash", "empty", "demo", "--yes")
    assert_retained(demo, bypassed, *versions)


def test_a_file_that_is_open_for_writing_is_locked_with_its_buffered_data(cluster: Cluster, demo: Bucket) -> None:
    file = (cluster.mount / "open").open("wb", buffering=0)
    file.write(b"kept")
    demo.put_object_legal_hold(Key="open", LegalHold={"Status": "ON"})
    with pytest.raises(PermissionError), file:
        os.pwrite(file.fileno(), b"lost", 0)
        os.fsync(file.fileno())
    assert demo.get("open") == (cluster.mount / "open").read_bytes() == b"kept"
    demo.put_object_legal_hold(Key="open", LegalHold={"Status": "OFF"})
    assert is_removed(cluster.mount / "open")


def test_rollback_import_and_deletion_are_refused(cluster: Cluster, vault: Bucket, tmp_path: Path) -> None:
    cluster.ask("snapshot", "create", vault.name, "empty")
    version = {"Key": "a/b", "VersionId": vault.put("a/b", b"kept")["VersionId"]}
    cluster.ask("snapshot", "create", vault.name, "unlocked")
    cluster.ask("volume", "export-metadata", vault.name, tmp_path / "export")
    vault.put_object_retention(**version, Retention={"Mode": "COMPLIANCE", "RetainUntilDate": LATER})
    assert_refused(cluster, "volume", "delete", vault.name, "--yes", "--force")
    assert_refused(cluster, "volume", "import-metadata", vault.name, tmp_path / "export", "--yes", "--force")
    bypassed = put(vault, "bypassed", "GOVERNANCE")
    cluster.ask("snapshot", "create", vault.name, "locked")
    vault.delete_object(**bypassed, **BYPASS)
    vault.put("a/free")
    for name in ["empty", "unlocked"]:
        assert_refused(cluster, "snapshot", "rollback", vault.name, name, "--yes", "--bucket-settings")
    assert vault.names() == ["a/b", "a/free"]
    cluster.ask("snapshot", "rollback", vault.name, "locked", "--yes")
    assert vault.names() == ["a/b", "bypassed"]
    assert cluster.ask("volume", "show", vault.name)["object_locks"] == 2
    assert_retained(vault, version, bypassed)


@pytest.mark.long
def test_a_bucket_without_locks_can_be_replaced_and_deleted(cluster: Cluster, vault: Bucket, tmp_path: Path) -> None:
    vault.put("free")
    cluster.ask("volume", "export-metadata", vault.name, tmp_path / "export")
    cluster.ask("volume", "import-metadata", vault.name, tmp_path / "export", "--yes", "--force")
    assert cluster.ask("volume", "delete", vault.name, "--yes", "--force")["deleted"] == vault.name


@pytest.mark.long
def test_lifecycle_moves_it_to_another_class_instead_of_deleting_it(cluster: Cluster, vault: Bucket) -> None:
    cluster.ask("class", "set", vault.name, "cold", "--code", "5+1")
    vault.put("a")
    version = put(vault, "a")
    rule = {"Status": "Enabled", "Filter": {}}
    rules = [
        rule | {"Expiration": {"Days": 1}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}},
        rule | {"NoncurrentVersionTransitions": [{"NoncurrentDays": 2, "StorageClass": "COLD"}]},
    ]
    vault.put_bucket_lifecycle_configuration(LifecycleConfiguration={"Rules": rules})
    hasty = cluster.serve(HOLDFAST_S3_DAY="1s")
    until(lambda: [it["StorageClass"] for it in vault.list_object_versions()["Versions"]] == ["COLD"])
    hasty.process.terminate()
    assert_retained(vault, version)
    with refused("BucketNotEmpty"):
        vault.delete_bucket()


def test_a_replica_has_the_locks_and_a_failback_discards_none(cluster: Cluster, vault: Bucket) -> None:
    replica = Bucket(vault.client, f"{vault.name}-replica")
    versions, bypassed = [put(vault, "a/b")], put(vault, "bypassed", "GOVERNANCE")
    cluster.ask("volume", "create", replica.name)
    cluster.ask("replication", "create", vault.name, replica.name)
    cluster.ask("replication", "run", vault.name, "--once")
    versions.append(put(vault, "a/b"))
    vault.delete_object(**bypassed, **BYPASS)
    cluster.ask("replication", "run", vault.name, "--once")
    assert replica.names() == ["a/b"]
    assert_refused(cluster, "volume", "delete", replica.name, "--yes", "--force")
    unsent = put(vault, "unsent", "GOVERNANCE")
    cluster.ask("replication", "promote", replica.name, "--yes", "--force")
    assert_retained(replica, *versions)

    assert_refused(cluster, "replication", "create", replica.name, vault.name, "--yes")
    assert_retained(vault, unsent)
    vault.delete_object(**unsent, **BYPASS)
    vault.put("a/b", b"discarded")
    versions.append(put(replica, "a/b"))
    cluster.ask("replication", "create", replica.name, vault.name, "--yes")
    cluster.ask("replication", "run", replica.name, "--once")
    cluster.ask("replication", "promote", vault.name, "--yes", "--force")
    assert_retained(vault, *versions)


@pytest.mark.long
def test_a_replica_keeps_a_version_that_its_source_loses(cluster: Cluster, vault: Bucket, tmp_path: Path) -> None:
    source, replica, version = f"{vault.name}-source", Bucket(vault.client, f"{vault.name}-replica"), put(vault, "a/b")
    cluster.ask("snapshot", "create", vault.name, "full")
    cluster.ask("backup", "create", vault.name, "full", "--output", tmp_path / "full")
    for name in [source, replica.name]:
        cluster.ask("volume", "create", name)
    cluster.ask("snapshot", "create", source, "empty")
    cluster.ask("backup", "restore", source, tmp_path / "full", "--no-locks")
    cluster.ask("replication", "create", source, replica.name)
    cluster.ask("replication", "run", source, "--once")
    cluster.ask("snapshot", "rollback", source, "empty", "--yes")
    assert_refused(cluster, "replication", "run", source, "--once")
    cluster.ask("replication", "promote", replica.name, "--yes", "--force")
    assert_retained(replica, version)


def test_a_backup_has_the_locks_and_a_restore_discards_none(cluster: Cluster, vault: Bucket, tmp_path: Path) -> None:
    restored, versions = Bucket(vault.client, f"{vault.name}-restored"), []
    set_default(vault, Mode="COMPLIANCE", Years=1)
    for name, since in [("full", []), ("later", ["--since", "full"])]:
        versions += [put(vault, key) for key in ["a/b", "a//b"]]
        cluster.ask("snapshot", "create", vault.name, name)
        cluster.ask("backup", "create", vault.name, name, *since, "--output", tmp_path / name)
    cluster.ask("volume", "create", restored.name)
    cluster.ask("backup", "restore", restored.name, tmp_path / "full", "--no-locks")
    for _ in range(2):
        cluster.ask("backup", "restore", restored.name, tmp_path / "later")
    versions.append({"Key": "new", "VersionId": restored.put("new", b"kept")["VersionId"]})
    assert_refused(cluster, "backup", "restore", restored.name, tmp_path / "later", "--force")
    assert_retained(restored, *versions)


@pytest.mark.long
def test_a_trial_restore_locks_nothing_and_locks_can_follow(cluster: Cluster, vault: Bucket, tmp_path: Path) -> None:
    set_default(vault, Mode="COMPLIANCE", Years=1)
    version, archive = put(vault, "a/b"), tmp_path / "full"
    cluster.ask("snapshot", "create", vault.name, "full")
    cluster.ask("backup", "create", vault.name, "full", "--output", archive, "--rate", "1M")
    drill, *targets = (f"{vault.name}-{number}" for number in range(3))
    for name in [drill, *targets]:
        cluster.ask("volume", "create", name)
    assert f"backup lock {drill}/trial" in cluster.ask("backup", "restore", f"{drill}/trial", archive)["warnings"][0]
    cluster.ask("volume", "delete", drill, "--yes", "--force")
    for name, finish in zip(targets, [["lock", "--yes"], ["restore", archive, "--rate", "1M"]], strict=True):
        assert "not enforced" in cluster.ask("backup", "restore", name, archive, "--no-locks")["warnings"][0]
        Bucket(vault.client, name).put("new")
        cluster.ask("backup", finish[0], name, *finish[1:])
        assert cluster.ask("backup", "lock", name) == {"locked": 0}
        assert_retained(Bucket(vault.client, name), version)


@pytest.mark.long
def test_it_is_rewritten_for_its_class_and_healed(cluster: Cluster, demo: Bucket) -> None:
    body, path = os.urandom(MIB), cluster.mount / "healed"
    version = put(demo, "healed", body=body)
    cluster.ask("class", "set", "demo", "cold", "--code", "5+1")
    cluster.ask("storage", "set", path, "--class", "cold")

    def chunks() -> list[dict[str, Any]]:
        return cluster.ask("info", path)[0]["chunks"]

    until(lambda: {it["parity_shards"] for it in chunks()} == {1})
    cluster.ask("cluster", "set", "--grace", "0")
    lost = chunks()[0]["shards"][0]["address"]
    node = next(it for it in cluster.ready["processes"] if it["address"] == lost)
    Path(node["directory"], "disk").rename(cluster.root / "lost-disk")
    os.kill(node["pid"], signal.SIGKILL)
    until(lambda: all(shard and shard["address"] != lost for it in chunks() for shard in it["shards"]))
    cluster.ask("fsck", "demo", "--verify-data")
    assert_retained(demo, version, body=body)


@pytest.mark.long
def test_without_a_quorum_an_import_yields_to_a_survivor_with_later_locks(tmp_path: Path) -> None:
    with Cluster(tmp_path, "--separate-processes", "--metanodes", "5") as cluster:
        vault = Bucket(cluster.gateway.client(), "vault")
        vault.create_bucket(ObjectLockEnabledForBucket=True)
        cluster.ask("volume", "export-metadata", "vault", tmp_path / "export")
        version, volume = put(vault, "a"), cluster.ask("volume", "show", "vault")
        lost = {it["address"] for it in volume["metanodes"] if it["node"] != volume["leader_node"]}
        for node in cluster.ready["processes"]:
            if node["address"] in lost:
                os.kill(node["pid"], signal.SIGSTOP)
                cluster.callback(os.kill, node["pid"], signal.SIGCONT)

        def is_lost() -> bool:
            shown = cluster.ask("volume", "show", "vault")
            return not shown["leader_node"] and sum(it["alive"] for it in shown["metanodes"]) == 1

        until(is_lost)
        assert_refused(cluster, "volume", "import-metadata", "vault", tmp_path / "export", "--yes", "--force")
        survivor = str(volume["leader_node"])
        cluster.ask("volume", "recover", "vault", "--from", survivor, "--keep", tmp_path / "kept", "--yes")
        assert_retained(Bucket(cluster.serve().client(), "vault"), version)


def test_time_ends_a_retention_but_a_jump_of_all_clocks_does_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def table_days() -> int:
        with (cluster.mount / str(uuid.uuid4())).open("w") as file:
            return round((os.fstat(file.fileno()).st_mtime - time.time()) / 86400)

    (tmp_path / "clock").write_text("+0d")
    monkeypatch.setenv("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1")
    monkeypatch.setenv("FAKETIME_TIMESTAMP_FILE", str(tmp_path / "clock"))
    for name in ("FAKETIME_CACHE_DURATION", "FAKETIME_DONT_FAKE_MONOTONIC", "NO_FAKE_STAT"):
        monkeypatch.setenv(name, "1")
    with Cluster(tmp_path) as cluster:
        demo = Bucket(cluster.gateway.client(), "demo")
        demo.create_bucket(ObjectLockEnabledForBucket=True)
        put(demo, "long", date=datetime.now(UTC) + DAY)
        put(demo, "short", date=datetime.now(UTC) + timedelta(seconds=8))
        (tmp_path / "next").write_text("+30d")
        (tmp_path / "next").replace(tmp_path / "clock")
        until(lambda: table_days() == 30)
        until(lambda: is_removed(cluster.mount / "short"))
        assert not is_removed(cluster.mount / "long")
        assert_refused(cluster, "volume", "delete", "demo", "--yes", "--force")
