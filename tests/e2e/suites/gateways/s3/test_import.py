"""Imports from MinIO, from other servers, and from a gateway."""

import contextlib
import http.client
import http.server
import io
import json
import os
import re
import subprocess
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import pytest

import sources
from peer import Filler, assert_equal, minio
from support import BINARY, MIB, Bucket, Gateway, refused, until

# The short form just exceeds a page of the listing.
VERSIONS = int(os.environ.get("IMPORTED_VERSIONS", "1050"))
SOURCES = os.environ.get("IMPORT_SOURCES", "minio").split()
ENABLED = {"VersioningConfiguration": {"Status": "Enabled"}}


@pytest.fixture(scope="module")
def minio_root(tmp_path_factory):
    return tmp_path_factory.mktemp("minio")


@pytest.fixture(scope="module")
def server(minio_root):
    with minio(minio_root) as server:
        yield server


class Move:
    """A new bucket, and its copy."""

    def __init__(self, cluster, server, **creation):
        self.cluster, self.server, name = cluster, server, uuid.uuid4().hex
        self.source, self.target = Bucket(server.client(), name), Bucket(cluster.gateway.client(), f"new-{name}")
        self.source.create_bucket(**creation)

    def environment(self):
        key = {f"HOLDFAST_SOURCE_{it.upper()}": self.server.key[it] for it in ("access_key_id", "secret_access_key")}
        return self.cluster.environment | key

    def start(self, *options):
        command = [BINARY, "s3", "import", f"{self.server.url}/{self.source.name}", self.target.name, "--json"]
        return subprocess.Popen([*command, *options], env=self.environment(), stdout=subprocess.PIPE)

    def run(self, *options, problems=(), **counts):
        with self.start(*options) as process:
            [result] = json.load(process.stdout)["buckets"]
        assert len(result["problems"]) == len(problems), result
        assert all(text in str(result["problems"]) for text in problems), result
        assert process.returncode == bool(problems)
        assert {name: result[name] for name in counts} == counts
        return result

    def compare(self):
        return assert_equal(self.source, self.target)


@contextlib.contextmanager
def relayed(move, alter):
    """Passes the source's responses through `alter(path, status, body)`."""
    server = move.server

    class Relay(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            with contextlib.closing(http.client.HTTPConnection(server.url.removeprefix("http://"))) as connection:
                connection.request(self.command, self.path, headers=dict(self.headers))
                response = connection.getresponse()
                status, body = alter(self.path, response.status, response.read())
            self.send_response_only(status)
            # The announced length stays, so that a shorter object is a broken transfer.
            is_listing = "encoding-type" in self.path
            for name, value in response.getheaders():
                if name != "Transfer-Encoding" and not (is_listing and name == "Content-Length"):
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

        def do_HEAD(self):
            self.do_GET()

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Relay) as relay:
        threading.Thread(target=relay.serve_forever).start()
        move.server = Gateway(f"http://127.0.0.1:{relay.server_port}", server.key)
        try:
            yield
        finally:
            move.server = server
            relay.shutdown()


def policy(bucket, **extra):
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    return json.dumps(
        {"Version": "2012-10-17", "Statement": [statement | {"Resource": f"arn:aws:s3:::{bucket.name}/*"} | extra]}
    )


