"""Commands that take a path treat the versions and escaped keys of that prefix as part of it."""

import datetime
import fcntl
import os
import shlex
import subprocess

import pytest

from support import BINARY, Bucket, refused, until

LONG = "n" * 300
# The last one is stored above `dir`, because `dir` is a file when it is put.
KEYS = ["dir/doc", "dir//odd", f"dir/sub/{LONG}", "dir/../up", "dir/é", "dir/stray"]


def enable_versioning(bucket):
    bucket.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})


def fill(bucket):
    """Gives each key two versions, and deletes one more."""
    enable_versioning(bucket)
    blocker = bucket.put("dir")["VersionId"]
    for body in [b"first", b"second"]:
        bucket.put("dir/stray", body)
    bucket.delete_object(Key="dir", VersionId=blocker)
    for key in [*KEYS[:-1], "dir/gone", "dirty", "other/a"]:
        for body in [b"first", b"second"]:
            bucket.put(key, body)
    bucket.delete_object(Key="dir/gone")


def histories(bucket, prefix="dir/"):
    """The bodies of each key's versions, newest first, from pages of one entry. None is a delete marker."""
    found, ids, marker = {}, set(), {}
    while True:
        page = bucket.list_object_versions(Prefix=prefix, MaxKeys=1, **marker)
        for row in page.get("Versions", []) + page.get("DeleteMarkers", []):
            key, version = row["Key"], row["VersionId"]
            assert (key, version) not in ids
            ids.add((key, version))
            assert row["IsLatest"] == (key.removeprefix(prefix) not in found), row
            body = bucket.get(key, VersionId=version) if "Size" in row else None
            found.setdefault(key.removeprefix(prefix), []).append(body)
        if not page["IsTruncated"]:
            return found
        marker = {"KeyMarker": page["NextKeyMarker"], "VersionIdMarker": page["NextVersionIdMarker"]}


FILLED = {key.removeprefix("dir/"): [b"second", b"first"] for key in KEYS} | {"gone": [None, b"second", b"first"]}


def text(cluster, *words):
    ended = cluster.run(*words)
    assert ended.returncode == 0, ended.stderr
    return ended.stdout.decode()


@pytest.fixture
def bucket(cluster, bucket):
    """Open buckets take CPU time, and this file has dozens. One with locks stays."""
    yield bucket
    cluster.run("volume", "delete", bucket.name, "--yes", "--force")


@pytest.fixture
def filled(cluster, bucket):
    fill(bucket)
    cluster.ask("snapshot", "create", bucket.name, "monday")
    return bucket


def test_a_rollback_keeps_every_version(cluster, filled):
    bucket, others = filled, histories(filled, "other/")
    for key in [*KEYS[:-1], "dir/new", "dir/gone"]:
        bucket.put(key, b"third")
    bucket.delete_object(Key="dir/doc")
    bucket.delete_object(Key="dir/stray")
    saved = cluster.ask("snapshot", "rollback", f"{bucket.name}/dir", "monday", "--yes")["saved"]
    wanted = {key: [b"second", b"third", *bodies] for key, bodies in FILLED.items()} | {
        "doc": [b"second", None, b"third", b"second", b"first"],
        "stray": [b"second", None, b"second", b"first"],
        "new": [None, b"third"],
        "gone": [None, b"third", *FILLED["gone"]],
    }
    assert histories(bucket) == wanted
    assert histories(bucket, "other/") == others
    cluster.ask("snapshot", "rollback", f"{bucket.name}/dir/.snapshots/{saved}", "--yes")
    undone = histories(bucket)
    assert undone["new"] == [b"third", None, b"third"] and undone["doc"] == [None, *wanted["doc"]]
    assert cluster.ask("fsck", bucket.name)["histories"]["duplicates"] == []


@pytest.mark.long
def test_a_repeated_rollback_adds_no_version(cluster, bucket):
    bucket.put("dir/doc", b"unversioned")
    enable_versioning(bucket)
    cluster.ask("snapshot", "create", f"{bucket.name}/dir", "monday")
    bucket.put("dir/doc", b"new")
    for _ in range(2):
        cluster.ask("snapshot", "rollback", f"{bucket.name}/dir", "monday", "--yes")
        assert histories(bucket) == {"doc": [b"unversioned", b"new", b"unversioned"]}


