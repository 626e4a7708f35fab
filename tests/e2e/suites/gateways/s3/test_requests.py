"""Signatures, forms, archives, and the settings that web applications need."""

import base64
import hashlib
import io
import json
import os
import socket
import ssl
import tarfile
import time
from datetime import UTC, datetime, timedelta
from email.utils import formatdate
from unittest.mock import patch
from urllib.parse import urlsplit

import boto3
import pytest
import requests
from botocore import UNSIGNED
from botocore.auth import HmacV1QueryAuth, S3SigV4QueryAuth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from minio import Minio
from minio.commonconfig import SnowballObject

from support import MIB, NO_RETRIES, Bucket, Gateway, refused

EXTRACT = {"snowball-auto-extract": "true"}


def outcome(response):
    return response.status_code if response.ok else response.text.split("<Code>")[1].split("<")[0]


def presign(bucket, operation, seconds=600, **arguments):
    return bucket.client.generate_presigned_url(operation, {"Bucket": bucket.name} | arguments, seconds)


def set_uploads(bucket, effect, keys):
    rule = {
        "Effect": effect,
        "Principal": "*",
        "Action": "s3:PutObject",
        "Resource": f"arn:aws:s3:::{bucket.name}/{keys}",
    }
    bucket.put_bucket_policy(Policy=json.dumps({"Statement": [rule]}))


def hour_ago():
    return patch("botocore.auth.get_current_datetime", return_value=datetime.now(UTC) - timedelta(hours=1))


def test_version_2_signs_headers_and_urls(cluster, bucket):
    old, key = Bucket(cluster.gateway.client(signature_version="s3", retries=NO_RETRIES), bucket.name), "a b+é"
    old.put(key, b"one", Metadata={"a": "b  c"}, Tagging="t=1")
    assert (old.get(key), old.names(Prefix="a "), len(old.get_object_tagging(Key=key)["TagSet"])) == (b"one", [key], 1)
    assert requests.put(presign(old, "put_object", Key=key, ContentType="a/b", Metadata={"x": "y"}), b"two").ok
    url = presign(old, "get_object", 10**8, Key=key, ResponseContentDisposition="inline; filename=a&b")
    hosted = requests.get(url.replace(f"/{bucket.name}", ""), headers={"Host": f"{bucket.name}.localhost"})
    for got in (requests.get(url + "&v=2"), hosted):
        headers = [got.headers[it] for it in ("content-type", "x-amz-meta-x", "content-disposition")]
        assert (got.content, headers) == (b"two", ["a/b", "y", "inline; filename=a&b"])
    assert outcome(requests.get(presign(old, "get_object", -5, Key=key))) == "AccessDenied"
    with (
        patch("botocore.auth.formatdate", return_value=formatdate(time.time() - 3600)),
        refused("RequestTimeTooSkewed"),
    ):
        old.get(key)


@pytest.mark.parametrize("version", ["s3", "s3v4"])
def test_nothing_added_to_a_url_changes_its_operation(cluster, demo, version):
    demo = Bucket(cluster.gateway.client(signature_version=version), "demo")
    demo.put("fixed", b"data")
    additions = """acl tagging tagging&tagging %74agging retention legal-hold attributes versionId=null partNumber=1
        x-amz-copy-source=demo/other X-Amz-Meta-A=b response-content-type=text/html Expires=9999999999 Signature=a"""
    for method in ("get", "put", "delete"):
        url = presign(demo, f"{method}_object", Key="fixed")
        for added in additions.split() + ["somethingNew"] * (method != "get"):
            assert requests.request(method, f"{url}&{added}").status_code in (400, 403), (method, added)
        assert requests.request(method, url, headers={"x-amz-copy-source": "demo/other"}).status_code == 403
    for added in ("encryption", "publicAccessBlock", "policyStatus", "ownershipControls", "versions"):
        assert requests.get(f"{presign(demo, 'list_objects')}&{added}").status_code == 403
    url = presign(demo, "get_object", Key="fixed", ResponseContentLanguage="en", VersionId="null")
    assert requests.get(url).content == b"data"
    assert requests.get(url.replace("en&versionId=", "en%26versionId%3D")).status_code == 403


