"""Buckets share a gateway's memory."""

import contextlib
import os
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection

from support import MIB, NO_RETRIES, Bucket, Cluster, Gateway

CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"


def admitted_upload(gateway: Gateway, target: str, size: int) -> HTTPConnection:
    """An upload that holds its bucket and its memory, and has sent no data."""
    upload = gateway.begin("PUT", target, {"Content-Length": str(size), "Expect": "100-continue"})
    assert upload.sock.recv(len(CONTINUE)) == CONTINUE
    return upload


def test_slow_uploads_to_many_buckets_all_proceed(cluster: Cluster) -> None:
    gateway, data = cluster.serve("--memory", "128M"), os.urandom(MIB // 2)
    client = gateway.client(retries=NO_RETRIES)
    buckets = [Bucket(client, f"sharing-{number}") for number in range(20)]
    with ThreadPoolExecutor(10) as pool:
        list(pool.map(lambda bucket: bucket.create_bucket(), buckets))
    uploads = [admitted_upload(gateway, f"/{bucket.name}/slow", len(data)) for bucket in buckets]
    for bucket, upload in zip(buckets, uploads, strict=True):
        upload.send(data)
        assert upload.getresponse().status == 200
        assert bucket.get("slow") == data
    assert gateway.peak_bytes() < 128 * MIB
    gateway.process.terminate()
    gateway.process.wait()
    for bucket in buckets:
        cluster.ask("volume", "delete", bucket.name, "--yes", "--force")


def test_slow_uploads_to_one_bucket_leave_memory_for_others(cluster: Cluster, bucket: Bucket) -> None:
    gateway, data = cluster.serve("--memory", "128M"), os.urandom(2 * MIB)
    with contextlib.ExitStack() as held:
        held.callback(gateway.process.terminate)
        for _ in range(34):
            held.callback(admitted_upload(gateway, "/demo/slow", 10 * MIB).close)
        for _ in range(8):
            held.callback(gateway.begin("PUT", "/demo/slow", {"Content-Length": str(10 * MIB)}).close)
        other = Bucket(gateway.client(retries=NO_RETRIES), bucket.name)
        other.put("k", data)
        assert (other.get("k"), other.names()) == (data, ["k"])


def test_paused_downloads_release_their_memory_and_continue(cluster: Cluster, bucket: Bucket) -> None:
    """The memory admits 34 transfers, and the object exceeds the buffers of a socket."""
    gateway, data = cluster.serve("--memory", "128M"), os.urandom(8 * MIB)
    bucket.put("k", data)
    with contextlib.ExitStack() as stack:
        paused = []
        for start in range(40):
            connection = gateway.begin("GET", f"/{bucket.name}/k", {"Range": f"bytes={start}-"})
            paused.append(stack.enter_context(contextlib.closing(connection)).getresponse())
            assert paused[-1].status == 206
        bucket.put("k", b"replaced")
        for start in range(0, 40, 3):
            assert paused[start].read() == data[start:]