@pytest.mark.long
def test_a_rollback_keeps_retained_versions_and_locks_no_copy(cluster):
    bucket = Bucket(cluster.gateway.client(), "retained")
    bucket.create_bucket(ObjectLockEnabledForBucket=True)
    until_date = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)
    lock = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": until_date}
    first = bucket.put("dir/doc", b"first", **lock)["VersionId"]
    cluster.ask("snapshot", "create", bucket.name, "monday")
    second = bucket.put("dir/doc", b"second", **lock)["VersionId"]
    bucket.put("dir/sub/new", b"new", **lock)
    cluster.ask("snapshot", "rollback", f"{bucket.name}/dir", "monday", "--yes")
    wanted = {"doc": [b"first", b"second", b"first"], "sub/new": [None, b"new"]}
    assert histories(bucket) == wanted
    assert "ObjectLockMode" not in bucket.head_object(Key="dir/doc")
    for version in [first, second]:
        with refused("AccessDenied"):
            bucket.delete_object(Key="dir/doc", VersionId=version)
    ended = cluster.run("rm", "-r", f":/{bucket.name}/dir")
    assert ended.returncode == 1 and b"dir/sub/new': Object Lock retains" in ended.stderr
    assert histories(bucket) == wanted | {"doc": [None, *wanted["doc"]]}


@pytest.mark.long
def test_a_rollback_counts_older_versions_against_the_quota(cluster, bucket):
    enable_versioning(bucket)
    bucket.put("dir/doc", os.urandom(3 << 20))
    cluster.ask("snapshot", "create", bucket.name, "monday")
    bucket.put("dir/doc", os.urandom(3 << 20))
    cluster.ask("volume", "set", bucket.name, "--quota", "8M")
    ended = cluster.run("snapshot", "rollback", f"{bucket.name}/dir", "monday", "--yes")
    assert b"nothing was changed" in ended.stderr and b"quota" in ended.stderr
    assert len(histories(bucket)["doc"]) == 2


@pytest.mark.parametrize(
    "remedy",
    [
        "trash",
        "restore",
        pytest.param("rollback", marks=pytest.mark.long),
        pytest.param("clone", marks=pytest.mark.long),
    ],
)
def test_a_removed_prefix_comes_back_with_its_versions(cluster, filled, tmp_path, remedy):
    name, archive = filled.name, tmp_path / "monday.tar"
    cluster.ask("volume", "set", name, "--trash", "1d")
    cluster.ask("backup", "create", name, "monday", "--output", archive)
    cluster.ask("rm", "-r", f":/{name}/dir")
    assert set(histories(filled, "")) == {"dirty", "other/a"}
    listed = text(cluster, "trash", "list", f"{name}/dir")
    assert f"{name}/dir//odd\n" in listed and f"{name}/dir/gone (older version)" in listed
    assert ".s3" not in listed and ".holdfast-keys" not in listed
    words = {
        "trash": ["trash", "restore", f"{name}/dir"],
        "rollback": ["snapshot", "rollback", f"{name}/dir", "monday"],
        "clone": ["clone", f"{name}/dir", f"{name}/dir", "--snapshot", "monday"],
        "restore": ["backup", "restore", f"{name}/dir", archive, "--path", "dir"],
    }
    cluster.ask(*words[remedy])
    assert histories(filled) == FILLED
    assert set(histories(filled, "")) == {"dirty", "other/a"} | {f"dir/{it}" for it in FILLED}


@pytest.mark.long
def test_a_rollback_returns_the_versions_of_removed_keys(cluster, filled):
    cluster.ask("rm", "-r", f":/{filled.name}/dir/sub", f":/{filled.name}/dir/gone")
    cluster.ask("snapshot", "rollback", f"{filled.name}/dir", "monday", "--yes")
    found = histories(filled)
    assert found.pop("stray")[0] == b"second"
    assert found == {key: it for key, it in FILLED.items() if key != "stray"}


