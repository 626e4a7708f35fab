"""A gateway of a secure cluster, from a configuration file, and blobs in two clusters."""

import hashlib
import io
import os
import subprocess

import pytest

from support import BINARY, MIB, Bucket, Cluster, Gateway, refused


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("secure"), "--secure", "--quota", "40M") as cluster:
        yield cluster


def test_https_from_a_configuration_with_a_service_credential(secure, certificate, tmp_path):
    assert b"requires HTTPS" in secure.run("s3", "serve", "--listen", "192.0.2.1:9000").stderr
    secure.ask("credential", "create", "gateway", "--service", "team-*", "--out", tmp_path / "s3.pem")
    (tmp_path / "host.toml").write_text(f"""[s3]
        listen = "127.0.0.1:0"
        credential = "{tmp_path}/s3.pem"
        tls_cert = "{certificate[0]}"
        tls_key = "{certificate[1]}"
        code = "2+1"
        """)
    url = secure.start("serve", "--config", tmp_path / "host.toml")[1]["endpoint"]
    bucket = Bucket(
        Gateway(url, secure.with_key("team", "--buckets", "team-a*").key).client(verify=certificate[0]), "team-a"
    )
    bucket.create_bucket()
    # Over HTTPS, boto3 sends chunks with a trailer.
    for data in (b"", b"small", os.urandom(9 * MIB)):
        bucket.upload_fileobj(Key="k", Fileobj=io.BytesIO(data))
        assert bucket.get("k") == data
        assert "ContentEncoding" not in bucket.head_object(Key="k")
    with refused("InvalidAccessKeyId"):
        Gateway(url, secure.gateway.key).client(verify=certificate[0]).list_buckets()
    assert "create S3 key 'team'" in str(secure.ask("audit"))


def test_a_quota_that_a_service_sets_is_in_force_when_the_command_returns(secure, tmp_path):
    secure.ask("credential", "create", "resizer", "--service", "resized", "--out", tmp_path / "resizer.pem")
    bucket = Bucket(secure.gateway.client(), "resized")
    bucket.create_bucket()
    service = secure.environment | {"HOLDFAST_CREDENTIAL": str(tmp_path / "resizer.pem")}
    for quota, status in [("1G", 200), ("1M", 403), ("1G", 200)]:
        subprocess.run([BINARY, "volume", "set", "resized", "--quota", quota], env=service, check=True)
        assert secure.gateway.send("PUT", "/resized/k", bytes(MIB if status == 200 else 1)).status == status


def test_an_unfinished_restore_of_a_directory_is_not_served(secure, tmp_path):
    bucket, archive = Bucket(secure.gateway.client(), "restoring"), tmp_path / "archive"
    bucket.create_bucket()
    bucket.put("old/a", b"a")
    bucket.put("old/b", os.urandom(MIB))
    secure.ask("snapshot", "create", "restoring/old", "s")
    secure.ask("backup", "create", "restoring/old", "s", "--output", archive)
    assert secure.run("backup", "restore", "restoring/new", "-", input=archive.read_bytes()[: MIB // 2]).returncode
    assert bucket.names() == ["old/a", "old/b"]
    for request in (bucket.get, bucket.put):
        with refused("AccessDenied"):
            request("new/a")
    secure.ask("backup", "restore", "restoring/new", archive)
    assert (bucket.names(Prefix="new"), bucket.get("new/a")) == (["new/a", "new/b"], b"a")


def test_blobs_go_where_there_is_space_and_are_read_from_any_cluster(cluster, secure):
    cluster.ask("volume", "create", "blobs", "--quota", "42M")
    remote = f"{secure.ready['volmgr']}/demo={secure.ready['credential']}"
    gateway, data = cluster.serve("--blob-volume", "blobs", "--blob-volume", remote), os.urandom(5 * MIB)
    near, far = (gateway.send("PUT", "/_blobs", data).body.decode().strip() for _ in range(2))
    assert [it.split("-")[1] for it in (near, far)] == [cluster.ready["cluster"], secure.ready["cluster"]]
    assert gateway.send("PUT", "/_blobs", headers={"Content-Length": str(50 * MIB)}).status == 507
    assert gateway.send("PUT", "/_blobs", b"x", {"Content-MD5": "A" * 22 + "=="}).status == 400
    limited = Gateway(gateway.url, cluster.with_key("near", "--buckets", "blobs", "--read-only").key)
    assert [
        limited.send(method, f"/_blobs/{it}?length=1").status
        for method, it in (("GET", near), ("GET", far), ("DELETE", near))
    ] == [200, 403, 403]
    for location in (near, far):
        assert cluster.run("blob", "get", location, "--volume", "blobs", "--volume", remote).stdout == data
        assert gateway.send("GET", f"/_blobs/{location}?offset=7&length=9").body == data[7:16]
        assert gateway.send("GET", f"/_blobs/{location}", signed=False).status == 403
        assert [gateway.send(method, f"/_blobs/{location}").status for method in ("DELETE", "DELETE", "GET")] == [
            204,
            204,
            404,
        ]


def test_the_blob_command_stores_only_what_was_announced(cluster):
    def put(*options):
        return cluster.run("blob", "put", "-", "--volume", "demo", *options, input=b"data")

    for options, words in [
        ([], b"--size"),
        (["--size", "3"], b"stated size"),
        (["--size", "5"], b"stated size"),
        (["--size", "4", "--md5", "0" * 32], b"MD5"),
    ]:
        assert words in put(*options).stderr
    location = put("--size", "4", "--md5", hashlib.md5(b"data").hexdigest()).stdout.strip()
    assert [file.read_bytes() for file in cluster.mount.glob(".blobs/*")] == [b"data"]
    assert cluster.run("blob", "get", location, "--volume", "demo", "--offset", "0", "--length", "3").stdout == b"dat"
    cluster.ask("blob", "delete", location, "--volume", "demo")
    assert list(cluster.mount.glob(".blobs/*")) == []
