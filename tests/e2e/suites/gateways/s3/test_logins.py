"""`holdfast login`, with a real issuer."""

import contextlib
import itertools
import json
import os
import re
import subprocess
import time

import pytest

from issuer import AUDIENCE, Issuer, confirm
from support import BINARY, Cluster, until


class User:
    """Someone with a home directory and no credential."""

    def __init__(self, cluster, home):
        self.volmgr, self.home = cluster.ready["volmgr"], home
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(home), "HOLDFAST_VOLMGR": self.volmgr}

    def run(self, *words):
        return subprocess.run([BINARY, *words], env=self.environment, capture_output=True, text=True, check=False)

    def log_in(self, role, account, *options):
        command = [BINARY, "login", role["name"], "--fingerprint", role["fingerprint"], "--json", *options]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        with subprocess.Popen(command, env=self.environment, text=True, **pipes) as login:
            try:
                confirm(re.search(r"http\S+", login.stderr.readline())[0], account)
                printed, errors = login.communicate(timeout=90)
            finally:
                login.kill()
        return json.loads(printed) if login.returncode == 0 else errors

    def expiry(self):
        return json.loads(self.run("login", "--json").stdout)[0]["expires_s"]

    @contextlib.contextmanager
    def mounted(self):
        point = self.home / "mnt"
        point.mkdir()
        ended = self.run("mount", f"{self.volmgr}/demo", point)
        assert ended.returncode == 0, ended.stderr
        try:
            yield point
        finally:
            self.run("umount", "--force", point)


def sessions_of(cluster, login):
    return [it["id"] for it in cluster.ask("client", "list", "demo") if it["credential"] == login["name"]]


def can_write(path):
    try:
        with path.open("w") as file:
            file.write("data")
            file.flush()
            os.fsync(file.fileno())
    except OSError:
        return False
    return True


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster"), "--secure") as cluster:
        yield cluster


@pytest.fixture(scope="module")
def issuer(cluster, tmp_path_factory):
    with Issuer(tmp_path_factory.mktemp("issuer") / "keys.json") as issuer:
        cluster.ask("iam", "set", "issuer", "sso", issuer.url, "--client-id", "holdfast")
        yield issuer


@pytest.fixture
def user(cluster, tmp_path):
    return User(cluster, tmp_path)


@pytest.fixture
def role(cluster, issuer):
    return lambda name, *options: cluster.ask(
        "iam", "set", "role", name, "--issuer", "sso", "--token-group", "staff", *options
    )


@pytest.mark.long
def test_a_mount_renews_its_login_until_the_account_is_disabled_and_resumes_after_another(cluster, issuer, user, role):
    home = role("home", "--volume", "demo", "--max-duration", "10s")
    login = user.log_in(home, "staff-cat")
    assert (login["kind"], login["name"].split("#")[0]) == ("client", "home:staff-cat")
    with user.mounted() as point, (point / "log").open("ab", buffering=0) as log:
        sessions = sessions_of(cluster, login)
        while time.time() < login["expires_s"] + 3:
            log.write(b"line\n")
            os.fsync(log.fileno())
            time.sleep(0.2)
        assert sessions_of(cluster, login) == sessions != []
        assert login["name"] not in cluster.run("status", text=True).stdout

        (issuer.keys.parent / "staff-cat").touch()
        closed, appended_count = [], 0
        with contextlib.suppress(OSError):
            for name in map(str, itertools.count()):
                (point / name).write_text(name)
                closed.append(name)
                log.write(b"more\n")
                appended_count += 1
                time.sleep(0.05)
        assert "run 'holdfast login home' again" in user.run("login", "home", "--renew").stderr
        (issuer.keys.parent / "staff-cat").unlink()
        assert user.log_in(home, "staff-cat")["name"] == login["name"]
        until(lambda: can_write(point / "late"))
        assert [(point / name).read_text() for name in closed] == closed
        assert (point / "log").read_text().count("more") >= appended_count
    actions = [it["action"] for it in cluster.ask("audit")]
    assert actions.count(f"log in as '{login['name']}'") == 1


