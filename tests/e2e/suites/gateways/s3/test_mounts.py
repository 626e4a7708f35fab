"""Files and objects keep each other's promises: permissions, versions and settings."""

import errno
import os
import struct
import subprocess
import sys

import pytest
import requests

from support import NO_RETRIES, Bucket, refused

ACCESS_ACL = "system.posix_acl_access"
# The owner, the user 7, the group, the mask and others: their tags, rights and IDs.
ENTRIES = [(1, 6, -1), (2, 4, 7), (4, 0, -1), (16, 4, -1), (32, 0, -1)]
ACL = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in ENTRIES)


@pytest.fixture
def versioned(demo):
    demo.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    return demo


def shell(cluster, command):
    subprocess.run(["sh", "-ec", command], cwd=cluster.mount, check=True)


def history(bucket, key):
    versions = bucket.listed("list_object_versions", "Versions", Prefix=key)
    return [bucket.get(key, VersionId=it["VersionId"]) for it in versions if it["Key"] == key]


@pytest.mark.parametrize("status", [None, "Enabled"])
def test_an_upload_keeps_the_owner_mode_and_acl(cluster, demo, status):
    key, path = f"private-{status}", cluster.mount / f"private-{status}"
    if status:
        demo.put_bucket_versioning(VersioningConfiguration={"Status": status})
    first = demo.put(key, b"public").get("VersionId")
    demo.put("source", b"copied")
    os.chown(path, 1000, 1001)
    os.setxattr(path, ACCESS_ACL, ACL)
    path.chmod(0o4640)

    def in_parts():
        upload = {"Key": key, "UploadId": demo.create_multipart_upload(Key=key)["UploadId"]}
        part = {"PartNumber": 1, "ETag": demo.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]}
        demo.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})

    def by_form():
        form = demo.client.generate_presigned_post("demo", key)
        requests.post(form["url"], form["fields"], files={"file": b"form"}).raise_for_status()

    def by_deleting_the_latest():
        path.chmod(0o666)
        latest = demo.put(key, b"latest")["VersionId"]
        path.chmod(0o640)
        demo.delete_object(Key=key, VersionId=latest)

    def after_a_deletion():
        demo.delete_object(Key=key)
        demo.copy_object(Key=key, CopySource=f"demo/{key}?versionId={first}")

    uploads = [
        lambda: demo.put(key, b"put"),
        in_parts,
        by_form,
        lambda: demo.copy_object(Key=key, CopySource="demo/source"),
    ]
    for upload in uploads + [by_deleting_the_latest, after_a_deletion] * bool(status):
        before = path.stat().st_ino
        upload()
        found = path.stat()
        assert (found.st_uid, found.st_gid, found.st_mode & 0o7777) == (1000, 1001, 0o640)
        assert os.getxattr(path, ACCESS_ACL) == ACL
        assert found.st_ino != before or upload is by_deleting_the_latest


def test_settings_beyond_a_message_are_refused_and_stop_no_upload(cluster, bucket):
    bucket = Bucket(cluster.gateway.client(retries=NO_RETRIES), bucket.name)
    rule = {"Status": "Enabled", "Expiration": {"Days": 3}}
    rules = [rule | {"ID": str(it), "Filter": {"Prefix": f"{it:01000}"}} for it in range(1000)]
    with refused("MetadataTooLarge"):
        bucket.put_bucket_lifecycle_configuration(LifecycleConfiguration={"Rules": rules})
    bucket.put("after", b"data")


CHANGES = {
    "overwritten": "echo new >$0/f",
    "appended": "for line in 1 2 3; do echo new >>$0/f; sync $0/f; done",
    "edited": "printf new | dd of=$0/f bs=1 conv=notrunc oflag=dsync status=none",
    "punched": "fallocate --punch-hole --length 2 $0/f",
    "replaced": "echo new >$0/temporary; mv $0/temporary $0/f",
    "moved": "mv $0/f $0/g; echo new >$0/g",
    "linked": "ln $0/f $0/g; echo new >$0/g",
    "renamed": "mv $0 $0-elsewhere",
    "removed": "rm -r $0",
}
MAPPED = 'import mmap, sys; f = open(sys.argv[1], "r+b"); m = mmap.mmap(f.fileno(), 0); m[0] = 1; m.flush()'


def test_each_change_through_a_mount_keeps_one_version(cluster, versioned):
    for name, command in CHANGES.items():
        key = f"{name}/f"
        put = versioned.put(key, b"precious", Metadata={"mtime": "1"})
        shell(cluster, command.replace("$0", name))
        kept = versioned.get_object(Key=key, VersionId=put["VersionId"])
        assert (kept["Body"].read(), kept["ETag"], kept["Metadata"]) == (b"precious", put["ETag"], {"mtime": "1"}), name
        assert len(history(versioned, key)) == 1 + (cluster.mount / key).exists(), name
    [marker] = versioned.listed("list_object_versions", "DeleteMarkers", Prefix="removed/")
    versioned.delete_object(Key="removed/f", VersionId=marker["VersionId"])
    assert marker["IsLatest"] and (cluster.mount / "removed/f").read_text() == "precious"
    assert history(versioned, "replaced/temporary") == [b"new\n"]