@pytest.mark.long
@pytest.mark.parametrize("remedy", ["clone", "restore"])
def test_a_copy_at_the_former_path_gets_new_ids(cluster, filled, tmp_path, remedy):
    name, archive = filled.name, tmp_path / "monday.tar"
    cluster.ask("backup", "create", f"{name}/other", "monday", "--output", archive)
    filled.delete_object(Key="other/a")
    if remedy == "clone":
        cluster.ask("clone", f"{name}/.snapshots/monday/other", f"{name}/other")
    else:
        assert "--path ." in cluster.ask("backup", "restore", f"{name}/other", archive)["warnings"][0]
    assert histories(filled, "other/") == {"a": [b"second", None, b"second", b"first"]}


def test_a_clone_has_the_versions_of_its_source(cluster, filled):
    name = filled.name
    cluster.ask("clone", f"{name}/dir", f"{name}/live")
    cluster.ask("clone", "--resumable", f"{name}/.snapshots/monday/dir", f"{name}/other/{'p' * 200}")
    assert histories(filled, "live/") == histories(filled, f"other/{'p' * 200}/") == histories(filled) == FILLED
    cluster.ask("clone", "--no-versions", f"{name}/dir", f"{name}/bare")
    assert histories(filled, "bare/") == {key: it[:1] for key, it in FILLED.items() if it[0]}
    for number, key in enumerate(KEYS):
        source = f"{name}/{key}" if number % 2 else f"{name}/.snapshots/monday/{key}"
        cluster.ask("clone", source, f"{name}/one{number}")
        assert histories(filled, f"one{number}") == {"": [b"second", b"first"]}, key
    assert [it["name"] for it in cluster.ask("snapshot", "list", name)] == ["monday"]


def test_single_keys_are_removed_and_restored_by_their_names(cluster, filled):
    name = filled.name
    cluster.ask("volume", "set", name, "--trash", "1d")
    filled.put("dir/odd", b"plain")
    wanted = histories(filled)
    for key in KEYS:
        assert cluster.ask("du", "-b", f":/{name}/{key}")[0]["apparent_bytes"] == len(b"firstsecond"), key
        assert text(cluster, "rm", "-v", f":/{name}/{key}") == f"removed ':/{name}/{key}'\n" * 2
        assert histories(filled) == {it: bodies for it, bodies in wanted.items() if f"dir/{it}" != key}
        assert {it.get("key", it["path"][1:]) for it in cluster.ask("trash", "list", f"{name}/{key}")} >= {key}
        cluster.ask("trash", "restore", f"{name}/{key}")
        assert histories(filled) == wanted, key
    cluster.ask("rm", "-r", "--keep-versions", f":/{name}/other")
    assert [it["Size"] for it in filled.list_object_versions(Prefix="other/")["Versions"]] == [len(b"first")]


@pytest.mark.long
def test_the_trash_restores_a_prefix_under_another_name(cluster, filled):
    cluster.ask("volume", "set", filled.name, "--trash", "1d")
    cluster.ask("rm", "-r", f":/{filled.name}/dir")
    cluster.ask("trash", "restore", f"{filled.name}/dir", "--to", f"{filled.name}/back")
    assert (histories(filled, "back/"), histories(filled)) == (FILLED, {})


def test_du_counts_versions_under_their_keys(cluster, filled):
    def sizes(path, *options):
        rows = cluster.ask("du", "-b", *options, f":/{filled.name}{path}")
        return {it["path"].removeprefix(f":/{filled.name}"): it["apparent_bytes"] for it in rows}

    each = len(b"firstsecond")
    assert sizes("/dir") == {"/dir": 7 * each, "/dir/sub": each}
    assert sizes("/dir", "-a") == sizes("/dir") | {f"/{key}": each for key in KEYS[:-1]}
    whole = sizes("", "-d", "1")
    assert (whole[""], whole["/other"]) == (9 * each, each)