@pytest.mark.parametrize("version", ["s3", "s3v4"])
def test_a_presigned_listing_cannot_be_widened(cluster, version):
    demo = Bucket(cluster.gateway.client(signature_version=version), "demo")
    for operation in ("list_objects", "list_objects_v2", "list_object_versions", "list_multipart_uploads"):
        url = presign(demo, operation, Prefix="shared")
        assert requests.get(url).status_code == (200 if version == "s3v4" else 403)
        for changed in (url.replace("prefix=shared", "prefix=private"), url.replace("prefix=shared&", "")):
            assert changed != url and requests.get(changed).status_code == 403


@pytest.mark.parametrize("signer", [HmacV1QueryAuth, S3SigV4QueryAuth])
def test_a_presigned_request_for_a_bucket_accepts_only_the_signed_document(cluster, bucket, signer):
    def signed(method, subresource, headers):
        request = AWSRequest(method, f"{cluster.gateway.url}/{bucket.name}?{subresource}", headers)
        scope = ["s3", "us-east-1"] if signer is S3SigV4QueryAuth else []
        signer(Credentials(*cluster.gateway.secrets.values()), *scope).add_auth(request)
        return request.url

    def deletion(key):
        body = f"<Delete><Object><Key>{key}</Key></Object></Delete>".encode()
        return {"data": body, "headers": {"Content-MD5": base64.b64encode(hashlib.md5(body).digest()).decode()}}

    bucket.put("named")
    bucket.put("other")
    for method, subresource in [("POST", "delete"), ("PUT", "policy"), ("PUT", "lifecycle")]:
        answer = requests.request(method, signed(method, subresource, {}), data=deletion("other")["data"])
        assert answer.status_code == 403 and "Sign its Content-MD5" in answer.text
    url = signed("POST", "delete", deletion("named")["headers"])
    assert requests.post(url, **deletion("other")).status_code == 403
    assert outcome(requests.post(url, **deletion("named") | {"data": deletion("other")["data"]})) == "BadDigest"
    assert requests.post(url, **deletion("named")).ok
    assert bucket.names() == ["other"]


def test_version_4_takes_any_region_but_no_old_or_changed_request(cluster, demo):
    for region in ("US", "EU-1"):
        client = boto3.client("s3", region, endpoint_url=cluster.gateway.url, **cluster.gateway.secrets)
        assert client.list_buckets()["Buckets"]
    current = Bucket(cluster.gateway.client(signature_version="s3v4"), "demo")
    with hour_ago():
        assert b"RequestTimeTooSkewed" in cluster.gateway.send("GET", "/").body
        assert [outcome(requests.get(presign(current, "list_objects", it))) for it in (7200, 60)] == [
            200,
            "AccessDenied",
        ]
    other = {"X-Amz-Content-SHA256": hashlib.sha256(b"other").hexdigest()}
    for target, body in (("/demo/changed", b"data"), ("/demo/changed", b""), ("/demo?tagging", b"<Tagging/>")):
        assert b"XAmzContentSHA256Mismatch" in cluster.gateway.send("PUT", target, body, other).body
    assert demo.names(Prefix="changed") == []


