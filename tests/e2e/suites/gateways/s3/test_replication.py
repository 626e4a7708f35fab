"""Objects keep their metadata and versions in a replica and through a rollback."""

import json

from support import MIB, Bucket, Cluster, refused


def state(bucket):
    def described(version):
        which = {"Key": version["Key"], "VersionId": version["VersionId"]}
        found = bucket.get_object(**which, ChecksumMode="ENABLED")
        tags = bucket.get_object_tagging(**which)["TagSet"]
        return version, found | {"Body": found["Body"].read(), "ResponseMetadata": None}, tags

    versions = [described(version) for version in bucket.listed("list_object_versions", "Versions")]
    return versions, bucket.listed("list_object_versions", "DeleteMarkers"), bucket.get_bucket_versioning()["Status"]


def replicate(cluster, bucket):
    replica = Bucket(bucket.client, f"{bucket.name}-replica")
    cluster.ask("volume", "create", replica.name)
    cluster.ask("replication", "create", bucket.name, replica.name)
    cluster.ask("replication", "run", bucket.name, "--once")
    return replica


def test_versions_and_metadata_are_kept(cluster, bucket):
    bucket.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    for body in [b"one", b"", b"three"]:
        bucket.put("a/b", body, Metadata={"size": str(len(body))}, ContentType="text/x-test", Tagging="k=v")
    upload = {"Key": "large", "UploadId": bucket.create_multipart_upload(Key="large")["UploadId"]}
    parts = [
        {"PartNumber": number, "ETag": bucket.upload_part(**upload, PartNumber=number, Body=bytes(5 * MIB))["ETag"]}
        for number in [1, 2]
    ]
    bucket.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    first, replica = state(bucket), replicate(cluster, bucket)
    assert len(first[0]) == 4 and state(replica) == first

    cluster.ask("snapshot", "create", bucket.name, "first")
    bucket.put_object_tagging(Key="a/b", Tagging={"TagSet": [{"Key": "other", "Value": "tag"}]})
    bucket.delete_object(Key="large")
    bucket.put("c", b"new")
    assert cluster.ask("replication", "run", bucket.name, "--once")["sent_bytes"] == 3
    second = state(bucket)
    assert state(replica) == second != first
    with refused("AccessDenied"):
        replica.put("c", b"refused")

    cluster.ask("snapshot", "rollback", bucket.name, "first", "--yes")
    assert state(bucket) == first
    cluster.ask("replication", "promote", replica.name, "--yes", "--force")
    assert state(replica) == second
    replica.put("c", b"accepted")
    assert len(state(replica)[0]) == len(second[0]) + 1


def test_a_rollback_keeps_settings_and_uploads(cluster: Cluster, bucket: Bucket) -> None:
    def roll_back(*arguments: str) -> str:
        return "".join(cluster.ask("snapshot", "rollback", bucket.name, *arguments, "--yes")["notes"])

    cluster.ask("snapshot", "create", bucket.name, "empty")
    rule = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket.name}/*"}
    bucket.put_bucket_policy(Policy=json.dumps({"Statement": [rule]}))
    cluster.ask("snapshot", "create", bucket.name, "public")
    bucket.delete_bucket_policy()
    bucket.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    upload = {"Key": "large", "UploadId": bucket.create_multipart_upload(Key="large")["UploadId"]}
    part = {"PartNumber": 1, "ETag": bucket.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]}
    for name, kept in [("empty", "versioning"), ("public", "policy, versioning")]:
        for body in [b"one", b"two"]:
            bucket.put("later", body)
        assert f"keeps its present {kept};" in roll_back(name)
        assert state(bucket) == ([], [], "Enabled")
        with refused("NoSuchBucketPolicy"):
            bucket.get_bucket_policy()
    assert "gets the snapshot's policy" in roll_back("public", "--bucket-settings")
    assert json.loads(bucket.get_bucket_policy()["Policy"]) == {"Statement": [rule]}
    bucket.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    assert bucket.get_object(Key="large")["Body"].read() == b"part"


def test_versions_that_return_to_an_unversioned_bucket_can_be_read(cluster: Cluster, bucket: Bucket) -> None:
    bucket.put_bucket_tagging(Tagging={"TagSet": [{"Key": "k", "Value": "v"}]})
    cluster.ask("snapshot", "create", bucket.name, "unversioned")
    bucket.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    for body in [b"one", b"two"]:
        bucket.put("key", body)
    before = state(bucket)
    saved = cluster.ask("snapshot", "rollback", bucket.name, "unversioned", "--bucket-settings", "--yes")["saved"]
    assert "Status" not in bucket.get_bucket_versioning()
    notes = cluster.ask("snapshot", "rollback", bucket.name, saved, "--yes")["notes"]
    assert state(bucket) == before
    assert notes == ["the bucket's versioning returns with its versions"]


def test_an_object_that_a_mount_has_changed_does_not_regain_its_etag(cluster, demo):
    etag = demo.put("changed", b"old", Metadata={"k": "v"})["ETag"]
    (cluster.mount / "changed").write_bytes(b"new")
    found = replicate(cluster, demo).get_object(Key="changed")
    assert (found["Body"].read(), found["Metadata"]) == (b"new", {"k": "v"}) and found["ETag"] != etag