def test_a_bucket_arrives_whole_and_then_only_its_changes(cluster, server):
    move = Move(cluster, server)
    source, target = move.source, move.target
    for key in ("doc", "dir/", "dir/a +%&<é>?#", "empty/"):
        source.put(key)
    source.put_bucket_versioning(**ENABLED)
    first = source.put("doc", b"1", Metadata={"a": "b c"}, ContentType="text/x", CacheControl="no-cache", Tagging="a=b")
    source.delete_object(Key="doc")
    source.put("doc", b"2", ChecksumAlgorithm="SHA256", ContentEncoding="gzip")
    source.put("gone", b"3")
    marker = source.delete_object(Key="gone")
    source.client.upload_fileobj(io.BytesIO(os.urandom(9 * MIB)), source.name, "parts")
    source.put_bucket_policy(Policy=policy(source))
    source.put_bucket_tagging(Tagging={"TagSet": [{"Key": "team", "Value": "a"}]})
    rule = {"ID": "logs", "Status": "Enabled", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 30}}
    source.put_bucket_lifecycle_configuration(LifecycleConfiguration={"Rules": [rule]})

    move.run("--dry-run", copied=10, copied_bytes=9 * MIB + 3)
    with refused("NoSuchBucket"):
        target.names()
    move.run(copied=10, copied_bytes=9 * MIB + 3, unverified=0)
    assert move.compare() == 10
    assert target.head_object(Key="parts", PartNumber=2)["ContentLength"] == MIB
    assert target.get_bucket_lifecycle_configuration()["Rules"] == [rule]
    assert target.get_bucket_tagging()["TagSet"] == [{"Key": "team", "Value": "a"}]
    assert cluster.gateway.send("GET", f"/{target.name}/doc", signed=False).body == b"2"
    move.run(copied=0, updated=0, unchanged=10, extra=0)

    source.delete_object_tagging(Key="doc", VersionId=first["VersionId"])
    source.delete_object(Key="gone", VersionId=marker["VersionId"])
    source.delete_object(Key="empty/", VersionId="null")
    source.delete_bucket_policy()
    source.put_bucket_versioning(VersioningConfiguration={"Status": "Suspended"})
    source.put("doc", b"null again")
    removals = move.run("--dry-run", "--delete", copied=1, updated=1, deleted=2)["removals"]
    assert {it["key"]: it["is_replaced"] for it in removals} == {"doc": True, "empty/": False, "gone": False}
    assert len(move.run("--quick", problems=["'gone'"], copied=1, updated=0, extra=2)["settings"]) == 2
    with refused("NoSuchBucketPolicy"):
        target.get_bucket_policy()
    move.run("--verify", problems=["a newer version", "has tags"])
    move.run("--delete", copied=0, updated=1, deleted=2)
    move.compare()
    assert target.get_bucket_versioning()["Status"] == "Suspended"


def test_retention_arrives_and_no_import_removes_it(cluster, server):
    move = Move(cluster, server, ObjectLockEnabledForBucket=True)
    source, target, date = move.source, move.target, datetime(2300, 1, 1, tzinfo=UTC)
    locks = {mode: {"ObjectLockMode": mode, "ObjectLockRetainUntilDate": date} for mode in ("GOVERNANCE", "COMPLIANCE")}
    locks |= {"held": {"ObjectLockLegalHoldStatus": "ON"}, "later": {}}
    ids = {key: source.put(key, b"x", **lock)["VersionId"] for key, lock in locks.items()}
    default = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 2}}}
    source.put_object_lock_configuration(ObjectLockConfiguration=default)
    move.run(copied=4)
    move.compare()
    source.put_object_legal_hold(Key="later", LegalHold={"Status": "ON"})
    source.put("COMPLIANCE", b"newer")
    move.run(copied=1, updated=1)
    move.compare()
    assert target.get_object_lock_configuration()["ObjectLockConfiguration"] == default
    source.put_object_legal_hold(Key="later", LegalHold={"Status": "OFF"})
    move.run(problems=["legal hold"], updated=0)
    move.run("--delete", updated=1)
    source.put_object_legal_hold(Key="later", LegalHold={"Status": "ON"})
    move.run(updated=1)
    source.delete_object(Key="GOVERNANCE", VersionId=ids["GOVERNANCE"], BypassGovernanceRetention=True)
    source.put("GOVERNANCE", b"successor")
    move.run("--delete", problems=["GOVERNANCE"], copied=1, deleted=0)
    assert target.get("GOVERNANCE") == b"successor"
    for key, version in ids.items():
        with refused("AccessDenied"):
            target.delete_object(Key=key, VersionId=version)