def test_every_signed_chunk_and_trailer_is_verified(cluster, demo):
    chunks, url = [b"a" * (2 * MIB), b"second", b""], f"{cluster.gateway.url}/demo/chunks"
    data, signer = b"".join(chunks), SigV4Auth(Credentials(*cluster.gateway.secrets.values()), "s3", "any_Region")
    trailer = f"x-amz-checksum-crc32:{demo.put('plain', data)['ChecksumCRC32']}".encode()
    headers = {
        "X-Amz-Content-SHA256": "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER",
        "x-amz-trailer": "x-amz-checksum-crc32",
    }
    request = AWSRequest("PUT", url, headers | {"x-amz-decoded-content-length": str(len(data))})
    signer.add_auth(request)
    signatures = [request.headers["Authorization"][-64:]]

    def sign(kind, *parts):
        lines = [
            f"AWS4-HMAC-SHA256-{kind}",
            request.context["timestamp"],
            signer.credential_scope(request),
            signatures[-1],
        ]
        signatures.append(
            signer.signature("\n".join(lines + [hashlib.sha256(it).hexdigest() for it in parts]), request)
        )
        return signatures[-1].encode()

    def put(body):
        return outcome(requests.put(url, body, headers=dict(request.headers)))

    frames = [b"%x;chunk-signature=%s\r\n%s" % (len(it), sign("PAYLOAD", b"", it), it) for it in chunks]
    body = b"\r\n".join(frames) + b"%s\r\nx-amz-trailer-signature:%s\r\n\r\n" % (
        trailer,
        sign("TRAILER", trailer + b"\n"),
    )
    for part in (b"second", signatures[-2].encode(), signatures[-1].encode()):
        assert put(body.replace(part, part[::-1])) == "SignatureDoesNotMatch"
    assert put(body[: body.index(frames[-1])]) == "IncompleteBody"
    assert put(body.replace(f";chunk-signature={signatures[2]}".encode(), b"")) == "IncompleteBody"
    assert demo.names(Prefix="chunks") == []
    assert (put(body), demo.get("chunks")) == (200, data)


def test_parameters_in_any_case_act_as_headers(cluster, demo):
    def put(query):
        request = AWSRequest("PUT", f"{cluster.gateway.url}/demo/query?{query}")
        S3SigV4QueryAuth(Credentials(*cluster.gateway.secrets.values()), "s3", "us-east-1").add_auth(request)
        return outcome(requests.put(request.url, b"123456789"))

    assert put("X-Amz-Checksum-Crc32=AAAAAQ%3D%3D") == "BadDigest"
    assert put("x-amz-checksum-crc32=AAAAAQ%3D%3D&x-amz-sdk-checksum-algorithm=CRC32") == "BadDigest"
    assert put("X-Amz-Content-Sha256=" + "0" * 64) == "XAmzContentSHA256Mismatch"
    assert put("X-Amz-Write-Offset-Bytes=1") == "NotImplemented"
    assert put("X-Amz-Meta-A=1&x-amz-meta-a=2") == put("x-amz-meta-a=%0D%0Ab%0Ac") == "InvalidArgument"
    assert put("X-Amz-Checksum-Crc32=y%2FQ5Jg%3D%3D&X-Amz-Meta-A=b&X-Amz-Tagging=t%3D1") == 200
    got = demo.get_object(Key="query")
    assert (got["ChecksumCRC32"], got["Metadata"], got["TagCount"]) == ("y/Q5Jg==", {"a": "b"}, 1)


@pytest.mark.parametrize("version", ["s3", "s3v4"])
def test_a_form_uploads_only_what_its_policy_allows(cluster, bucket, version):
    def signed(seconds):
        conditions = [["starts-with", f"${it}", ""] for it in ("tagging", "success_action_status", "x-amz-copy-source")]
        conditions += [["content-length-range", 2, 9], ["starts-with", "$Content-Type", "image/"]]
        with hour_ago():
            client = cluster.gateway.client(signature_version=version)
            return client.generate_presigned_post(
                bucket.name, "up/${filename}", {"Content-Type": "image/png"}, conditions, seconds
            )

    def post(fields, data=b"data", url=None, count=1):
        return requests.post(url or form["url"], form["fields"] | fields, files=[("file", ("dir/a&b", data))] * count)

    form, expired = signed(600), signed(-5)["fields"]
    set_uploads(bucket, "Deny", "up/denied")
    for fields in (
        {"key": "other"},
        {"key": "up/denied"},
        {"x-amz-meta-a": "b"},
        {"Content-Type": "image/png,text/html"},
        expired,
    ):
        assert outcome(post(fields)) == "AccessDenied", fields
    assert outcome(post({}, url=f"{cluster.gateway.url}/demo")) == "AccessDenied"
    assert outcome(post(expired | {"policy": form["fields"]["policy"]})) == "SignatureDoesNotMatch"
    assert outcome(post({"KEY": "other"})) == "InvalidArgument"
    assert outcome(post({"x-amz-copy-source": "demo/k"})) == "NotImplemented"
    assert outcome(post({"x-amz-checksum-crc32": "AAAAAA=="})) == "BadDigest"
    assert [outcome(post({}, b"x" * it)) for it in (1, 10)] == ["EntityTooSmall", "EntityTooLarge"]
    assert outcome(post({}, count=2)) == "IncorrectNumberOfFilesInPostRequest"
    assert bucket.names() == []
    assert [outcome(post({}, b"x" * it)) for it in (2, 9)] == [204, 204]
    tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
    created = post({"tagging": tags, "success_action_status": "201"})
    assert created.status_code == 201 and "<Key>up/a&amp;b</Key>" in created.text
    got = bucket.get_object(Key="up/a&b")
    assert (got["Body"].read(), got["ContentType"], got["TagCount"]) == (b"data", "image/png", 1)


