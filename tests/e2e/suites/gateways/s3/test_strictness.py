"""Documents are understood whole or refused, no request evades a policy, and no clock hastens an expiry."""

import json
import os
import time

import pytest

from support import Bucket, Cluster, refused, set_policy, until

EXPIRE = "<Expiration><Days>1</Days></Expiration>"
ABORT = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>"


def lifecycle(selection, action=EXPIRE):
    rule = f"<Rule><Status>Enabled</Status><Filter>{selection}</Filter>{action}</Rule>"
    return "PUT", "?lifecycle", f"<LifecycleConfiguration>{rule}</LifecycleConfiguration>"


def cors(origin, more=""):
    rule = f"<CORSRule><AllowedOrigin>{origin}</AllowedOrigin><AllowedMethod>GET</AllowedMethod>{more}</CORSRule>"
    return "PUT", "?cors", f"<CORSConfiguration>{rule}</CORSConfiguration>"


def deletion(content):
    return "POST", "?delete", f"<Delete><Object>{content}</Object></Delete>"


@pytest.fixture
def send(cluster, bucket):
    def status(method, target, body="", **options):
        return cluster.gateway.send(method, f"/{bucket.name}{target}", body.encode(), **options).status

    return status


@pytest.fixture(scope="module")
def guest_client(cluster):
    return cluster.with_key("guest", "--buckets", "guest-*").client()


def test_cdata_is_text(bucket, send):
    assert send(*lifecycle("<Prefix><![CDATA[R&D/tmp/]]></Prefix>")) == 200
    assert bucket.get_bucket_lifecycle_configuration()["Rules"][0]["Filter"] == {"Prefix": "R&D/tmp/"}
    bucket.put("a")
    bucket.put("a&b")
    assert send(*deletion("<Key>a<![CDATA[&b]]></Key>")) == 200
    assert bucket.names() == ["a"]


def test_what_would_be_ignored_is_refused(cluster, bucket, send):
    cluster.ask("class", "set", bucket.name, "cold", "--code", "5+1")
    bucket.put("a", b"kept", Tagging="k=v")
    upload = bucket.create_multipart_upload(Key="a")["UploadId"]
    etag = bucket.upload_part(Key="a", UploadId=upload, PartNumber=1, Body=b"x")["ETag"]
    part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
    marker = "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>"
    small = "<ObjectSizeLessThan>5</ObjectSizeLessThan>"
    for request in [
        lifecycle("tmp/"),
        lifecycle("<And/>"),
        lifecycle(f"<Prefix>{'x' * 1025}</Prefix>"),
        lifecycle("<Tag><Value>v</Value></Tag>"),
        lifecycle("<Tag><Key>k</Key><Value>v</Value></Tag>", marker),
        lifecycle("<ObjectSizeGreaterThan>1GB</ObjectSizeGreaterThan>"),
        lifecycle(f"<And>{small}<ObjectSizeGreaterThan>9</ObjectSizeGreaterThan></And>"),
        lifecycle(small, ABORT),
        lifecycle("", EXPIRE.replace("1", "1,000")),
        lifecycle("", EXPIRE + "<Transition><Days>2</Days><StorageClass>COLD</StorageClass></Transition>"),
        lifecycle("", marker.replace("true", "false")),
        cors("https://example.com/"),
        cors("*", "<AllowedHeader>a, b</AllowedHeader>"),
        cors("*", "PUT"),
        deletion("<Key VersionId='1'>a</Key>"),
        ("DELETE", "/a?versionId="),
        ("PUT", "/a?tagging", "<Tagging><TagSet><tag/></TagSet></Tagging>"),
        ("PUT", "?tagging", "<Tagging><TagSet>k=v</TagSet></Tagging>"),
        ("PUT", "?notification", "<NotificationConfiguration><QueueConfigurations/></NotificationConfiguration>"),
        ("PUT", "?versioning", "<VersioningConfiguration><Status>Enabled</Status><Only/></VersioningConfiguration>"),
        ("PUT", "", "<CreateBucketConfiguration><Locked/></CreateBucketConfiguration>"),
        ("POST", f"/a?uploadId={upload}", f"<CompleteMultipartUpload>{part}<part/></CompleteMultipartUpload>"),
    ]:
        assert send(*request) == 400, request
    assert send(*deletion("<Key>a</Key>"), headers={"Content-MD5": "A" * 22 + "=="}) == 400
    assert send("PUT", "/a?versionId=1") == send("DELETE", "/a", headers={"If-None-Match": "*"}) == 501
    assert (bucket.get("a"), bucket.get_object(Key="a")["TagCount"]) == (b"kept", 1)
    assert [send(*it) for it in (lifecycle(small), lifecycle("", ABORT + marker), cors("*"))] == [200] * 3


def test_a_bucket_is_created_with_its_tags(bucket):
    new, tags = Bucket(bucket.client, "tagged"), [{"Key": "k", "Value": "v"}]
    new.create_bucket(CreateBucketConfiguration={"LocationConstraint": "eu-west-1", "Tags": tags})
    with refused("BucketAlreadyOwnedByYou"):
        new.create_bucket(CreateBucketConfiguration={"Tags": [{"Key": "other", "Value": ""}]})
    assert new.get_bucket_tagging()["TagSet"] == tags