@pytest.mark.long
@pytest.mark.parametrize("options", [[], ["--all"]])
def test_the_trash_undoes_a_purge_by_an_s3_client(cluster, filled, options):
    cluster.ask("volume", "set", filled.name, "--trash", "1d")
    filled.put("dir/gone", b"third")
    filled.delete_object(Key="dir/doc")
    wanted, listing = histories(filled), filled.list_object_versions(Prefix="dir/")
    rows = sorted(listing["DeleteMarkers"] + listing["Versions"], key=lambda it: not it["IsLatest"])
    for row in rows:
        filled.delete_object(Key=row["Key"], VersionId=row["VersionId"])
    assert histories(filled) == {}
    cluster.ask("trash", "restore", f"{filled.name}/dir", *options)
    assert histories(filled) == wanted


@pytest.mark.long
def test_the_trash_undoes_two_attempts_of_a_removal(cluster, filled):
    cluster.ask("volume", "set", filled.name, "--trash", "1d")
    for path in ["dir/gone", "dir"]:
        cluster.ask("rm", "-r", f":/{filled.name}/{path}")
    cluster.ask("trash", "restore", f"{filled.name}/dir")
    assert histories(filled) == FILLED


@pytest.mark.long
def test_an_object_and_the_prefix_of_its_name(cluster, bucket, tmp_path):
    enable_versioning(bucket)
    for key in ["a", "a/b", "c/d", "c"] * 2:
        bucket.put(key, key.encode())
    for name in "ac":
        cluster.ask("clone", f"{bucket.name}/{name}", f"{bucket.name}/x{name}")
        assert histories(bucket, f"x{name}") == histories(bucket, name)
        cluster.ask("rm", "-r", f":/{bucket.name}/x{name}/")
        assert histories(bucket, f"x{name}") == {"": [name.encode()] * 2}
    cluster.ask("snapshot", "create", bucket.name, "monday")
    assert b"the S3 key 'c' are left out" in cluster.run("backup", "create", f"{bucket.name}/c", "monday").stderr
    cluster.ask("backup", "create", bucket.name, "monday", "--output", tmp_path / "all")
    assert (
        b"key 'c' are" in cluster.run("backup", "restore", f"{bucket.name}/y", tmp_path / "all", "--path", "c").stderr
    )
    assert b"no such S3 key" in cluster.run("rm", f":/{bucket.name}/c//d").stderr
    bucket.put("c/" + "k/" * 500 + "k")
    assert b"1 key of over 1,024" in cluster.run("clone", f"{bucket.name}/c", f"{bucket.name}/{'z' * 50}").stderr


@pytest.mark.long
def test_a_restored_prefix_can_be_locked_in_any_volume(cluster, bucket, tmp_path):
    source = Bucket(bucket.client, f"{bucket.name}-held")
    source.create_bucket(ObjectLockEnabledForBucket=True)
    source.put("dir/doc", b"held", ObjectLockLegalHoldStatus="ON")
    cluster.ask("snapshot", "create", source.name, "monday")
    cluster.ask("backup", "create", f"{source.name}/dir", "monday", "--output", tmp_path / "dir")
    assert "backup lock" in cluster.ask("backup", "restore", f"{bucket.name}/dir", tmp_path / "dir")["warnings"][0]
    assert cluster.ask("backup", "lock", f"{bucket.name}/dir", "--yes") == {"locked": 1}
    with refused("AccessDenied"):
        bucket.delete_object(Key="dir/doc")


def test_a_diff_names_keys(cluster, filled):
    name = filled.name
    filled.put("dir//odd", b"third")
    filled.delete_object(Key="dir/stray")
    filled.put("other/a", b"third")
    lines = set(text(cluster, "snapshot", "diff", f"{name}/dir", "monday").splitlines())
    assert lines == {
        f"R {name}/dir//odd",
        f"+ {name}/dir//odd (older version)",
        f"- {name}/dir/stray",
        f"+ {name}/dir/stray (older version)",
    }
    rows = cluster.ask("snapshot", "diff", f"{name}/.snapshots/monday/dir")
    assert {it["key"] for it in rows if not it["is_directory"]} == {"dir//odd", "dir/stray"}