def test_an_anonymous_form_is_authorized_first_and_then_streamed(cluster, bucket):
    gateway, piece, count = cluster.serve("--memory", "128M"), os.urandom(MIB - 4) + b"\r\n--", 140
    part = b'\r\n--boundary\r\nContent-Disposition: form-data; name="%s"\r\n\r\n'
    start, kind = part % b"key" + b"k" + part % b"file", {"Content-Type": "multipart/form-data; boundary=boundary"}
    url, huge = f"{gateway.url}/{bucket.name}", kind | {"Content-Length": str(1 << 30)}
    assert gateway.send("POST", url, start, huge, signed=False).status == 403
    set_uploads(bucket, "Allow", "*")
    assert outcome(requests.post(url, start + b"truncated", headers=kind)) == "MalformedPOSTRequest"
    assert outcome(requests.post(url, {"key": "${filename}"}, files={"file": ("", b"")})) == "InvalidArgument"
    assert bucket.names() == []
    assert outcome(requests.post(url, iter([start, *[piece] * count, b"\r\n--boundary--"]), headers=kind)) == 204
    assert bucket.get("k", Range=f"bytes={(count - 1) * MIB}-") == piece
    assert gateway.peak_bytes() < 128 * MIB


@pytest.mark.parametrize("compression", [False, True])
def test_a_snowball_upload_is_extracted(cluster, bucket, compression):
    entries = [("twice", os.urandom(300_000)), ("twice", b"last"), ("é/" + "long" * 50, os.urandom(MIB))]
    entries += [(f"small/{it}", b"x" * it) for it in range(20)]
    client = Minio(urlsplit(cluster.gateway.url).netloc, *cluster.gateway.secrets.values(), secure=False)
    objects = [SnowballObject(name, data=io.BytesIO(data), length=len(data)) for name, data in entries]
    client.upload_snowball_objects(bucket.name, objects, compression=compression)
    assert {name: bucket.get(name) for name in bucket.names()} == dict(entries)


def archive(*names, **attributes):
    with tarfile.open(fileobj=(output := io.BytesIO()), mode="w") as tar:
        for name in names:
            entry = tarfile.TarInfo(name)
            for attribute, value in ({"size": 4} | attributes).items():
                setattr(entry, attribute, value)
            tar.addfile(entry, io.BytesIO(b"data"))
    return output.getvalue()