def test_a_condition_key_counts_only_where_it_is_obeyed(bucket, send):
    bucket.put("payroll")
    public = {"StringLike": {"s3:prefix": "public/*"}}
    with refused("MalformedPolicy"):
        set_policy(bucket, ("Allow", "List* Get*", public))
    set_policy(bucket, ("Allow", "*", public))
    assert send("GET", "?prefix=public/", signed=False) == 200
    for request in [("GET", "/payroll?prefix=public/"), ("DELETE", "?cors&prefix=public/")]:
        assert send(*request, signed=False) == 403
    for name, value in [("if-none-match", "*"), ("if-match", "*"), ("x-amz-copy-source", "other/a")]:
        set_policy(bucket, ("Allow", "*", {"Null": {f"s3:{name}": False}}))
        assert send("GET", "/payroll", headers={name: value}, signed=False) == 403
        copying = {name: value} | {"x-amz-copy-source": f"{bucket.name}/payroll"}
        assert send("PUT", "/copy", headers=copying, signed=False) == 403
        send(*deletion("<Key>payroll</Key>"), headers={name: value}, signed=False)
        assert bucket.names() == ["payroll"]


def test_a_version_id_evades_no_denial(bucket, send):
    bucket.put("a")
    set_policy(bucket, ("Deny", "DeleteObjectVersion GetObjectAttributes"))
    assert send("DELETE", "/a") == 403
    with refused("AccessDenied"):
        bucket.get_object_attributes(Key="a", VersionId="null", ObjectAttributes=["ETag"])
    bucket.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    assert send("DELETE", "/a") == 204
    set_policy(bucket, ("Deny", "GetObject DeleteObject GetObjectTagging DeleteObjectTagging"))
    for version in ("null", bucket.put("a")["VersionId"]):
        target = f"/a?versionId={version}"
        assert {send(method, target + more) for method in ("GET", "HEAD", "DELETE") for more in ("", "&tagging")} == {
            403
        }
        assert send("PUT", "/b", headers={"x-amz-copy-source": bucket.name + target}) == 403
        (error,) = bucket.delete_objects(Delete={"Objects": [{"Key": "a", "VersionId": version}]})["Errors"]
        assert error["Code"] == "AccessDenied"


def test_tags_and_etags_need_their_permissions(bucket, guest_client):
    guest, copy = Bucket(guest_client, bucket.name), {"Key": "b", "CopySource": f"{bucket.name}/a"}
    etag = bucket.put("a", Tagging="k=v")["ETag"]
    for action in ("GetObjectTagging", "PutObjectTagging"):
        set_policy(bucket, ("Allow", f"GetObject PutObject {action}"))
        assert ("TagCount" in guest.get_object(Key="a")) == (action == "GetObjectTagging")
        with refused("AccessDenied"):
            guest.copy_object(**copy)
        guest.copy_object(**copy, TaggingDirective="REPLACE")
    set_policy(bucket, ("Allow", "GetObject* PutObject*"))
    guest.copy_object(**copy)
    assert guest.get_object(Key="b")["TagCount"] == 1
    set_policy(bucket, ("Allow", "PutObject"))
    guest.put("c", IfNoneMatch="*")
    with refused("AccessDenied"):
        guest.put("a", IfMatch=etag)


def test_a_denial_holds_on_a_replica_with_another_name(cluster, bucket):
    bucket.put("secret")
    bucket.put("public", b"data")
    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": f"arn:aws:s3:::{bucket.name}/secret"}
    bucket.put_bucket_policy(Policy=json.dumps({"Statement": [denial, denial | {"Effect": "Allow", "Resource": "*"}]}))
    cluster.ask("volume", "create", "replica")
    cluster.ask("replication", "create", bucket.name, "replica")
    assert cluster.run("replication", "run", bucket.name, "--once").returncode == 0
    for key, status in [("public", 200), ("secret", 403)]:
        assert cluster.gateway.send("GET", f"/replica/{key}", signed=False).status == status


@pytest.mark.long
def test_a_wrong_clock_expires_nothing(tmp_path, monkeypatch):
    def set_clock(days):
        (tmp_path / "next").write_text(f"{days:+}d\n")
        (tmp_path / "next").rename(tmp_path / "clock")

    def await_sweep():
        """Returns the date of a file that it has expired, in days from now. Signed requests would be refused."""
        with (cluster.mount / "short").open("w") as file:
            days = round((os.fstat(file.fileno()).st_mtime - time.time()) / 86400)
        until(lambda: not (cluster.mount / "short").exists())
        return days

    set_clock(0)
    monkeypatch.setenv("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1")
    monkeypatch.setenv("FAKETIME_TIMESTAMP_FILE", str(tmp_path / "clock"))
    monkeypatch.setenv("HOLDFAST_S3_DAY", "1s")
    for name in ("FAKETIME_CACHE_DURATION", "FAKETIME_DONT_FAKE_MONOTONIC", "NO_FAKE_STAT"):
        monkeypatch.setenv(name, "1")
    with Cluster(tmp_path) as cluster:
        demo = Bucket(cluster.gateway.client(), "demo")
        demo.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
        versions = [demo.put("kept")["VersionId"] for _ in range(2)]
        upload = demo.create_multipart_upload(Key="kept")["UploadId"]
        short = {"Status": "Enabled", "Filter": {"Prefix": "short"}, "Expiration": {"Days": 1}}
        long = {
            "Filter": {},
            "Expiration": {"Days": 1000},
            "NoncurrentVersionExpiration": {"NoncurrentDays": 1000},
            "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1000},
        }
        demo.put_bucket_lifecycle_configuration(LifecycleConfiguration={"Rules": [short, short | long]})
        set_clock(30)
        until(lambda: await_sweep() == 30)
        set_clock(0)
        until(lambda: await_sweep() == 0)
        assert demo.names() == ["kept"]
        assert [it["VersionId"] for it in demo.list_object_versions(Prefix="kept")["Versions"]] == versions[::-1]
        assert [it["UploadId"] for it in demo.list_multipart_uploads()["Uploads"]] == [upload]
