"""MinIO as the source of imports, and a comparison of buckets."""

import contextlib
import hashlib
import hmac
import http.client
import os
import socket
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from support import Bucket, Gateway, until

KEY = "source-key"
DESCRIBED = """CacheControl ContentDisposition ContentEncoding ContentLanguage ContentType ContentLength ExpiresString
ETag LastModified Metadata ObjectLockMode ObjectLockRetainUntilDate ObjectLockLegalHoldStatus
ChecksumCRC32 ChecksumSHA256"""


@contextlib.contextmanager
def minio(root: Path) -> Iterator[Gateway]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    settings = {"ROOT_USER": KEY, "ROOT_PASSWORD": KEY, "UPDATE": "off", "BROWSER": "off", "CI_CD": "1"}
    settings |= {"KMS_SECRET_KEY": f"test:{'A' * 43}=", "SCANNER_SPEED": "slowest"}
    environment = {f"MINIO_{name}": value for name, value in settings.items()}
    environment |= {"HOME": str(root), "PATH": os.environ["PATH"], "GOGC": "400"}
    server = Gateway(f"http://{address}", {"access_key_id": KEY, "secret_access_key": KEY})

    def is_ready() -> bool:
        with contextlib.suppress(ConnectionError):
            return server.send("GET", "/").status == 200
        return False

    with subprocess.Popen(["minio", "server", "--quiet", "--address", address, root / "data"], env=environment) as it:
        try:
            until(is_ready)
            yield server
        finally:
            it.kill()


class Filler(http.client.HTTPConnection):
    """Writes to MinIO for a fraction of boto3's processor time."""

    def call(self, method: str, path: str, body: bytes = b"", **extra: str) -> None:
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        scope = f"{now[:8]}/us-east-1/s3/aws4_request"
        fields = sorted((extra | {"date": now, "content_sha256": "UNSIGNED-PAYLOAD"}).items())
        headers = {"host": f"{self.host}:{self.port}"} | {f"x-amz-{k.replace('_', '-')}": v for k, v in fields}
        names, lines = ";".join(headers), "".join(f"{name}:{value}\n" for name, value in headers.items())
        digest = hashlib.sha256(f"{method}\n{path}\n\n{lines}\n{names}\nUNSIGNED-PAYLOAD".encode()).hexdigest()
        key = f"AWS4{KEY}".encode()
        for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{digest}"]:
            key = hmac.digest(key, part.encode(), "sha256")
        proof = f"AWS4-HMAC-SHA256 Credential={KEY}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
        self.request(method, path, body, headers | {"authorization": proof})
        response = self.getresponse()
        text = response.read()
        assert response.status < 300, text


def listing(bucket: Bucket) -> list[tuple[Any, ...]]:
    """All versions and then all delete markers, each in their listed order, with times in whole seconds."""
    pages = list(bucket.client.get_paginator("list_object_versions").paginate(Bucket=bucket.name))
    return [
        (it["Key"], it["VersionId"], it.get("ETag"), it.get("Size"), it["IsLatest"], it["LastModified"].timetuple()[:6])
        for field in ("Versions", "DeleteMarkers")
        for page in pages
        for it in page.get(field, [])
    ]


def described(bucket: Bucket, key: str, version: str) -> dict[str, Any]:
    found = bucket.get_object(Key=key, VersionId=version, ChecksumMode="ENABLED")
    tags = bucket.get_object_tagging(Key=key, VersionId=version)["TagSet"] if found.get("TagCount") else []
    contents = {"Body": hashlib.sha256(found["Body"].read()).digest(), "Tags": {it["Key"]: it["Value"] for it in tags}}
    return {name: found.get(name) for name in DESCRIBED.split()} | contents


def assert_equal(source: Bucket, target: Bucket, stride: int = 1) -> int:
    """Compares the listings, and reads one in `stride` versions. Returns the number of versions and markers."""
    versions = listing(source)
    for wanted, found in zip(versions, listing(target), strict=True):
        assert found == wanted, (found, wanted)

    def compare(entry: tuple[Any, ...]) -> None:
        wanted, found = described(source, *entry[:2]), described(target, *entry[:2])
        assert found == wanted, (entry, found, wanted)

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(compare, [it for it in versions[::stride] if it[2]]))
    return len(versions)