def test_each_change_of_a_file_that_a_mount_has_closed_keeps_one_version(cluster, versioned):
    edits = {"cut": "truncate --size 2 $0/f", "mapped": f"{sys.executable} -c '{MAPPED}' $0/f"}
    for name, command in (CHANGES | edits).items():
        shell(cluster, f"mkdir own-{name}; printf precious >own-{name}/f")
        shown = versioned.head_object(Key=f"own-{name}/f")
        shell(cluster, command.replace("$0", f"own-{name}"))
        if name == "appended":
            assert history(versioned, "own-appended/f") == [b"precious" + b"new\n" * 3]
            continue
        assert versioned.get(f"own-{name}/f", VersionId=shown["VersionId"]) == b"precious", name
        assert len(history(versioned, f"own-{name}/f")) == 1 + (cluster.mount / f"own-{name}/f").exists(), name


def test_a_writer_keeps_nothing_of_its_own_unfinished_work(cluster, versioned):
    for mode, writes in [("wb", [(b"a", 0), (b"b", 0)]), ("r+b", [(b"c", 1), (b"d", 1), (b"e", 0), (b"f", 0)])]:
        with (cluster.mount / "work").open(mode, buffering=0) as file:
            for data, offset in writes:
                os.pwrite(file.fileno(), data, offset)
                os.fsync(file.fileno())
    assert history(versioned, "work") == [b"fd", b"bd"]


def test_what_a_mount_has_written_keeps_its_id_and_etag(cluster, versioned):
    versioned.put("twice", b"put", Metadata={"mtime": "1", "color": "red"})
    shell(cluster, "printf one >twice; sync twice")
    shown = versioned.head_object(Key="twice")
    shell(cluster, "printf two >twice; sync twice; rm twice")
    kept = versioned.head_object(Key="twice", VersionId=shown["VersionId"])
    assert (kept["ETag"], kept["Metadata"]) == (shown["ETag"], {"color": "red"})
    assert history(versioned, "twice") == [b"two", b"one", b"put"]


def test_a_file_that_returns_from_the_trash_has_a_new_id(cluster, versioned):
    cluster.ask("volume", "set", "demo", "--trash", "1d")
    shell(cluster, "echo 1 >trashed; sync trashed; rm trashed")
    cluster.ask("trash", "restore", "demo/trashed")
    ids = [it["VersionId"] for it in versioned.listed("list_object_versions", "Versions", Prefix="trashed")]
    assert len(set(ids)) == len(ids) == 2


def test_a_restored_version_is_as_private_as_its_removed_directory(cluster, versioned):
    shell(cluster, "mkdir -m 700 secrets; echo 1 >secrets/f; sync secrets/f; chmod 644 secrets/f; rm -r secrets")
    [marker] = versioned.listed("list_object_versions", "DeleteMarkers", Prefix="secrets/")
    versioned.delete_object(Key="secrets/f", VersionId=marker["VersionId"])
    assert (cluster.mount / "secrets/f").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("way", ["marker", "copy", "linked-marker", "linked-copy", "trash"])
def test_a_version_that_s3_has_deleted_is_as_private_as_its_removed_directory(cluster, versioned, way):
    cluster.ask("volume", "set", "demo", "--trash", "1d")
    shell(cluster, f"mkdir -m 700 {way} other-{way}")
    first = versioned.put(key := f"{way}/f", b"secret")["VersionId"]
    if way.startswith("linked"):
        shell(cluster, f"ln {key} other-{way}")
    deleted = versioned.delete_object(Key=key, **({"VersionId": first} if way == "trash" else {}))
    shell(cluster, f"rmdir {way}")
    if way.endswith("marker"):
        versioned.delete_object(Key=key, VersionId=deleted["VersionId"])
    elif way.endswith("copy"):
        versioned.copy_object(Key=key, CopySource=f"demo/{key}?versionId={first}")
    else:
        cluster.ask("trash", "restore", f"demo/{key}")
    assert (cluster.mount / key).stat().st_mode & (cluster.mount / way).stat().st_mode & 0o044 == 0


def test_deleting_a_file_frees_the_quota_of_its_user(cluster, versioned):
    cluster.ask("quota", "set", "demo", "--user", "4321", "--size", "8K")
    for _ in range(3):
        shell(cluster, "touch full; chown 4321 full; head -c 8192 /dev/zero >full; sync full; rm full")
    assert history(versioned, "full") == [bytes(8192)] * 3
    cluster.ask("quota", "remove", "demo", "--user", "4321")


def test_an_open_descriptor_does_not_change_an_older_version(cluster, versioned):
    versioned.put("open", b"old")
    with (cluster.mount / "open").open("r+b", buffering=0) as file:
        versioned.put("open", b"new")
        file.write(b"own")
        os.fsync(file.fileno())
        assert os.pread(file.fileno(), 9, 0) == b"own"
    assert history(versioned, "open") == [b"new", b"old"]


def test_emptying_the_mount_leaves_versions_and_settings(cluster, versioned):
    version = versioned.put("page", b"old")["VersionId"]
    assert ".s3" not in os.listdir(cluster.mount) and not (cluster.mount / ".s3").exists()
    with pytest.raises(OSError, check=lambda it: it.errno == errno.EPERM):
        (cluster.mount / ".s3").mkdir()
    shell(cluster, "find . -mindepth 1 -delete")
    assert (versioned.names(), versioned.get("page", VersionId=version)) == ([], b"old")
    assert versioned.get_bucket_versioning()["Status"] == "Enabled"
