"""ACLs, public access blocks, ownership controls, condition keys and server-side encryption."""

import json
import os
import subprocess
from datetime import UTC, datetime, timedelta

import pytest

from support import Bucket, Cluster, refused, set_policy

AES = {"ServerSideEncryption": "AES256"}
ENCRYPTION = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    root = tmp_path_factory.mktemp("cluster")
    (root / "key").touch(mode=0o600)
    (root / "key").write_text(os.urandom(32).hex())
    with Cluster(root, "--encrypt", "--master-key-file", root / "key") as cluster:
        yield cluster


@pytest.fixture(scope="module")
def guest_gateway(cluster):
    return cluster.with_key("guest", "--buckets", "guest-*")


@pytest.fixture
def guest(guest_gateway, bucket):
    return Bucket(guest_gateway.client(), bucket.name)


@pytest.fixture
def anonymous(cluster, bucket):
    return lambda key: cluster.gateway.send("GET", f"/{bucket.name}/{key}", signed=False).status


def tagging(**tags):
    return {"TagSet": [{"Key": key, "Value": value} for key, value in tags.items()]}


def finish_upload(bucket, created):
    upload = {"Key": created["Key"], "UploadId": created["UploadId"]}
    parts = {"Parts": [{"PartNumber": 1, "ETag": bucket.upload_part(**upload, PartNumber=1, Body=b"a")["ETag"]}]}
    return [bucket.complete_multipart_upload(**upload, MultipartUpload=parts) for _ in range(2)]


def test_a_canned_acl_grants_nothing_and_reads_say_so(bucket, guest, anonymous):
    bucket.create_bucket(ACL="public-read-write")
    bucket.put("a", ACL="public-read", ExpectedBucketOwner="holdfast")
    assert anonymous("a") == anonymous("") == 403
    owner = {"ID": "holdfast", "DisplayName": "holdfast"}
    acl = {"Owner": owner, "Grants": [{"Grantee": owner | {"Type": "CanonicalUser"}, "Permission": "FULL_CONTROL"}]}
    for answer in (bucket.get_bucket_acl(), bucket.get_object_acl(Key="a")):
        assert {name: answer[name] for name in acl} == acl
    bucket.put_object_acl(Key="a", AccessControlPolicy=acl)
    bucket.put_bucket_acl(ACL="private")
    for change in ({"ACL": "public-read"}, {"GrantRead": "id=guest"}, {"AccessControlPolicy": acl | {"Grants": []}}):
        with refused("NotImplemented"):
            bucket.put_object_acl(Key="a", **change)
    with refused("NoSuchKey"):
        bucket.get_object_acl(Key="missing")
    with refused("InvalidArgument"):
        bucket.put("a", ACL="privat")
    with refused("AccessDenied"):
        guest.get_object_acl(Key="a")
    with refused("AccessDenied"):
        bucket.get("a", ExpectedBucketOwner="other")


def test_a_grant_to_another_account_reaches_nobody(bucket, guest):
    grants = bucket.get_bucket_acl()["Grants"]
    other = {"Grantee": {"Type": "CanonicalUser", "ID": "guest"}, "Permission": "READ"}
    bucket.put_bucket_acl(AccessControlPolicy={"Grants": [*grants, other]})
    assert bucket.get_bucket_acl()["Grants"] == grants
    statement = {"Principal": {"AWS": "arn:aws:iam::guest:root"}, "Action": "*", "Resource": "*"}
    bucket.put_bucket_policy(Policy=json.dumps({"Statement": statement | {"Effect": "Allow"}}))
    with refused("AccessDenied"):
        guest.names()
    with refused("MalformedPolicy"):
        bucket.put_bucket_policy(Policy=json.dumps({"Statement": statement | {"Effect": "Deny"}}))