def test_omissions_are_reported_and_newer_objects_stay(cluster, server):
    move = Move(cluster, server)
    source, target = move.source, move.target
    source.put("secret", b"s", ServerSideEncryption="AES256")
    source.put("cheap", b"c", StorageClass="REDUCED_REDUNDANCY")
    source.put_bucket_policy(Policy=policy(source, Condition={"StringEquals": {"jwt:sub": "me"}}))
    problems = ["'policy' is not imported", "REDUCED_REDUNDANCY", "--decrypt"]
    move.run("--dry-run", problems=problems, copied=1)
    move.run(problems=problems, copied=1)
    source.delete_bucket_policy()
    source.put("cheap", b"old")
    target.put("cheap", b"new")
    target.put("own")
    move.run("--decrypt", problems=["newer object"], copied=1, extra=1)
    assert target.get("cheap") == b"new"
    move.run("--decrypt", "--delete", copied=1, deleted=1)
    move.compare()
    move.server = Gateway(server.url, server.key | {"secret_access_key": "wrong"})
    move.run("--delete", problems=["SignatureDoesNotMatch"], deleted=0)


@pytest.mark.long
def test_a_dry_run_knows_the_quota(cluster, server):
    move = Move(cluster, server)
    move.source.put("large", bytes(5 * MIB))
    cluster.ask("volume", "create", move.target.name, "--quota", "4M")
    move.run("--dry-run", problems=["quota leaves"])


@pytest.mark.long
def test_keys_that_minio_hides_are_found_on_its_drive(cluster, server, minio_root):
    move, drive = Move(cluster, server), ("--minio-drive", minio_root / "data")
    source, target, keys = move.source, move.target, ["a", "a/b +é", "a/d/e", "a/f/", "b/c"]
    for key in keys:
        source.put(key, b"" if key.endswith("/") else b"1")
    with move.start() as process:
        users, hidden = json.load(process.stdout)["notes"]
    assert "access keys" in users
    assert "--minio-drive" in hidden
    assert target.names() == ["a", "b/c"]
    move.run(*drive, copied=3)
    move.run("--delete", deleted=0)
    move.run(*drive, "--delete", unchanged=5, deleted=0)
    assert target.names() == keys

    source.put_bucket_versioning(**ENABLED)
    ids = {key: source.put(key, b"2")["VersionId"] for key in keys[1:3]}
    source.put("a/gone")
    source.delete_object(Key="a/gone")
    move.run(*drive, "--delete", problems=["only its current version", "a/gone"], copied=2, deleted=0)
    for key, version in ids.items():
        assert [target.get(key, VersionId=it) for it in ("null", version)] == [b"1", b"2"]


@pytest.mark.long
def test_an_unfinished_upload_is_reported_only_for_its_bucket(cluster, server):
    move, other = Move(cluster, server), Move(cluster, server)
    upload = move.source.create_multipart_upload(Key=" a/b&c")
    try:
        move.run("--dry-run", problems=["unfinished"])
        other.run("--dry-run")
    finally:
        move.source.abort_multipart_upload(Key=" a/b&c", UploadId=upload["UploadId"])


@pytest.mark.long
def test_delete_names_the_volumes_that_the_source_lacks(cluster, server, demo):
    move = Move(cluster, server)
    command = [BINARY, "s3", "import", server.url, "--delete", "--dry-run"]
    result = subprocess.run(command, env=move.environment(), capture_output=True, text=True, check=False)
    [warning] = [it for it in result.stderr.splitlines() if "keeps the volumes" in it]
    assert demo.name in warning


@pytest.mark.long
def test_broken_transfers_continue_and_damaged_data_is_refused(cluster, server):
    move = Move(cluster, server)
    move.source.put_bucket_versioning(**ENABLED)
    plain = Bucket(server.client(request_checksum_calculation="when_required"), move.source.name)
    for body in (b"first", b"damage", b"last"):
        plain.put("md5", body)
    move.source.put("crc", b"damage")
    plain.put("encrypted", b"damage", ServerSideEncryption="AES256")
    plain.put("cut", os.urandom(3000))
    failures = [503, 500]

    def alter(path, status, body):
        if "/cut" in path:
            return (failures.pop(), body) if failures else (status, body[:1000])
        return status, body.replace(b"damage", b"DAMAGE")

    with relayed(move, alter):
        move.run("--decrypt", problems=["its ETag", "its checksum", "encrypted"], copied=3, copied_bytes=3027)
    assert move.target.names() == ["cut", "md5"]
    move.run("--decrypt", copied=3)
    move.compare()


