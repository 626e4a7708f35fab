"""Behavior that applications written for MinIO rely on."""

import json
from urllib.parse import urlsplit
from xml.etree import ElementTree

import pytest
import requests
from minio import Minio
from minio.deleteobjects import DeleteObject

from support import refused, set_policy


@pytest.fixture
def minio(cluster):
    return Minio(urlsplit(cluster.gateway.url).netloc, *cluster.gateway.secrets.values(), secure=False)


def test_character_references_of_any_length(bucket, minio):
    keys = ["é", "日本", "😀", "𠮷", "&#128512;"]
    for key in [*keys, "kept"]:
        bucket.put(key)
    assert list(minio.remove_objects(bucket.name, map(DeleteObject, keys))) == []
    assert bucket.names() == ["kept"]
    condition = {"StringEquals": {"aws:Referer": "&#128512;"}}
    set_policy(bucket, ("Deny", "GetObject", condition))
    assert json.loads(bucket.get_bucket_policy()["Policy"])["Statement"][0]["Condition"] == condition


@pytest.mark.parametrize("versions", [False, True])
def test_listings_show_the_metadata_that_the_caller_may_read(bucket, minio, versions):
    def listed():
        found = minio.list_objects(bucket.name, include_version=versions, extra_query_params={"metadata": "true"})
        return [(it.metadata.get("X-Amz-Meta-N"), it.tags) for it in found if it.size]

    bucket.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    bucket.put("a/b")
    bucket.delete_object(Key="b")
    # Once escaped, these exceed a page.
    expected = [(f"{n}</Contents>" + "&" * 7500, {"n": str(n), "x": "y"}) for n in range(9)]
    for n, (value, _) in enumerate(expected):
        bucket.put(f"k{n}", b"x", Metadata={"n": value, "not*xml": "x"}, Tagging=f"n={n}&x=y")
    assert listed() == expected
    action = "GetObjectVersion" if versions else "GetObject"
    set_policy(bucket, ("Deny", action))
    assert listed() == [(None, tags) for _, tags in expected]
    set_policy(bucket, ("Deny", f"{action}Tagging"))
    assert listed() == [(value, None) for value, _ in expected]


def test_versions_and_delete_markers_are_listed_in_one_sequence(cluster, bucket):
    bucket.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    bucket.put("b|grouped")
    expected = []
    for key in ("a</DeleteMarker>", "c<Version></Version>"):
        history = [bucket.put(key), bucket.delete_object(Key=key), bucket.put(key), bucket.delete_object(Key=key)]
        expected += [it["VersionId"] for it in reversed(history)]
    signer = cluster.gateway.client(signature_version="s3v4")
    link = signer.generate_presigned_url("list_object_versions", {"Bucket": bucket.name, "Delimiter": "|"})
    listing = ElementTree.fromstring(requests.get(link).content)
    assert [it.text for it in listing.findall("*/{*}VersionId")] == expected


def test_a_form_keeps_the_type_of_a_passive_file(demo):
    def stored(kind, **fields):
        form = demo.client.generate_presigned_post("demo", "k", fields, [dict(fields)] if fields else [])
        assert requests.post(form["url"], form["fields"], files={"file": ("name", b"x", kind)}).ok
        return demo.head_object(Key="k")["ContentType"]

    assert stored("image/png") == "image/png"
    assert stored("image/png", **{"Content-Type": "a/b"}) == "a/b"
    assert {stored(it) for it in ("text/html", "image/svg+xml", "image/png,text/html")} == {"application/octet-stream"}


def test_reduced_redundancy_several_ranges_and_no_replication(demo, minio):
    demo.put("k", b"hello", StorageClass="REDUCED_REDUNDANCY")
    assert "StorageClass" not in demo.head_object(Key="k")
    assert demo.get("k", Range="bytes=0-1,3-4") == b"hello"
    assert minio.get_bucket_replication("demo") is None


@pytest.mark.parametrize("action", [{}, {"NewerNoncurrentVersions": 0}])
def test_old_versions_need_an_age_or_a_count_to_expire(demo, action):
    rule = {"Status": "Enabled", "Filter": {}, "NoncurrentVersionExpiration": action}
    with refused("InvalidArgument"):
        demo.put_bucket_lifecycle_configuration(LifecycleConfiguration={"Rules": [rule]})


def test_an_empty_version_in_a_batch_delete_names_none(bucket):
    bucket.put("k", b"old")
    bucket.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    assert bucket.delete_objects(Delete={"Objects": [{"Key": "k", "VersionId": ""}]})["Deleted"][0]["DeleteMarker"]
    assert bucket.names() == [] and bucket.get("k", VersionId="null") == b"old"


def test_a_presigned_upload_may_add_a_canned_acl_within_the_policy(cluster, bucket, minio):
    def status(name, value, **signed):
        url = minio.get_presigned_url("PUT", bucket.name, "k", extra_query_params=signed)
        return cluster.gateway.send("PUT", url, b"x", {name: value}, signed=False).status

    assert status("x-amz-acl", "public-read") == 200
    assert cluster.gateway.send("GET", f"/{bucket.name}/k", signed=False).status == 403
    assert status("x-amz-acl", "public-read", **{"x-amz-acl": "private"}) == 400
    assert status("x-amz-tagging", "a=b") == 403
    set_policy(bucket, ("Deny", "PutObject", {"StringEquals": {"s3:x-amz-acl": "public-read"}}))
    assert [status("x-amz-acl", it) for it in ("public-read", "private")] == [403, 200]


def test_a_website_redirect_is_stored_but_neither_followed_nor_copied(bucket):
    bucket.put("a", b"x", WebsiteRedirectLocation="/b", Metadata={"n": "1"})
    assert (bucket.get("a"), bucket.head_object(Key="a")["WebsiteRedirectLocation"]) == (b"x", "/b")
    bucket.copy_object(Key="b", CopySource=f"{bucket.name}/a")
    assert "WebsiteRedirectLocation" not in bucket.head_object(Key="b")
    bucket.copy_object(Key="a", CopySource=f"{bucket.name}/a", WebsiteRedirectLocation="/c")
    head = bucket.head_object(Key="a")
    assert (head["WebsiteRedirectLocation"], head["Metadata"]) == ("/c", {"n": "1"})