def test_enforced_ownership_refuses_acls(bucket):
    bucket.create_bucket(ObjectOwnership="BucketOwnerEnforced")
    controls = bucket.get_bucket_ownership_controls()["OwnershipControls"]
    assert controls == {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    bucket.put("a", ACL="bucket-owner-full-control")
    with refused("AccessControlListNotSupported"):
        bucket.put("a", ACL="public-read")
    bucket.put_bucket_ownership_controls(OwnershipControls={"Rules": [{"ObjectOwnership": "ObjectWriter"}]})
    bucket.put("a", ACL="public-read")
    bucket.delete_bucket_ownership_controls()
    with refused("OwnershipControlsNotFoundError"):
        bucket.get_bucket_ownership_controls()


def test_a_public_access_block_refuses_and_suspends_public_policies(bucket, anonymous):
    def state():
        return bucket.get_bucket_policy_status()["PolicyStatus"]["IsPublic"], anonymous("a")

    bucket.put("a")
    set_policy(bucket, ("Allow", "GetObject"), ("Deny", "DeleteObject"))
    assert state() == (True, 200)
    block = dict.fromkeys(["BlockPublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"], True)
    bucket.put_public_access_block(PublicAccessBlockConfiguration=block)
    assert bucket.get_public_access_block()["PublicAccessBlockConfiguration"] == block | {"IgnorePublicAcls": False}
    assert state() == (True, 403)
    with refused("AccessDenied"):
        bucket.delete_object(Key="a")
    with refused("AccessDenied"):
        bucket.put("a", ACL="public-read")
    with refused("AccessDenied"):
        set_policy(bucket, ("Allow", "GetObject", {"IpAddress": {"aws:SourceIp": "0.0.0.0/0"}}))
    set_policy(bucket, ("Allow", "GetObject", {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}))
    assert state() == (False, 200)
    bucket.delete_public_access_block()
    with refused("NoSuchPublicAccessBlockConfiguration"):
        bucket.get_public_access_block()


@pytest.mark.parametrize("denies", [False, True])
def test_conditions_see_the_tags_of_the_version_that_is_read(bucket, guest, anonymous, denies):
    bucket.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    closed, opened = (bucket.put("a", Tagging=f"open={value}")["VersionId"] for value in ("no", "yes"))
    etag, tag = bucket.put("b")["ETag"], {"s3:ExistingObjectTag/open": "yes"}
    if denies:
        set_policy(bucket, ("Allow", "*"), ("Deny", "GetObject*", {"StringNotEquals": tag}))
    else:
        set_policy(bucket, ("Allow", "PutObject*"), ("Allow", "GetObject*", {"StringEquals": tag}))
    assert {anonymous(key) for key in ("a", "a?acl", "a?tagging", f"a?versionId={opened}")} == {200}
    assert {anonymous(key) for key in ("b", "b?acl", "b?tagging", f"a?versionId={closed}", "missing")} == {403}
    guest.copy_object(Key="c", CopySource=f"{bucket.name}/a")
    with refused("AccessDenied"):
        guest.copy_object(Key="c", CopySource=f"{bucket.name}/a?versionId={closed}")
    with refused("AccessDenied"):
        guest.put("b", IfMatch=etag)


def test_conditions_see_new_tags_from_every_source(bucket, guest):
    bucket.put("other", Tagging="team=b")
    set_policy(
        bucket, ("Allow", "GetObject*"), ("Allow", "PutObject*", {"StringEquals": {"s3:RequestObjectTag/team": "a"}})
    )
    guest.put("a", Tagging="team=a")
    guest.put_object_tagging(Key="a", Tagging=tagging(team="a", more="x"))
    guest.copy_object(Key="b", CopySource=f"{bucket.name}/a")
    finish_upload(guest, guest.create_multipart_upload(Key="c", Tagging="team=a"))
    for attempt in (
        lambda: guest.put("a"),
        lambda: guest.put_object_tagging(Key="a", Tagging=tagging(team="b")),
        lambda: guest.copy_object(Key="b", CopySource=f"{bucket.name}/other", Tagging="team=a"),
        lambda: finish_upload(guest, bucket.create_multipart_upload(Key="c", Tagging="team=b")),
    ):
        with refused("AccessDenied"):
            attempt()


def test_conditions_see_the_caller_the_time_and_the_version(bucket, guest):
    bucket.put("a")
    for operator, key, met, unmet in [
        ("StringEquals", "aws:username", "guest", "other"),
        ("StringEquals", "aws:PrincipalType", "User", "Anonymous"),
        ("DateLessThan", "aws:CurrentTime", "2200-01-01T00:00:00Z", "2020-01-01T00:00:00Z"),
        ("NumericGreaterThan", "aws:EpochTime", 1 << 30, 1 << 40),
        ("StringEquals", "s3:signatureversion", "AWS4-HMAC-SHA256", "AWS"),
        ("StringEquals", "s3:authType", "REST-HEADER", "POST"),
        ("NumericLessThan", "s3:signatureAge", 900_000, 0),
        ("StringEquals", "s3:VersionId", "null", "other"),
    ]:
        set_policy(bucket, ("Allow", "GetObjectVersion", {operator: {key: met}}))
        guest.get("a", VersionId="null")
        set_policy(bucket, ("Allow", "GetObjectVersion", {operator: {key: unmet}}))
        with refused("AccessDenied"):
            guest.get("a", VersionId="null")


def test_conditions_limit_a_lock_in_headers_and_in_bodies(bucket):
    bucket.create_bucket(ObjectLockEnabledForBucket=True)
    set_policy(
        bucket,
        ("Deny", "PutObjectRetention", {"NumericGreaterThan": {"s3:object-lock-remaining-retention-days": 10}}),
        ("Deny", "PutObjectLegalHold", {"StringNotEquals": {"s3:object-lock-legal-hold": "ON"}}),
    )
    for retain in (
        lambda date: bucket.put("a", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=date),
        lambda date: bucket.put_object_retention(Key="a", Retention={"Mode": "GOVERNANCE", "RetainUntilDate": date}),
    ):
        retain(datetime.now(UTC) + timedelta(days=10))
        with refused("AccessDenied"):
            retain(datetime.now(UTC) + timedelta(days=11))
    bucket.put_object_legal_hold(Key="a", LegalHold={"Status": "ON"})
    with refused("AccessDenied"):
        bucket.put_object_legal_hold(Key="a", LegalHold={"Status": "OFF"})


def test_an_encrypted_bucket_honours_sse_s3(bucket):
    bucket.put_bucket_encryption(ServerSideEncryptionConfiguration=ENCRYPTION)
    assert bucket.get_bucket_encryption()["ServerSideEncryptionConfiguration"] == ENCRYPTION
    bucket.delete_bucket_encryption()
    with refused("ServerSideEncryptionConfigurationNotFoundError"):
        bucket.get_bucket_encryption()
    for other in ({"ServerSideEncryption": "aws:kms"}, {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}):
        with refused("NotImplemented"):
            bucket.put("a", **other)
    answers = [bucket.put("a"), bucket.head_object(Key="a"), bucket.get_object(Key="a")]
    set_policy(bucket, ("Deny", "PutObject", {"Null": {"s3:x-amz-server-side-encryption": True}}))
    with refused("AccessDenied"):
        bucket.put("a")
    answers += [bucket.put("a", **AES), bucket.copy_object(Key="b", CopySource=f"{bucket.name}/a", **AES)]
    answers += finish_upload(bucket, bucket.create_multipart_upload(Key="c", **AES))
    assert {answer["ServerSideEncryption"] for answer in answers} == {"AES256"}


def test_a_gateway_encrypts_its_buckets_only_if_asked(cluster):
    def is_on_disk(marker):
        return subprocess.run(["grep", "-rqsF", marker, cluster.root / "data"], check=False).returncode == 0

    cluster.ask("credential", "create", "gateway", "--service", "*", "--out", cluster.root / "s3.pem")
    plain = Bucket(cluster.serve().client(), "plain")
    sealed = Bucket(cluster.serve("--encrypt", "--credential", cluster.root / "s3.pem").client(), "sealed")
    for bucket in (plain, sealed):
        bucket.create_bucket()
        marker = os.urandom(16).hex()
        answer = bucket.put("a", marker.encode() * 4096)
        assert ("ServerSideEncryption" in answer, is_on_disk(marker)) == (bucket is sealed, bucket is plain)
    with refused("NotImplemented"):
        plain.create_multipart_upload(Key="a", **AES)
    with refused("NotImplemented"):
        plain.put_bucket_encryption(ServerSideEncryptionConfiguration=ENCRYPTION)


def test_unsupported_settings_read_as_disabled(bucket):
    assert bucket.get_bucket_request_payment()["Payer"] == "BucketOwner"
    assert "LoggingEnabled" not in bucket.get_bucket_logging()
    assert "Status" not in bucket.get_bucket_accelerate_configuration()