@pytest.mark.long
def test_an_object_that_is_listed_without_an_etag_gets_its_md5(cluster, server):
    move = Move(cluster, server)
    move.source.put("a", b"x")
    with relayed(move, lambda _, status, body: (status, body.replace(b"ETag>", b"None>"))):
        move.run(copied=1)
        move.run(copied=0, unchanged=1)
    move.compare()


@pytest.mark.long
def test_keys_that_are_not_paths_arrive_from_a_gateway(cluster):
    move = Move(cluster, cluster.gateway)
    move.source.put_bucket_versioning(**ENABLED)
    keys = ["a", "a/b", "/a", "a//b", "a/../b", ".s3/x", "full/", "x" * 300]
    for number, key in enumerate(keys * 2 + ["long"] * 30):
        move.source.put(key, str(number))
    rules = [{"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]}]
    move.source.put_bucket_cors(CORSConfiguration={"CORSRules": rules})
    move.source.put_public_access_block(PublicAccessBlockConfiguration={"BlockPublicPolicy": True})
    move.run("--jobs", "20", copied=46)
    move.compare()
    assert move.target.get_bucket_cors()["CORSRules"] == rules
    assert move.target.get_public_access_block()["PublicAccessBlockConfiguration"]["BlockPublicPolicy"]


@pytest.mark.long
def test_a_history_whose_times_are_out_of_order_arrives_from_a_gateway(cluster):
    move = Move(cluster, cluster.gateway)
    source, path = move.source, f"{move.source.name}/d"
    source.put_bucket_versioning(**ENABLED)
    first = source.put("d/k", b"restored")
    cluster.ask("snapshot", "create", source.name, "s")
    source.delete_object(Key="d/k")
    cluster.ask("clone", path, path, "--snapshot", "s")
    source.put("d/k", b"latest")
    source.delete_object(Key="d/k", VersionId=first["VersionId"])
    move.run(copied=3)

    def kinds(bucket):
        body = cluster.gateway.send("GET", f"/{bucket.name}?versions").body
        return re.findall(rb"<(Version|DeleteMarker)>", body)

    assert kinds(move.target) == kinds(source) == [b"Version", b"Version", b"DeleteMarker"]


@pytest.mark.long
def test_keys_that_a_listing_skips_and_a_wrong_latest_version_are_noticed(cluster, server):
    move = Move(cluster, server)
    move.source.put_bucket_versioning(**ENABLED)
    for key, body in [("a", b"old"), ("a", b"new"), ("skipped", b"x")]:
        move.source.put(key, body)

    def alter(path, status, body):
        if "versions=" in path and "prefix=" not in path:
            body = re.sub(rb"<Version>((?!<Version>).)*?<Key>skipped<.*?</Version>", b"", body)
        return status, re.sub(rb"(?<=<IsLatest>)\w+", lambda it: b"true" if it[0] == b"false" else b"false", body)

    with relayed(move, alter):
        move.run(copied=3)
        move.compare()
        move.run("--verify")
        move.target.delete_object(Key="skipped", VersionId=move.target.head_object(Key="skipped")["VersionId"])
        move.run("--verify", problems=["skipped"], copied=0)
    assert move.target.names() == ["a"]


def test_other_files_and_changed_settings_need_a_flag(cluster, server):
    move, other = Move(cluster, server), Move(cluster, server)
    source, target = move.source, move.target
    source.put("doc", b"imported")
    source.put_bucket_policy(Policy=policy(source))
    target.create_bucket()
    target.put("private")
    for options in (["--dry-run"], [], ["--delete"]):
        move.run(*options, problems=["--merge"], copied=0, settings=[])
    move.run("--merge", "--encrypt", problems=["--encrypt"], copied=0)
    move.run("--merge", "--dry-run", copied=1, settings=["policy"])
    assert cluster.gateway.send("GET", f"/{target.name}/private", signed=False).status == 403
    assert "no effect" in move.run("--merge", "--code", "2+1", "--rate", "1M", settings=["policy"])["notes"][0]
    source.put_bucket_policy(Policy=policy(source, Sid="later"))
    move.run("--verify", problems=["'policy'"])
    move.run(settings=["policy"])
    target.put_bucket_policy(Policy=policy(target, Effect="Deny", Action="s3:PutObjectTagging"))
    move.run(problems=["--delete replaces it"], settings=[])
    assert "Deny" in target.get_bucket_policy()["Policy"]
    other.run("--dry-run", "--code", "20+4", problems=["needs 24 disks"])
    other.run("--dry-run", "--encrypt", problems=["master key"])
    other.target = target
    other.run(problems=["--merge"])
    move.run("--delete", settings=["policy"], deleted=1)


def test_an_import_of_an_earlier_release_continues_and_publishes_nothing(cluster, server):
    move = Move(cluster, server)
    move.source.put("doc", b"old")
    move.source.put_bucket_policy(Policy=policy(move.source))
    move.run(copied=1)
    cluster.ask("rm", f":/{move.target.name}/.s3/import")
    move.target.delete_bucket_policy()
    move.source.put("doc", b"new")
    move.run(problems=["'policy'"], copied=1, settings=[])


@pytest.mark.long
@pytest.mark.parametrize("name", SOURCES)
def test_awkward_keys_on_page_boundaries_arrive(cluster, name, tmp_path):
    keys = [f"day=1 10%3A00+é&/{number:04} +%2B%" for number in range(1003)] + ["a-b", "a.b/c", "a/b", "日本語"]
    with (minio if name == "minio" else getattr(sources, name))(tmp_path) as server:
        # Garage has no versions.
        for has_versions in {"minio": [True], "garage": [False]}.get(name, [False, True]):
            move = Move(cluster, server)
            # boto3 cannot validate the checksums of Garage's multipart objects.
            source = Bucket(server.client(response_checksum_validation="when_required"), move.source.name)
            target = move.target
            if has_versions:
                source.put_bucket_versioning(**ENABLED)
                for key in keys[992:1000]:
                    source.put(key, b"old")
            with ThreadPoolExecutor(4) as pool:
                list(pool.map(source.put, keys, keys))
            source.delete_object(Key=keys[990])
            for key, checksums in {"parts": "when_supported", "plain": "when_required"}.items():
                client = server.client(request_checksum_calculation=checksums)
                client.upload_fileobj(io.BytesIO(os.urandom(9 * MIB)), source.name, key)
            move.run(copied=len(keys) + (11 if has_versions else 1))
            move.run("--verify", "--quick")
            assert set(target.names()) == {*keys, "parts", "plain"} - {keys[990]}
            for key in [*keys[991:], "parts"]:
                found, wanted = (it.get_object(Key=key) for it in (target, source))
                for field in ["ETag", "LastModified"] + ["VersionId"] * has_versions:
                    assert found[field] == wanted[field], (key, field)
                assert found["Body"].read() == wanted["Body"].read()


@pytest.mark.long
def test_an_import_that_is_killed_twice_compares_equal(cluster, server):
    move = Move(cluster, server)
    move.source.put_bucket_versioning(**ENABLED)

    def key(number):
        return f"{number // 700:03}/{number // 7:06}"

    def fill(share):
        with contextlib.closing(Filler(server.url.removeprefix("http://"))) as filler:
            for number in (it for it in range(VERSIONS) if it // 7 % 8 == share):
                path, tags = f"/{move.source.name}/{key(number)}", {} if number % 50 else {"tagging": f"n={number}"}
                if number % 7 and number % 10 == 9:
                    filler.call("DELETE", path)
                else:
                    filler.call("PUT", path, os.urandom(number % 4096), meta_number=str(number), **tags)

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(fill, range(8)))
    move.target.create_bucket()
    for number in (VERSIONS // 10, VERSIONS // 2):
        with move.start("--quick") as process:
            for step in [*range(0, number, 1000), number]:
                until(lambda step=step: move.target.list_object_versions(Prefix=key(step)).get("Versions"))
            process.kill()
        # A small import may finish between two polls.
        assert process.returncode == -9 or VERSIONS < 10_000
    result = move.run(listed=VERSIONS, updated=0, extra=0, unverified=0)
    assert result["unchanged"] > 0
    assert result["copied"] + result["unchanged"] == VERSIONS
    assert assert_equal(move.source, move.target, stride=1 if VERSIONS >= 10_000 else 10) == VERSIONS
