"""Directories keep their settings without objects, and copies of .s3 are never served."""

import contextlib
import os
import subprocess

import pytest

from support import BINARY, Cluster, refused

SETTINGS = {
    "default-acl": "setfacl -d -m o::--- .",
    "access-acl": "setfacl -m u:1234:--- .",
    "sticky": "chmod +t .",
    "setgid": "chmod g+s .",
    "group": "chgrp 1234 .",
    "xattr": "setfattr -n user.team -v a .",
    "compression": '"$0" storage set "$PWD" --compression zstd',
    "quota": '"$0" quota set "$PWD" --size 1G',
    "snapshot": '"$0" snapshot create "$PWD" s',
    "credential": '"$0" credential create partner --volume demo --directory /credential/inner --out "$1/partner.pem"',
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster"), "--secure") as cluster:
        yield cluster


def configure(cluster, path, command):
    subprocess.run(
        ["sh", "-ec", command, BINARY, cluster.root], cwd=cluster.mount / path, env=cluster.environment, check=True
    )


@contextlib.contextmanager
def mounted(cluster, source, point):
    ended = cluster.run(
        "mount", f"{cluster.ready['volmgr']}/{source}", point, "-o", f"credential={cluster.ready['credential']}"
    )
    assert ended.returncode == 0, ended.stderr
    try:
        yield point
    finally:
        cluster.run("umount", point)


def prefixes(bucket, prefix=""):
    return [it["Prefix"] for it in bucket.listed("list_objects_v2", "CommonPrefixes", Prefix=prefix, Delimiter="/")]


@pytest.mark.parametrize("name", SETTINGS)
def test_a_configured_directory_outlasts_its_objects(cluster, demo, name):
    path = f"{name}/inner"
    demo.put(f"{path}/a")
    inode = (cluster.mount / path).stat().st_ino
    configure(cluster, path, SETTINGS[name])
    demo.delete_object(Key=f"{path}/a")
    for key in (f"{path}/", f"{path}/only/inherited/a"):
        demo.put(key)
        assert prefixes(demo, name) == [f"{name}/"]
        demo.delete_object(Key=key)
        assert demo.names(Prefix=name) == prefixes(demo, name) == os.listdir(cluster.mount / path) == []
    demo.put(path, b"beside")
    assert demo.get(path) == b"beside"
    assert (cluster.mount / path).stat().st_ino == inode


def test_only_inherited_settings_are_disposable(cluster, demo):
    demo.put("parent/closed/a")
    configure(cluster, "parent", "chmod 700 . closed")
    demo.delete_object(Key="parent/closed/a")
    configure(cluster, "parent", "setfacl -d -m u:1234:rwx .")
    for name in ("inherited", "changed"):
        demo.put(f"parent/{name}/a")
    configure(cluster, "parent/changed", "setfacl -n -d -m u:1234:--- .")
    for name in ("inherited", "changed"):
        demo.delete_object(Key=f"parent/{name}/a")
    assert sorted(os.listdir(cluster.mount / "parent")) == ["changed", "closed"]


def test_a_mounted_directory_lasts_until_its_bucket_is_deleted(cluster, bucket, tmp_path):
    bucket.put("inbox/a")
    with mounted(cluster, f"{bucket.name}/inbox", tmp_path) as inbox:
        bucket.delete_object(Key="inbox/a")
        bucket.put("inbox/b")
        assert os.listdir(inbox) == ["b"]
    bucket.delete_object(Key="inbox/b")
    with mounted(cluster, bucket.name, tmp_path) as root:
        (root / "link").symlink_to("inbox")
    with refused("BucketNotEmpty"):
        bucket.delete_bucket()
    with mounted(cluster, bucket.name, tmp_path) as root:
        assert (root / "inbox").is_dir()
        (root / "link").unlink()
    bucket.delete_bucket()


def test_local_users_cannot_read_objects_from_the_nodes(cluster, demo):
    demo.put("stored", bytes(1 << 20))
    find = "find meta-* data-* -ignore_readdir_race -type f -size +8k -printf '%m '"
    assert set(subprocess.check_output(find, shell=True, cwd=cluster.root / "data").split()) == {b"600"}


def test_no_copy_publishes_older_versions(cluster, bucket, tmp_path):
    name, version = bucket.name, f"versions/{b'oops'.hex()}-/{'f' * 16}"
    bucket.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    bucket.put("own/.s3/a")
    withdrawn = bucket.put("oops", b"withdrawn")["VersionId"]
    bucket.delete_object(Key="oops")
    cluster.ask("snapshot", "create", name, "s")
    for source, clone in [("", "live"), ("/.snapshots/s", "past"), ("/.s3", "store")]:
        cluster.ask("clone", name + source, f"{name}/{clone}")
    with mounted(cluster, name, tmp_path) as root:
        assert os.listdir(root / "live") == os.listdir(root / "past") == ["own"]
        assert (root / "store" / version).read_text() == "withdrawn"
        (root / ".holdfast-clone-99").write_text("unfinished")
    assert bucket.names() == ["live/own/.s3/a", "own/.s3/a", "past/own/.s3/a"]
    assert prefixes(bucket, "store") == bucket.names(Prefix="store/versions/") == []
    for key in (f"store/{version}", ".holdfast-clone-99"):
        with refused("AccessDenied"):
            bucket.get(key)

    cluster.ask("volume", "set", name, "--trash", "1d")
    bucket.delete_object(Key="oops", VersionId=withdrawn)
    bucket.delete_object(Key="plain", VersionId=bucket.put("plain")["VersionId"])
    cluster.ask("trash", "restore", name, "--all", "--to", f"{name}/restored")
    assert bucket.names(Prefix="restored") == ["restored/plain"]
