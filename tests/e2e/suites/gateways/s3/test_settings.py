"""Versioning, lifecycle rules, policies and notifications."""

import http.server
import json
import random
import ssl
import threading

import pytest

from support import Bucket, refused, short_or_long, until


def set_versioning(bucket, status):
    bucket.put_bucket_versioning(VersioningConfiguration={"Status": status})


def versions(bucket, field="Versions", **arguments):
    return [
        (it["Key"], it["VersionId"], it["IsLatest"]) for it in bucket.listed("list_object_versions", field, **arguments)
    ]


@pytest.mark.parametrize("seed", range(short_or_long(1, 2)))
def test_versions_follow_a_model(bucket, seed):
    draw = random.Random(seed)
    # The versions of each key, newest first. A delete marker has no body.
    model = {key: [] for key in ("a", "a.b", "a//", "a/x", "a/x/y", "a/y/" + "z" * 250, "a0")}
    bucket.put("a0", b"first")
    model["a0"].append(("null", b"first"))
    for step in range(120):
        if step % 20 == 0:
            set_versioning(bucket, "Suspended" if step % 40 else "Enabled")
        key, choice = draw.choice(list(model)), draw.random()
        if choice < 0.35 and model[key]:
            bucket.delete_object(Key=key, VersionId=model[key].pop(draw.randrange(min(3, len(model[key]))))[0])
        else:
            body = str(step).encode() if choice > 0.55 else None
            new = (bucket.put(key, body) if body else bucket.delete_object(Key=key)).get("VersionId", "null")
            model[key] = [(new, body)] + [old for old in model[key] if old[0] != new]
        assert bucket.names() == [key for key, history in model.items() if history and history[0][1]]
    flat = [(key, version, age == 0, body) for key in model for age, (version, body) in enumerate(model[key])]
    for size in (1, 3, 1000):
        assert versions(bucket, MaxKeys=size) == [it[:3] for it in flat if it[3]]
        assert versions(bucket, "DeleteMarkers", MaxKeys=size) == [it[:3] for it in flat if not it[3]]
        assert bucket.listed("list_object_versions", "CommonPrefixes", Delimiter="/", MaxKeys=size) == [
            {"Prefix": "a/"}
        ]
    for key, version, _, body in flat:
        assert body is None or bucket.get(key, VersionId=version) == body
        with refused("BucketNotEmpty"):
            bucket.delete_bucket()
        bucket.delete_object(Key=key, VersionId=version)
    bucket.delete_bucket()


def test_a_file_of_a_mount_becomes_an_older_version(cluster, demo):
    set_versioning(demo, "Enabled")
    demo.delete_object(Key="report", IfMatch="*")
    assert versions(demo, "DeleteMarkers") == []
    (cluster.mount / "report").write_text("by mount")
    first = demo.head_object(Key="report")["VersionId"]
    second = demo.put("report", b"by S3")["VersionId"]
    assert ((cluster.mount / "report").read_text(), demo.get("report", VersionId=first)) == ("by S3", b"by mount")
    demo.delete_object(Key="report", VersionId=second)
    assert (cluster.mount / "report").read_text() == "by mount"


def test_lifecycle_expires_objects_versions_and_uploads(cluster, bucket):
    set_versioning(bucket, "Enabled")
    kept = [bucket.put("keep/a")["VersionId"] for _ in range(4)][:1:-1]
    counted = [bucket.put("count")["VersionId"] for _ in range(4)][:0:-1]
    bucket.put("logs/a")
    bucket.put("tagged", Tagging="temporary=yes")
    bucket.put("untagged", Tagging="temporary=no")
    for key in ("logs/big", "keep/big"):
        bucket.create_multipart_upload(Key=key)
    rules = [
        {
            "Filter": {"Prefix": "logs/"},
            "Expiration": {"Days": 1},
            "NoncurrentVersionExpiration": {"NoncurrentDays": 1},
            "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1},
        },
        {
            "Filter": {"Prefix": "keep/"},
            "Expiration": {"Days": 9999},
            "NoncurrentVersionExpiration": {"NoncurrentDays": 1, "NewerNoncurrentVersions": 1},
        },
        {"Filter": {"Prefix": "count"}, "NoncurrentVersionExpiration": {"NewerNoncurrentVersions": 2}},
        {"Filter": {"Tag": {"Key": "temporary", "Value": "yes"}}, "Expiration": {"Days": 1}},
        {"Filter": {}, "Expiration": {"Days": 1}, "Status": "Disabled"},
    ]
    bucket.put_bucket_lifecycle_configuration(
        LifecycleConfiguration={"Rules": [{"Status": "Enabled"} | rule for rule in rules]}
    )
    hasty = cluster.serve(HOLDFAST_S3_DAY="1s")
    until(lambda: not {"Versions", "DeleteMarkers"} & bucket.list_object_versions(Prefix="logs/").keys())
    hasty.process.terminate()
    assert bucket.names() == ["count", "keep/a", "untagged"]
    assert [it[1] for it in versions(bucket, Prefix="count")] == counted
    assert [it[1] for it in versions(bucket, Prefix="keep/")] == kept
    assert [it["Key"] for it in bucket.list_multipart_uploads()["Uploads"]] == ["keep/big"]


