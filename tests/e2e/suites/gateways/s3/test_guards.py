"""Requests that must be refused. Oversized ones announce a body that never comes, so they cannot be refused late."""

import contextlib
import os
import resource
import socket
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import pytest

from support import MIB, Bucket, Gateway, refused, until


def test_keys_have_only_their_rights(cluster, demo):
    demo.put("k", b"data")
    reader, stranger = (
        cluster.with_key("reader", "--buckets", "demo", "--read-only"),
        cluster.with_key("stranger", "--buckets", "demo-*"),
    )
    forged = Gateway(reader.url, reader.key | {"secret_access_key": "wrong"})
    assert [it.send("GET", "/demo/k").status for it in (reader, stranger, forged)] == [200, 403, 403]
    for method, target in [
        ("PUT", "/demo/k"),
        ("DELETE", "/demo/k"),
        ("POST", "/demo/k?uploads"),
        ("DELETE", "/demo?policy"),
        ("PUT", "/new"),
        ("POST", "/demo?delete"),
        ("GET", "/absent"),
    ]:
        assert [reader.send(method, target, signed=signed).status for signed in (True, False)] == [403, 403]
    assert stranger.client().list_buckets()["Buckets"] == []
    assert reader.key["secret_access_key"] not in str(cluster.ask("s3", "key", "list"))
    cluster.ask("s3", "key", "revoke", "reader")
    until(lambda: b"InvalidAccessKeyId" in reader.send("GET", "/demo/k").body)


def test_no_key_or_link_leads_outside(cluster, demo):
    (cluster.root / "secret").write_text("secret")
    (cluster.mount / "link-file").symlink_to(cluster.root / "secret")
    (cluster.mount / "link-directory").symlink_to("..")
    for key in ("a%00b", "x/" * 513):
        assert {cluster.gateway.send(method, f"/demo/{key}").status for method in ("GET", "PUT", "DELETE")} == {400}
    for key in ("../secret", "a/../../secret", "/secret", ".s3/versions/x", "link-file", "link-directory/secret"):
        statuses = [cluster.gateway.send(method, f"/demo/{key}").status for method in ("GET", "PUT", "DELETE")]
        assert statuses == [404, 200, 204], key
    demo.create_multipart_upload(Key="upload")
    assert [demo.names(Prefix=prefix) for prefix in ("link", "../", ".s3/", ".s3/uploads/")] == [[]] * 4
    assert (cluster.mount / "link-file").read_text() == "secret"


def test_a_presigned_url_allows_only_what_was_signed(cluster, demo):
    def put(version, seconds, headers=None):
        url = cluster.gateway.client(signature_version=version).generate_presigned_url(
            "put_object", {"Bucket": "demo", "Key": "signed"}, seconds
        )
        return cluster.gateway.send("PUT", url, headers=headers, signed=False).status

    demo.put("private", b"private")
    assert [
        put("s3v4", 604800),
        put("s3v4", 604801),
        put("s3", 60),
        put("s3v4", 60, {"x-amz-copy-source": "demo/private"}),
    ] == [200, 403, 200, 403]
    assert demo.get("signed") == b""


def test_what_is_not_implemented_is_not_ignored(cluster, bucket):
    for arguments in (
        {"ServerSideEncryption": "AES256"},
        {"GrantRead": "id=other"},
        {"WriteOffsetBytes": 0},
    ):
        with refused("NotImplemented"):
            bucket.put("k", **arguments)
    for method, target in [
        ("DELETE", "?somethingNew"),
        ("PUT", "/k?somethingNew"),
        ("GET", "?website"),
        ("DELETE", "?replication"),
    ]:
        assert cluster.gateway.send(method, f"/{bucket.name}{target}").status == 501
    assert bucket.names() == []


def test_oversized_requests_are_refused_before_their_body(cluster):
    send, huge = cluster.gateway.send, {"Content-Length": str(1 << 30)}
    assert send("GET", "/demo", headers={"x-long": "x" * 140_000}).status == 431
    assert b"MetadataTooLarge" in send("PUT", "/demo/k", headers=huge | {"x-amz-meta-long": "x" * 9000}).body
    assert b"MaxMessageLengthExceeded" in send("POST", "/demo?delete", headers=huge).body
    form = huge | {"Content-Type": "multipart/form-data; boundary=x"}
    assert b"MaxPostPreDataLengthExceeded" in send("POST", "/demo", b"x" * 33_000, form, signed=False).body
    chunked = huge | {
        "X-Amz-Content-SHA256": "STREAMING-AWS4-HMAC-SHA256-PAYLOAD",
        "x-amz-decoded-content-length": str(1 << 29),
    }
    assert b"IncompleteBody" in send("PUT", "/demo/k", b"1;chunk-signature=" + b"0" * 200, chunked).body


def test_trailers_are_verified(cluster, demo):
    headers = {
        "X-Amz-Content-SHA256": "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
        "x-amz-trailer": "x-amz-checksum-crc32",
        "x-amz-decoded-content-length": "9",
    }
    end = b"0\r\nx-amz-checksum-crc32:y/Q5Jg==\r\n\r\n"
    bodies = [b"9\r\n123456789\r\n" + end, b"9\r\n987654321\r\n" + end, b"9\r\n987654321\r\n0\r\n\r\n", b"1\r\n1\r\n"]
    assert [cluster.gateway.send("PUT", "/demo/trailer", body, headers).status for body in bodies] == [
        200,
        400,
        400,
        400,
    ]
    assert demo.get("trailer") == b"123456789"


def test_memory_stays_within_the_budget_with_a_thousand_connections(cluster, bucket):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    gateway, data = cluster.serve("--memory", "1G"), os.urandom(MIB + MIB // 4)
    Bucket(gateway.client(), bucket.name).put("k", data)
    connections = [gateway.begin("GET", f"/{bucket.name}/k", {}) for _ in range(1000)]
    with ThreadPoolExecutor(64) as pool:
        assert all(pool.map(lambda connection: connection.getresponse().read() == data, connections))
    assert gateway.peak_bytes() < 1024 * MIB


@pytest.mark.long
def test_one_address_gets_the_whole_budget_and_cannot_lock_others_out(cluster):
    url = urlsplit(cluster.serve("--memory", "128M").url)
    with contextlib.ExitStack() as held:

        def connect(source):
            return held.enter_context(socket.create_connection((url.hostname, url.port), 20, (source, 0)))

        *_, last, excess = [connect("127.0.0.2") for _ in range(641)]
        assert excess.recv(1) == b""
        for connection in (last, connect("127.0.0.3")):
            connection.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
            assert connection.recv(8) == b"HTTP/1.1"


@pytest.mark.long
def test_an_object_can_be_larger_than_the_memory(cluster, bucket):
    gateway, piece, count = cluster.serve("--memory", "128M"), os.urandom(MIB), int(os.environ.get("OBJECT_MIB", "200"))
    upload = gateway.begin("PUT", f"/{bucket.name}/k", {"Content-Length": str(count * MIB)})
    upload.send(piece for _ in range(count))
    assert upload.getresponse().status == 200
    download = gateway.begin("GET", f"/{bucket.name}/k", {}).getresponse()
    assert all(download.read(MIB) == piece for _ in range(count))
    print(f"peak memory: {gateway.peak_bytes() // MIB} MiB")
    assert gateway.peak_bytes() < 128 * MIB
