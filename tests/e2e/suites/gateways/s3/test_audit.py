"""Actors in the change feed and the trash, the audit trail, the access log, and the events of files."""

import contextlib
import http.server
import io
import json
import socket
import subprocess
import tarfile
import threading
import uuid
from pathlib import Path

import boto3
import pytest

from issuer import AUDIENCE, Issuer
from support import Bucket, Cluster, Gateway, refused, until


class Receiver(http.server.ThreadingHTTPServer):
    """A webhook that keeps the JSON lines that it has accepted."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url, self.lines, self.status = f"http://127.0.0.1:{self.server_port}/?token=secret", [], 200
        self.authorizations = set()


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body, status = self.rfile.read(int(self.headers["content-length"])), self.server.status
        self.server.authorizations.add(self.headers["authorization"])
        if status == 200:
            self.server.lines += [json.loads(line) for line in body.splitlines()]
        self.send_response(status)
        self.end_headers()

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def receiving():
    with Receiver() as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield server
        finally:
            server.shutdown()


@pytest.fixture
def receiver():
    with receiving() as server:
        yield server


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster"), "--secure") as cluster:
        yield cluster


class Share:
    """A bucket, mounted with a credential of its name."""

    def __init__(self, cluster, point):
        self.cluster, self.point, self.name = cluster, point, point.name

    def shell(self, script, uid=0):
        # The user cannot search the directories above the mount.
        command = ["setpriv", f"--reuid={uid}", f"--regid={uid}", "--clear-groups", "sh", "-ec", script]
        subprocess.run(command, cwd=self.point, check=True)
        assert self.cluster.run("sync", self.point).returncode == 0


@pytest.fixture
def share(cluster, tmp_path):
    with contextlib.ExitStack() as mounts:

        def mounted(*settings, options="defaults"):
            point = tmp_path / f"b{uuid.uuid4().hex[:8]}"
            point.mkdir()
            cluster.ask("volume", "create", point.name, *settings)
            cluster.ask("credential", "create", point.name, "--volume", point.name, "--out", tmp_path / "own.pem")
            source, options = f"{cluster.ready['volmgr']}/{point.name}", f"{options},credential={tmp_path}/own.pem"
            assert cluster.run("mount", source, point, "-o", options).returncode == 0
            mounts.callback(cluster.run, "umount", point)
            point.chmod(0o777)
            return Share(cluster, point)

        yield mounted


def lines_of(path):
    return [json.loads(line) for line in path.read_text().split("\n")[:-1]] if path.exists() else []


@pytest.mark.parametrize("options", ["defaults", "asyncdirs"])
def test_the_feed_and_the_trash_name_the_user_or_the_key_of_each_change(cluster, share, options):
    it = share("--change-feed", "on", "--trash", "1d", options=options)
    it.shell("umask 0; mkdir d; for name in a b c s3; do echo ann > d/$name; done", 1001)
    it.shell("echo bob >> d/a; mv d/b d/c; ln d/c d/e; truncate -s 1 d/e", 1002)
    it.shell("rm d/a", 1002)
    bucket = Bucket(cluster.with_key(f"key-{it.name}", "--buckets", it.name).client(), it.name)
    bucket.delete_object(Key="d/s3")
    start = "-".join(cluster.run("watch", it.name, "--once", text=True).stdout.split()[0].split("-")[:2])
    printed = cluster.run("watch", f"{it.name}/d", "--json", "--once", "--cursor", f"{start}-0").stdout
    changes = [line for line in map(json.loads, printed.splitlines()) if "path" in line]
    seen = {(line["event"], line["path"], line["actor"]["uid"] or line["actor"]["s3_identity"]) for line in changes}
    assert seen == {
        ("create", "/d", 1001),
        *[(event, f"/d/{name}", 1001) for event in ["create", "write"] for name in ["a", "b", "c", "s3"]],
        ("write", "/d/a", 1002),
        ("rename", "/d/c", 1002),
        ("create", "/d/e", 1002),
        next(key for key in [("write", "/d/c", 1002), ("write", "/d/e", 1002)] if key in seen),
        ("delete", "/d/a", 1002),
        ("delete", "/d/s3", f"key-{it.name}"),
    }
    assert changes[0]["actor"]["credential"] == it.name
    assert changes[0]["actor"]["client"].startswith(f"{socket.gethostname()}:{it.point}")

    trash = {entry["path"]: entry["actor"] for entry in cluster.ask("trash", "list", it.name)}
    deleters = {path: actor["uid"] or actor["s3_identity"] for path, actor in trash.items()}
    assert deleters == {"/d/a": 1002, "/d/c": 1002, "/d/s3": f"key-{it.name}"}
    assert f"{it.name},uid=1002," in cluster.run("trash", "list", it.name, text=True).stdout


def test_the_audit_trail_survives_its_sender_and_its_receiver_and_reports_gaps(cluster, share, receiver, tmp_path):
    it = share("--change-feed", "on")

    def send():
        url = receiver.url.replace("//", "//audit:secret@")
        return cluster.start("audit-trail", it.name, "--to", url, "--cursor-file", tmp_path / "cursor")[0]

    def has(path):
        return any(line.get("path") == path for line in receiver.lines)

    it.shell("touch before")
    sender = send()
    receiver.status = 503
    it.shell("touch refused")
    until(lambda: "sending the audit trail" in cluster.run("status", text=True).stdout)
    shown = cluster.run("status", text=True).stdout + Path(f"/proc/{sender.pid}/cmdline").read_text()
    assert "token=secret" not in shown and "audit:secret" not in shown
    assert receiver.authorizations == {"Basic YXVkaXQ6c2VjcmV0"}
    sender.kill()
    it.shell("touch stopped")
    receiver.status = 200
    send()
    until(lambda: has("/stopped"))

    file = tmp_path / "trail.jsonl"
    cluster.start("audit-trail", it.name, "--to", file)
    file.rename(tmp_path / "rotated")
    it.shell("rm before", 1001)
    [deletion] = until(lambda: [line for line in lines_of(file) if line["event"] == "delete"])
    assert (deletion["volume"], deletion["path"], deletion["actor"]["uid"]) == (it.name, "/before", 1001)
    until(lambda: any(line["event"] == "delete" for line in receiver.lines))

    # Last, because a mount learns of a changed setting only within a second.
    for value in ["off", "on"]:
        cluster.ask("volume", "set", it.name, "--change-feed", value)
        it.shell(f"touch {value}")
    until(lambda: has("/on"))
    summary = [line.get("path") or line["reason"] for line in receiver.lines if line["event"] in ["create", "gap"]]
    assert list(dict.fromkeys(summary)) == ["/before", "/refused", "/stopped", "unrecorded", "/on"]


def test_a_sender_refuses_mistyped_arguments_and_files_in_its_own_volume(cluster, share, receiver, tmp_path):
    file, it = tmp_path / "trail", share("--change-feed", "on")
    (tmp_path / "link").symlink_to(it.point)
    (tmp_path / "headers").write_text("Bearer secret")
    for words, message in [
        (["missing", "--to", file], "missing"),
        (["demo", "--to", "-"], "/dev/stdout"),
        (["demo", "--to", "localhost:8080"], "http://"),
        (["demo", "--to", file, "--cursor-file", file], "a file of its own"),
        (["demo", "--to", file, "--header-file", file], "needs a URL"),
        (["demo", "--to", receiver.url, "--cursor-file", file, "--header-file", tmp_path / "headers"], "line 1"),
        ([it.name, "--to", tmp_path / "link/trail", "--cursor-file", file], "its own writes"),
        ([it.name, "--to", receiver.url, "--cursor-file", it.point / "cursor"], "its own writes"),
    ]:
        assert message in cluster.run("audit-trail", *words, text=True).stderr
    cluster.ask("volume", "create", f"{it.name}-2", "--change-feed", "on")
    sender, _ = cluster.start("audit-trail", f"{it.name}-2", "--to", it.point / "trail")
    sender.terminate()
    sender.wait()


def test_a_gateway_logs_reads_and_refusals_without_secrets(cluster, bucket, tmp_path):
    log = tmp_path / "access.jsonl"
    gateway = cluster.serve("--access-log", log)
    logged = Bucket(gateway.client(signature_version="s3v4"), bucket.name)
    logged.put("名前", b"data")
    url = logged.client.generate_presigned_url("get_object", {"Bucket": bucket.name, "Key": "名前"})
    assert gateway.send("GET", url, signed=False).status == 200
    assert gateway.send("GET", f"/{bucket.name}/a", signed=False).status == 403
    with refused("NoSuchKey"):
        logged.get("missing")
    logged.delete_objects(Delete={"Objects": [{"Key": "名前"}]})
    gateway.process.terminate()
    gateway.process.wait()
    start, *requests, stop = lines_of(log)
    owner = requests[0]["identity"]
    assert (start["event"], stop["event"], bool(owner)) == ("start", "stop", True)
    assert [(it["identity"], it["operation"], it["key"], it["status"]) for it in requests] == [
        (owner, "PutObject", "名前", 200),
        (owner, "GetObject", "名前", 200),
        ("", "GetObject", "a", 403),
        (owner, "GetObject", "missing", 404),
        (owner, "DeleteObjects", None, 200),
    ]
    assert requests[-1]["objects"] == [["名前", None]]
    assert "Signature" not in log.read_text()


def test_the_access_log_and_events_name_the_person_behind_a_session(cluster, bucket, receiver, tmp_path):
    name, headers, policy = bucket.name, tmp_path / "headers", tmp_path / "policy.json"
    headers.write_text("Authorization: Bearer secret\n")
    allowed = {"Effect": "Allow", "Action": "s3:*Object", "Resource": f"arn:aws:s3:::{name}/open/*"}
    policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": [allowed]}))
    with Issuer(tmp_path / "keys") as issuer:
        cluster.ask("iam", "set", "policy", name, policy)
        cluster.ask("iam", "set", "issuer", name, issuer.url)
        trust = ["--issuer", name, "--audience", AUDIENCE, "--token-group", "staff"]
        arn = cluster.ask("iam", "set", "role", name, "--policy", name, *trust)["arn"]
        options = ["--access-log", receiver.url, "--access-log-header-file", headers]
        gateway = cluster.serve(*options, "--webhook", f"a={receiver.url}", "--webhook-header-file", f"a={headers}")
        request = {"RoleArn": arn, "RoleSessionName": "test", "WebIdentityToken": issuer.token()}
        sts = boto3.client("sts", "us-east-1", endpoint_url=gateway.url)
        found = sts.assume_role_with_web_identity(**request)["Credentials"]
    rules = {"QueueConfigurations": [{"QueueArn": "arn:holdfast:webhook:::a", "Events": ["s3:ObjectRemoved:*"]}]}
    Bucket(gateway.client(), name).put_bucket_notification_configuration(NotificationConfiguration=rules)
    key = found["AccessKeyId"]
    session = Gateway(gateway.url, {"access_key_id": key, "secret_access_key": found["SecretAccessKey"]})
    session.secrets["aws_session_token"] = found["SessionToken"]
    ann, archive = Bucket(session.client(), name), io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        tar.addfile(tarfile.TarInfo("open/a"))
    ann.put_object(Key="open/tar", Body=archive.getvalue(), Metadata={"snowball-auto-extract": "true"})
    ann.delete_objects(Delete={"Objects": [{"Key": "open/a"}, {"Key": "closed"}]})

    deletion = until(lambda: next((it for it in receiver.lines if "objects" in it), None))
    own = [it for it in receiver.lines if it.get("identity") == f"{name}:staff-ann"]
    assert [(it["operation"], it["key"], it.get("session"), it["access_key_id"]) for it in own] == [
        ("AssumeRoleWithWebIdentity", None, key, None),
        ("PutObject", "open/a", None, key),
        ("PutObject", "open/tar", None, key),
        ("DeleteObjects", None, None, key),
    ]
    assert (own[0]["role"], deletion["errors"]) == (name, [None, "AccessDenied"])
    [event] = until(lambda: next((it["Records"] for it in receiver.lines if "Records" in it), None))
    assert event["userIdentity"]["principalId"] == deletion["identity"]
    assert event["requestParameters"]["sourceIPAddress"] == "127.0.0.1"
    assert event["responseElements"] == {"x-amz-request-id": deletion["request_id"], "x-amz-id-2": "holdfast"}
    assert "versionId" not in event["s3"]["object"]
    assert receiver.authorizations == {"Bearer secret"}
    assert "token=secret" not in Path(f"/proc/{gateway.process.pid}/cmdline").read_text()
    gateway.process.terminate()
    gateway.process.wait()


@pytest.mark.parametrize("options", ["defaults", "asyncdirs"])
def test_a_file_raises_its_event_when_it_is_complete(cluster, share, receiver, options):
    it = share("--s3-events", "on", options=options)
    it.shell("echo early > early.csv")
    gateway = cluster.serve("--webhook", f"pipeline={receiver.url}")
    bucket = Bucket(gateway.client(), it.name)
    rule = {"QueueArn": "arn:holdfast:webhook:::pipeline", "Events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]}
    rule["Filter"] = {"Key": {"FilterRules": [{"Name": "suffix", "Value": ".csv"}]}}
    bucket.put_bucket_notification_configuration(NotificationConfiguration={"QueueConfigurations": [rule]})

    def expect(*expected):
        def own_records():
            # The gateway of another test may have stopped before it stored its cursor, so its last event comes again.
            records = [line["Records"][0] for line in receiver.lines]
            return [record for record in records if record["s3"]["bucket"]["name"] == it.name]

        until(lambda: len(own_records()) >= len(expected))
        records = own_records()
        found = [(it["eventName"], it["s3"]["object"]["key"], it["s3"]["object"]["size"]) for it in records]
        receiver.lines.clear()
        assert found == list(expected)
        return records[0]

    put, delete = "ObjectCreated:Put", "ObjectRemoved:Delete"
    with (it.point / "slow.csv").open("wb", buffering=0) as slow:
        slow.write(b"half")
        it.shell(": >> early.csv; touch slow.csv; echo skipped > a.txt")
        bucket.put("through-s3.csv", b"s3")
        expect((put, "through-s3.csv", 2))
        slow.write(b"whole")
    record = expect((put, "slow.csv", 9))
    assert f'"{record["s3"]["object"]["eTag"]}"' == bucket.head_object(Key="slow.csv")["ETag"]
    assert record["userIdentity"]["principalId"] == it.name
    assert record["requestParameters"]["sourceIPAddress"] == "0.0.0.0"
    it.shell("mkdir small")
    cluster.ask("quota", "set", it.point / "small", "--size", "1M")
    it.shell("! head -c 9M /dev/zero > small/refused.csv")
    it.shell("mkdir new; mv slow.csv new/b.csv")
    expect((delete, "slow.csv", 0), (put, "new/b.csv", 9))
    it.shell("mv new done")
    expect((put, "done/b.csv", 9))
    it.shell("rm -r done")
    expect((delete, "done/b.csv", 0))
    gateway.process.terminate()


def test_a_failing_webhook_holds_up_no_other(cluster, bucket, receiver):
    def keys(server):
        return [line["Records"][0]["s3"]["object"]["key"] for line in server.lines]

    with receiving() as failing:
        failing.status = 503
        gateway = cluster.serve("--webhook", f"failing={failing.url}", "--webhook", f"working={receiver.url}")
        bucket = Bucket(gateway.client(), bucket.name)
        events = {"Events": ["s3:ObjectCreated:*"]}
        rules = [events | {"QueueArn": f"arn:holdfast:webhook:::{name}"} for name in ("failing", "working")]
        bucket.put_bucket_notification_configuration(NotificationConfiguration={"QueueConfigurations": rules})
        for key in "abc":
            bucket.put(key)
        until(lambda: "c" in keys(receiver))
        failing.status = 200
        until(lambda: "c" in keys(failing))
        assert keys(failing) == keys(receiver) == ["a", "b", "c"]