@pytest.mark.long
def test_the_backups_of_a_prefix_have_its_versions(cluster, filled, tmp_path):
    name, target = filled.name, Bucket(filled.client, f"{filled.name}-restored")
    cluster.ask("volume", "create", target.name)
    filled.put_bucket_tagging(Tagging={"TagSet": [{"Key": "of", "Value": "the bucket"}]})
    changes = [
        lambda: None,
        lambda: (filled.put("dir//odd", b"third"), filled.delete_object(Key="dir/stray"), filled.put("dir/new")),
        lambda: cluster.ask("rm", "-r", f":/{name}/dir/sub", f":/{name}/dir/gone", f":/{name}/dir//odd"),
        lambda: [filled.put(key, b"third") for key in ["dir/.s3/k", "dir/./dot"] * 2],
        lambda: [filled.delete_object(Key=key) for key in filled.names(Prefix="dir/")],
        lambda: [filled.put(key, b"fourth") for key in ["dir/doc", "dir/.s3/k", "dir/./dot"]],
        lambda: filled.put_bucket_versioning(VersioningConfiguration={"Status": "Suspended"}),
    ]
    archives = []
    for number, change in enumerate(changes):
        change()
        cluster.ask("snapshot", "create", name, f"s{number}")
        archives.append(tmp_path / f"{number}.tar")
        since = ["--since", f"s{number - 1}"] * bool(number)
        cluster.ask("backup", "create", f"{name}/.snapshots/s{number}/dir", *since, "--output", archives[-1])
        cluster.ask("backup", "restore", target.name, archives[-1])
        assert histories(target, "") == histories(filled)
    assert target.get_bucket_versioning()["Status"] == "Suspended"
    with refused("NoSuchTagSet"):
        target.get_bucket_tagging()
    cluster.ask("backup", "restore", f"{name}/copy", *archives, "--path", ".")
    assert histories(filled, "copy/") == histories(filled)
    cluster.ask("backup", "create", name, f"s{len(changes) - 1}", "--output", tmp_path / "all")
    cluster.ask("backup", "restore", f"{name}/second", tmp_path / "all", "--path", "dir")
    assert histories(filled, "second/") == histories(filled)
    assert cluster.ask("snapshot", "list", f"{name}/second") == []
    subprocess.run(["tar", "-tf", archives[0]], check=True, capture_output=True)


@pytest.mark.long
def test_one_key_is_listed_and_restored_from_a_backup(cluster, filled, tmp_path):
    name, archive = filled.name, tmp_path / "monday.tar"
    cluster.ask("backup", "create", name, "monday", "--output", archive)
    listed = text(cluster, "backup", "list", archive, "--path", "dir")
    assert " dir//odd\n" in listed and " dir/gone (delete marker)\n" in listed and "dirty" not in listed
    for number, key in enumerate([*KEYS, "dir/gone"]):
        assert {it.get("key", it["path"][1:]) for it in cluster.ask("backup", "list", archive, "--path", key)} == {key}
        cluster.ask("backup", "restore", f"{name}/r{number}", archive, "--path", key)
        rest = key.removeprefix("dir/")
        assert histories(filled, f"r{number}/") == {rest.removeprefix("sub/"): FILLED[rest]}


@pytest.mark.long
def test_commands_take_a_snapshot_in_the_same_forms(cluster, filled):
    name = filled.name
    for number, form in enumerate([[f"{name}/dir", "monday"], [f"{name}/.snapshots/monday/dir"]]):
        assert f"of {name} has" in text(cluster, "snapshot", "hold", *form)
        cluster.ask("snapshot", "release", *form)
        assert cluster.ask("snapshot", "diff", *form) == []
        assert cluster.run("backup", "create", *form).returncode == 0
        assert b"can only be deleted there" in cluster.run("snapshot", "delete", *form, "--yes").stderr
        cluster.ask("clone", form[0], f"{name}/c{number}", *(f"--snapshot={it}" for it in form[1:]))
    for command in ["hold", "release", "diff", "rollback", "delete"]:
        assert cluster.run("snapshot", command, name).returncode == 2
    cluster.ask("snapshot", "delete", f"{name}/.snapshots/monday", "--yes")