def test_an_administrator_acts_under_their_own_name_until_the_role_is_deleted(cluster, user, role):
    ops = role("ops", "--admin")
    assert 'does not trust the subject "guests-eve" with the groups ["guests"]' in user.log_in(ops, "guests-eve")
    login = user.log_in(ops, "staff-ann")
    del user.environment["HOLDFAST_VOLMGR"]
    assert user.run("volume", "create", "hers").returncode == 0
    assert (login["name"], "create volume 'hers'") in [(it["actor"], it["action"]) for it in cluster.ask("audit")]
    assert b"only its holder" in cluster.run("credential", "renew", login["name"], "--out", user.home / "x").stderr
    cluster.ask("iam", "delete", "role", "ops")
    until(lambda: "was revoked" in user.run("volume", "list").stderr)
    assert user.run("logout", "ops").returncode == 0
    assert not list((user.home / ".config/holdfast/logins").iterdir())


@pytest.mark.parametrize("client", ["tv", pytest.param("web", marks=pytest.mark.long)])
def test_a_login_works_with_a_client_secret_that_it_never_learns(cluster, issuer, user, tmp_path_factory, client):
    """Each client's ID tokens lack the groups. "tv" also requires PKCE."""
    secret = tmp_path_factory.mktemp("secret") / "secret"
    separate = ["--client-id", "holdfast", "--device-client-id", "tv", "--device-client-secret-file", secret]
    options = separate if client == "tv" else ["--client-id", "web", "--client-secret-file", secret]

    def define(text):
        secret.write_text(text)
        cluster.ask("iam", "set", "issuer", client, issuer.url, "--groups-claim", "realm_access.roles", *options)

    define("wrong")
    role = cluster.ask("iam", "set", "role", client, "--viewer", "--issuer", client, "--token-group", "staff")
    assert "invalid_client" in user.run("login", client, "--fingerprint", role["fingerprint"]).stderr
    define(f"{client} s3cret+%\r\n")
    assert user.log_in(role, "staff-ann")["name"].startswith(f"{client}:staff-ann#")
    assert user.run("login", client, "--renew").stderr == ""
    # The login was not granted this scope.
    options += ["--scope", "groups", "--scope", "phone"]
    define(secret.read_text())
    assert user.run("login", client, "--renew").stderr == ""

    shown = [cluster.run(*it.split(), text=True).stdout for it in ["iam list", "iam list --json", "audit"]]
    assert "client-secret-file)" in shown[0]
    assert "s3cret" not in "".join(shown + [it.read_text() for it in user.home.rglob("*") if it.is_file()])


def test_a_token_file_logs_in_without_a_browser_and_a_command_renews_an_expired_login(cluster, issuer, user, role):
    watch = role("watch", "--viewer", "--audience", AUDIENCE, "--max-duration", "6s")
    token = user.home / "token"

    def log_in(text, name="watch", fingerprint=watch["fingerprint"]):
        token.write_text(text)
        return user.run("login", name, "--token-file", token, "--fingerprint", fingerprint).stderr

    cluster.ask("iam", "set", "role", "objects", "--issuer", "sso", "--subject", "*", "--audience", AUDIENCE)
    with Issuer(user.home / "foreign.json") as foreign:
        assert "not signed by a key" in log_in(foreign.token(iss=issuer.url))
    assert "has expired" in log_in(issuer.token(exp=int(time.time()) - 120))
    assert "none of the role's audiences" in log_in(issuer.token(aud="urn:other"))
    assert "groups are too many" in log_in(issuer.token(groups=None, hasgroups=True))
    assert "gives no credentials" in log_in(issuer.token(), "objects")
    assert "unknown CA" in log_in(issuer.token(), fingerprint="00" * 32)
    assert log_in(f"\ufeff{issuer.token()}\r\n") == ""
    role("second", "--viewer", "--audience", AUDIENCE)
    assert user.run("login", "second", "--token-file", token).stderr == ""
    user.run("logout", "second")
    first = user.expiry()
    until(lambda: time.time() > first + 1)
    assert user.run("volume", "list").returncode == 0
    assert "may not create this volume" in user.run("volume", "create", "x").stderr

    revoked = json.loads(user.run("login", "--json").stdout)[0]["name"]
    cluster.ask("credential", "revoke", revoked)
    assert "revoked" in user.run("login", "watch", "--renew").stderr
    assert log_in(issuer.token()) == ""
    assert revoked not in user.run("login").stdout
    assert token.read_text() not in json.dumps(cluster.ask("audit"))