def test_an_archive_is_verified_and_each_entry_is_authorized(cluster, bucket):
    bucket = Bucket(cluster.gateway.client(retries=NO_RETRIES), bucket.name)
    set_uploads(bucket, "Deny", "*private/*")
    for code, body in [
        ("AccessDenied", archive("./private/a")),
        ("InvalidRequest", archive("a/../b")),
        ("InvalidRequest", archive("x" * 100_000)),
        ("InvalidRequest", b"not an archive" * 100),
        ("IncompleteBody", archive("a")[:514]),
    ]:
        with refused(code):
            bucket.put("a.tar", body, Metadata=EXTRACT)
    with refused("BadDigest"):
        bucket.put("a.tar", archive("a"), Metadata=EXTRACT, ChecksumCRC32="AAAAAA==")
    with refused("NotImplemented"):
        bucket.create_multipart_upload(Key="a.tar", Metadata=EXTRACT)
    assert (
        outcome(requests.put(presign(bucket, "put_object", Key="a.tar", Metadata=EXTRACT), archive("a")))
        == "AccessDenied"
    )
    bucket.put("a.tar", archive("link", type=tarfile.SYMTYPE, size=0), Metadata=EXTRACT)
    assert bucket.names() == []
    options = EXTRACT | {"minio-snowball-prefix": "in/", "minio-snowball-ignore-errors": "true"}
    bucket.put("a.tar", archive("private/a", "b", pax_headers={"minio.metadata.X-Amz-Meta-A": "b"}), Metadata=options)
    assert (bucket.names(), bucket.head_object(Key="in/b")["Metadata"]) == (["in/b"], {"a": "b"})


def test_https_takes_tls_1_2_and_chunks_without_version_4(cluster, bucket, certificate):
    def negotiated(url, highest):
        context = ssl.create_default_context(cafile=certificate[0])
        context.maximum_version = highest
        with context.wrap_socket(socket.socket(), server_hostname="127.0.0.1") as connection:
            connection.connect(("127.0.0.1", urlsplit(url).port))
            return connection.version()

    gateway = cluster.serve("--tls-cert", certificate[0], "--tls-key", certificate[1])
    assert [negotiated(gateway.url, it) for it in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)] == [
        "TLSv1.2",
        "TLSv1.3",
    ]
    set_uploads(bucket, "Allow", "*")
    for version in (UNSIGNED, "s3"):
        for data in (os.urandom(MIB + 1), b""):
            Bucket(gateway.client(certificate[0], signature_version=version), bucket.name).put("k", data)
            got = bucket.get_object(Key="k")
            assert got["Body"].read() == data and "ChecksumCRC32" in got and "ContentEncoding" not in got


def test_every_response_has_its_own_request_id(cluster):
    unknown = Gateway(cluster.gateway.url, cluster.gateway.key | {"access_key_id": "unknown"})
    responses = [
        cluster.gateway.send("GET", "/"),
        cluster.gateway.send("GET", "/demo/absent"),
        unknown.send("GET", "/"),
    ]
    assert len({it.headers["x-amz-request-id"] for it in responses} - {None}) == 3
    assert all(f"<RequestId>{it.headers['x-amz-request-id']}<".encode() in it.body for it in responses[1:])


def test_gateway_defaults_yield_to_buckets_and_objects(cluster, bucket, demo):
    def preflight(gateway, origin):
        headers = {"Origin": origin, "Access-Control-Request-Method": "PUT"}
        return gateway.send("OPTIONS", f"/{bucket.name}/k", headers=headers, signed=False).status

    web, origins = (
        cluster.serve("--cors-origin", "https://*.test", "--guess-content-type"),
        ["https://a.test", "http://b"],
    )
    assert [preflight(it, origin) for it in (web, cluster.gateway) for origin in origins] == [200, 403, 403, 403]
    bucket.put_bucket_cors(
        CORSConfiguration={"CORSRules": [{"AllowedOrigins": ["http://b"], "AllowedMethods": ["PUT"]}]}
    )
    assert [preflight(web, origin) for origin in origins] == [403, 200]
    assert (
        b"CORS origin"
        in cluster.run("s3", "serve", "--listen", "127.0.0.1:0", "--cors-origin", "a.test", timeout=90).stderr
    )
    (cluster.mount / "file.PNG").touch()
    demo.put("typed.png", ContentType="a/b")
    asked = [(web, "file.PNG"), (web, "typed.png"), (cluster.gateway, "file.PNG")]
    types = [it.send("HEAD", f"/demo/{key}").headers["content-type"] for it, key in asked]
    assert types == ["image/png", "a/b", "application/octet-stream"]