def test_listings_end_in_spite_of_duplicate_ids_and_fsck_repairs_them(cluster, demo):
    for key in ["damaged/a", "b", "damaged/c"]:
        demo.put(key, key.encode())
    cluster.ask("volume", "set", "demo", "--trash", "1d")
    os.link(cluster.mount / "damaged/c", cluster.mount / "link")
    for key in ["b", "link"]:
        demo.delete_object(Key=key)
    enable_versioning(demo)
    # Only a restore straight into a history bypasses the comparison of IDs.
    for key, deleted in [("damaged/a", "b"), ("damaged/c", "link")]:
        demo.put(key, b"second")
        demo.delete_object(Key=key)
        cluster.ask("trash", "restore", f"demo/{deleted}", "--to", f"demo/.s3/versions/{key.encode().hex()}-/{9:016x}")
        demo.put(key, b"last")
    pages = demo.listed("list_object_versions", "Versions", Prefix="damaged/a", PaginationConfig={"PageSize": 1})
    assert [it["VersionId"] == "null" for it in pages] == [False, True, False, True]
    ended = cluster.run("fsck", "demo")
    assert ended.returncode == 3 and b"2 duplicate version IDs; run 'holdfast fsck demo --repair'" in ended.stdout
    assert all(it["repaired"] for it in cluster.ask("fsck", "demo", "--repair")["histories"]["duplicates"])
    assert histories(demo, "damaged/") == {
        "a": [b"last", b"b", None, b"second", b"damaged/a"],
        "c": [b"last", b"damaged/c", None, b"second"],
    }
    assert "the histories of 2 S3 keys are intact" in text(cluster, "fsck", "demo")


def test_a_repeated_rollback_repairs_the_ids_that_its_own_plan_does_not_touch(cluster, bucket):
    name = bucket.name
    cluster.ask("volume", "set", name, "--trash", "1d")
    for key in ["dir/a", "b"]:
        bucket.put(key, key.encode())
    bucket.delete_object(Key="b")
    enable_versioning(bucket)
    bucket.put("dir/a", b"last")
    cluster.ask("snapshot", "create", f"{name}/dir", "monday")
    bucket.put("dir/new")
    # A full pipe blocks the first attempt at its first message, after it has marked the directory.
    words = ["snapshot", "rollback", f"{name}/dir", "monday", "--yes"]
    reader, writer = os.pipe()
    os.write(writer, bytes(fcntl.fcntl(writer, fcntl.F_GETPIPE_SZ)))
    with subprocess.Popen([BINARY, *words], env=cluster.environment, stderr=writer) as first:
        try:
            mark = {"tag": "rollback", "session": None}
            until(lambda: any(mark in it["holds"] for it in cluster.ask("snapshot", "list", name)))
        finally:
            first.kill()
    for descriptor in [reader, writer]:
        os.close(descriptor)
    cluster.ask("trash", "restore", f"{name}/b", "--to", f"{name}/.s3/versions/{b'dir/a'.hex()}-/{9:016x}")
    assert cluster.run("fsck", name).returncode == 3
    assert cluster.ask(*words)["original"]
    assert histories(bucket) == {"a": [b"last", b"b", b"dir/a"], "new": [None, b""]}


@pytest.mark.long
def test_the_remedy_for_a_stopped_restore_runs_as_printed(cluster, bucket, tmp_path):
    bucket.put("file", os.urandom(3 << 20))
    cluster.ask("snapshot", "create", bucket.name, "monday")
    whole = cluster.run("backup", "create", bucket.name, "monday").stdout
    assert cluster.run("backup", "restore", f"{bucket.name}/it's $(a) \tb", input=whole[: 2 << 20]).returncode == 1

    def remedy():
        return cluster.run("status").stdout.decode().partition("accept this state with 'holdfast ")[2].split("'\n")[0]

    subprocess.run(["bash", "-c", f"{shlex.quote(BINARY)} {until(remedy)}"], env=cluster.environment, check=True)
    until(lambda: not remedy())


def test_a_backup_does_not_lose_older_versions_unasked(cluster, filled, tmp_path):
    cluster.ask("snapshot", "create", f"{filled.name}/dir", "own")
    words = ["backup", "create", f"{filled.name}/dir", "own", "--output", tmp_path / "archive"]
    ended = cluster.run(*words)
    assert ended.returncode == 1 and b"use a snapshot of the whole volume" in ended.stderr
    cluster.ask(*words, "--allow-no-versions")