def test_a_policy_applies_at_once_on_every_gateway(cluster, bucket):
    def statement(effect, principal, action, keys):
        return {
            "Effect": effect,
            "Principal": {"AWS": principal},
            "Action": action,
            "Resource": f"arn:aws:s3:::{bucket.name}/{keys}",
        }

    def anonymous():
        return [other.send("GET", f"/{bucket.name}/{key}", signed=False).status for key in ("public/a", "private", "")]

    other, guest = cluster.serve(), Bucket(cluster.with_key("guest", "--buckets", "guest-*").client(), bucket.name)
    bucket.put("public/a")
    bucket.put("private")
    assert anonymous() == [403, 403, 403]
    statements = [
        statement("Allow", "*", "s3:GetObject", "public/*"),
        statement("Allow", "guest", "s3:*", "inbox/*"),
        statement("Deny", "*", "s3:Delete*", "private"),
    ]
    bucket.put_bucket_policy(Policy=json.dumps({"Statement": statements}))
    assert anonymous() == [200, 403, 403]
    guest.copy_object(Key="inbox/a", CopySource=f"{bucket.name}/public/a")
    with refused("AccessDenied"):
        guest.copy_object(Key="inbox/b", CopySource=f"{bucket.name}/private")
    with refused("AccessDenied"):
        bucket.delete_object(Key="private")
    outcome = guest.delete_objects(Delete={"Objects": [{"Key": "inbox/a"}, {"Key": "public/a"}]})
    assert (outcome["Deleted"], outcome["Errors"][0]["Code"]) == ([{"Key": "inbox/a"}], "AccessDenied")
    with refused("MalformedPolicy"):
        bucket.put_bucket_policy(
            Policy=json.dumps({"Statement": statements[0] | {"Condition": {"StringEquals": {"aws:SourceVpc": "x"}}}})
        )
    for mistake in ({"Action": "s3:GetObjekt"}, {"Resource": "arn:aws:s3:::other/*"}):
        with refused("MalformedPolicy"):
            bucket.put_bucket_policy(Policy=json.dumps({"Statement": statements[2] | mistake}))
    bucket.delete_bucket_policy()
    assert anonymous() == [403, 403, 403]


def test_events_outlive_a_failing_webhook_and_their_gateway(cluster, bucket, certificate):
    received = {500: [], 200: []}
    status = 500

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            (record,) = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["Records"]
            self.send_response(status)
            self.end_headers()
            received[status].append((record["eventName"], record["s3"]["object"]["key"]))

    server, tls = http.server.HTTPServer(("127.0.0.1", 0), Handler), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*certificate)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    options = ["--webhook", f"index=https://127.0.0.1:{server.server_port}/hook"]
    first = cluster.serve(*options, SSL_CERT_FILE=certificate[0])
    rule = {
        "QueueArn": "arn:holdfast:webhook:::index",
        "Events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"],
        "Filter": {"Key": {"FilterRules": [{"Name": "suffix", "Value": ".jpg"}]}},
    }
    configuration = {"NotificationConfiguration": {"QueueConfigurations": [rule]}}
    with refused("InvalidArgument"):
        bucket.put_bucket_notification_configuration(**configuration)
    bucket = Bucket(first.client(), bucket.name)
    bucket.put_bucket_notification_configuration(**configuration)
    bucket.put("/a b.jpg")
    bucket.put("ignored.txt")
    bucket.delete_object(Key="/a b.jpg")
    until(lambda: received[500])
    first.process.kill()
    first.process.wait()
    status = 200
    cluster.serve(*options, SSL_CERT_FILE=certificate[0])
    until(lambda: len(set(received[200])) == 2)
    assert list(dict.fromkeys(received[200])) == [
        ("ObjectCreated:Put", "/a+b.jpg"),
        ("ObjectRemoved:Delete", "/a+b.jpg"),
    ]
