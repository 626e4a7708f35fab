"""The service of deploy/compose.yaml without a container engine: chosen keys, buckets and health checks."""

import contextlib
import ctypes
import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest
import yaml

from support import BINARY, Bucket, Gateway, refused, until

SERVICE = yaml.safe_load((Path(__file__).parents[5] / "deploy/compose.yaml").read_text())["services"]["holdfast"]
USER, GROUP = map(int, SERVICE["user"].split(":"))
ID, SECRET, BUCKETS = (f"HOLDFAST_S3_{name}" for name in ["ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "BUCKETS"])
CHOSEN = {ID: "minioadmin", SECRET: "minioadmin", BUCKETS: "uploads, logs"}
LIVE = ["/_health/live", "/minio/health/live"]
READY = ["/_health/ready", "/minio/health/ready", "/minio/health/cluster", "/minio/health/cluster/read"]
CLONE_NEWNET = 0x40000000


def gateway(key_id: str = "minioadmin", secret: str = "minioadmin", port: int = 9000) -> Gateway:
    return Gateway(f"http://127.0.0.1:{port}", {"access_key_id": key_id, "secret_access_key": secret})


def statuses(paths: list[str], method: str = "GET", port: int = 9000) -> set[int]:
    return {gateway(port=port).send(method, path, signed=False).status for path in paths}


class Container:
    def __init__(self, root: Path):
        self.root, self.process = root, None
        # The build directory may be closed to the service's user.
        shutil.copy(BINARY, root / "holdfast")
        os.chown(root, USER, GROUP)
        self.place = {"cwd": root, "user": USER, "group": GROUP, "extra_groups": [], "text": True}

    def run(self, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
        environment = {"PATH": str(self.root)} | variables
        return subprocess.run(arguments, env=environment, capture_output=True, check=False, timeout=120, **self.place)

    def start(self, *options: str, **variables: str) -> None:
        # Compose interpolates as a shell does.
        environment = {
            name: self.run("/bin/sh", "-c", f'printf %s "{value}"', **variables).stdout
            for name, value in SERVICE["environment"].items()
        }
        with (self.root / "log").open("w") as log:
            command = ["./holdfast", *SERVICE["command"], *options]
            self.process = subprocess.Popen(command, env=environment, stdout=log, stderr=log, **self.place)
        until(lambda: self.process.poll() is not None or self.is_healthy())
        assert self.process.poll() is None, self.log()

    def is_healthy(self) -> bool:
        kind, *command = SERVICE["healthcheck"]["test"]
        assert kind == "CMD"
        return self.run(*command).returncode == 0

    def log(self) -> str:
        return (self.root / "log").read_text()

    def stop(self) -> int:
        self.process.terminate()
        return self.process.wait()

    def create_key(self, name: str, *options: str, **variables: str) -> subprocess.CompletedProcess[str]:
        return self.run("holdfast", "s3", "key", "create", name, "--buckets", "logs", "--json", *options, **variables)


@contextlib.contextmanager
def private_network():
    """The file's wildcard addresses and fixed ports then reach only a loopback interface of their own."""
    libc = ctypes.CDLL(None)
    with open("/proc/thread-self/ns/net") as former:
        assert libc.unshare(CLONE_NEWNET) == 0
        try:
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            yield
        finally:
            assert libc.setns(former.fileno(), CLONE_NEWNET) == 0


@pytest.fixture(scope="module")
def container():
    with private_network(), tempfile.TemporaryDirectory(dir="/tmp") as root:
        container = Container(Path(root))
        assert not container.is_healthy()
        try:
            container.start(**CHOSEN)
            yield container
        finally:
            container.stop()


def test_a_healthy_service_has_its_key_and_buckets_without_root(container):
    assert [it["Name"] for it in gateway().client().list_buckets()["Buckets"]] == ["logs", "uploads"]
    assert Path(f"/proc/{container.process.pid}").stat().st_uid == USER != 0
    until(lambda: "console ready" in container.log())
    assert "link=" not in container.log() and "SECRET" not in container.log()
    console, host = gateway(port=9001), {"Host": "localhost:9001"}
    login = console.send("POST", "/api/login", b'{"id":"minioadmin","secret":"minioadmin"}', host, signed=False)
    session = host | {"Authorization": f"Bearer {json.loads(login.body)['session']}"}
    shown = json.loads(console.send("GET", "/api/session", headers=session, signed=False).body)
    assert shown == {"key": "minioadmin", "endpoint": "http://localhost:9000"}


def test_health_urls_need_no_signature_and_hide_no_object(container):
    assert statuses(LIVE + READY) == statuses(LIVE + READY, "HEAD") == {200}
    assert 200 not in statuses(LIVE, "PUT")
    assert gateway().send("GET", LIVE[0], headers={"Host": "logs.localhost"}, signed=False).status == 403
    minio = Bucket(gateway().client(), "minio")
    minio.create_bucket()
    minio.put("health/live", b"object")
    assert minio.get("health/live") == b"object"
    until(lambda: statuses(LIVE[1:] + READY[1:]) == {403})
    assert container.is_healthy()
    minio.delete_object(Key="health/live")
    minio.delete_bucket()
    until(lambda: statuses(LIVE) == {200})


def test_creating_a_chosen_key_can_be_repeated_but_changes_none(container):
    key_id, secret = "App_1+ci@example.com", "a/b+c= $d'é"
    text = f'\ufeffaccess_key_id = "{key_id}"\r\nsecret_access_key = "{secret}"\r\n'
    (container.root / "key.toml").write_bytes(text.encode())
    (container.root / "secret").write_bytes(f"\ufeff{secret}\r\n".encode())
    assert json.loads(container.create_key("app", "--key-file", "key.toml").stdout)["created"]
    for variables in [{SECRET: secret}, {f"{SECRET}_FILE": "secret"}]:
        assert not json.loads(container.create_key("app", "--from-env", **{ID: key_id}, **variables).stdout)["created"]
    for arguments, variables, reason in [
        (["app"], {SECRET: "different"}, "another secret"),
        (["app"], {ID: "different"}, "another ID"),
        (["app", "--read-only"], {}, "other rights"),
        (["app", "--bypass-governance"], {}, "other rights"),
        (["other"], {}, "'app' already exists with this ID"),
    ]:
        ended = container.create_key(*arguments, "--from-env", **{ID: key_id, SECRET: secret} | variables)
        assert ended.returncode == 1 and reason in ended.stderr
    client = gateway(key_id, secret).client()
    Bucket(client, "logs").put("a", b"1")
    link = client.generate_presigned_url("get_object", {"Bucket": "logs", "Key": "a"})
    assert gateway().send("GET", link, signed=False).body == b"1"
    with refused("AccessDenied"):
        Bucket(client, "uploads").names()
    assert json.loads(container.create_key("random", **CHOSEN).stdout)["access_key_id"].startswith("HF")


def test_invalid_settings_create_nothing_and_show_no_secret(container):
    (container.root / "bad.toml").write_text('access_key_id = "app"\nsecret_access_key = 7654321\n')
    for options, variables, reason in [
        ([], {ID: "app"}, "set both"),
        ([], CHOSEN | {SECRET: "7654321"}, "8 to 128"),
        ([], CHOSEN | {ID: "a/b"}, "invalid access key ID"),
        ([], CHOSEN | {f"{SECRET}_FILE": "secret"}, "set either"),
        (["--bucket", "my_bucket"], {}, "invalid bucket name"),
        (["--s3-key-file", "bad.toml"], {}, "line 2"),
    ]:
        ended = container.run("holdfast", *SERVICE["command"], "--dir", "unused", *options, **variables)
        assert ended.returncode == 1 and reason in ended.stderr and "7654321" not in ended.stderr
        assert not (container.root / "unused").exists()


@pytest.mark.long
def test_a_gateway_without_its_cluster_is_live_but_not_ready(container):
    probe = ["holdfast", "s3", "probe", "http://127.0.0.1:9002"]
    serve = ["./holdfast", "s3", "serve", "--listen", "127.0.0.1:9002"]
    with subprocess.Popen(serve, env={}, **container.place) as second, contextlib.ExitStack() as cleanup:
        cleanup.callback(second.kill)
        assert container.run(*probe, "--wait", "90s").returncode == 0
        assert container.stop() == 0
        until(lambda: statuses(READY, port=9002) == {503})
        assert statuses(LIVE, port=9002) == {200}
        assert [container.run(*probe, *options).returncode for options in [[], ["--live"]]] == [1, 0]
        container.start(**CHOSEN)
        assert "replacing" not in container.log()
        assert container.run(*probe, "--wait", "90s").returncode == 0


def test_a_restart_keeps_the_data_and_replaces_a_changed_secret(container):
    Bucket(gateway().client(), "uploads").put("kept", b"data")
    container.stop()
    container.start(**CHOSEN | {SECRET: "second secret"})
    assert Bucket(gateway(secret="second secret").client(), "uploads").get("kept") == b"data"
    with refused("SignatureDoesNotMatch"):
        gateway().client().list_buckets()


def test_up_passes_on_the_settings_of_the_gateway(container):
    container.stop()
    (container.root / "master").write_text(os.urandom(32).hex())
    (container.root / "master").chmod(0o600)
    os.chown(container.root / "master", USER, GROUP)
    encryption = ["--dir", "encrypted", "--encrypt", "--master-key-file", "master"]
    small = ["--metanodes", "1", "--datanodes", "3", "--code", "2+1"]
    container.start(*encryption, *small, "--cors-origin", "https://app.example", "--guess-content-type", **CHOSEN)
    gateway().client().create_bucket(Bucket="later")
    for name in ["logs", "later"]:
        stored = Bucket(gateway().client(), name).put("a.css", ServerSideEncryption="AES256")
        assert stored["ServerSideEncryption"] == "AES256"
    headers = gateway().send("GET", "/logs/a.css", headers={"Origin": "https://app.example"}).headers
    assert (headers["Content-Type"], headers["Access-Control-Allow-Origin"]) == ("text/css", "https://app.example")
