"""Snapshots, and copies that fail or are interrupted."""

import contextlib
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from driver import BINARY, MIB, SIZE, fails, frozen, run, wait_for


def test_snapshots_have_unique_names_and_are_listed_in_pages(cluster, controller):
    first, second = controller.create("pvc-first"), controller.create()
    before = controller.snapshots()
    taken = [controller.snapshot(volume, f"snapshot-{n}") for n, volume in enumerate([first, second, first])]
    controller.restart()
    with fails("ALREADY_EXISTS"):
        controller.snapshot(second, "snapshot-0")
    assert controller.snapshots(max_entries=2) == before + taken
    assert controller.snapshots(source_volume_id=first, max_entries=1) == taken[::2]
    assert controller.snapshots(snapshot_id=taken[1]) == [taken[1]]
    assert controller.snapshots(snapshot_id=taken[1], source_volume_id=first) == []
    with fails("ABORTED"):
        controller.snapshots(starting_token="x")

    cluster.admin("snapshot", "delete", "pvc-first", "snapshot-0", "--yes")
    assert controller.snapshots(max_entries=1) == before + taken[1:]
    reused = controller.snapshot(second, "snapshot-0")
    for snapshot in taken:
        controller.call("DeleteSnapshot", id=snapshot)
    assert controller.snapshots() == [*before, reused]


def test_a_class_sets_the_trash_and_schedules_and_the_driver_cannot_change_them(cluster, controller, node, tmp_path):
    def settings(name):
        schedules = [(it["name"], it["period_s"], it["keep"]) for it in cluster.admin("snapshot", "schedule", name)]
        return cluster.admin("volume", "show", name)["trash_s"], schedules

    parameters = {"trash": "1h", "snapshotSchedules": "daily=1d:7"}
    volume = controller.create("pvc-kept", parameters=parameters)
    assert controller.create("pvc-kept", parameters=parameters) == volume
    with fails("ALREADY_EXISTS", "trash"):
        controller.create("pvc-kept", parameters=parameters | {"trash": "off"})
    with fails("INVALID_ARGUMENT", "16,383"):
        controller.create(parameters={"snapshotSchedules": "daily=1d:99999"})
    target = node.mount(volume)
    run("sh", "-ec", "echo a > kept; echo b > deleted; sync deleted; rm deleted", cwd=target)
    node.unmount(volume, target)
    controller.create("pvc-plain", source={"volume": {"id": volume}})
    clone = controller.create("pvc-clone", source={"volume": {"id": volume}}, parameters=parameters)
    snapshots = node.mount(clone) / ".snapshots"
    wait_for(lambda: cluster.admin("snapshot", "list", "pvc-clone") and cluster.admin("snapshot", "list", "pvc-kept"))
    assert {(it / "kept").read_text() for it in snapshots.iterdir()} == {"a\n"}

    credential = tmp_path / "driver.pem"
    credential.touch(0o600)
    credential.write_text(cluster.secrets["credential"])
    for name in ("pvc-kept", "pvc-plain"):
        for line in (f"volume set {name} --trash 1s", f"snapshot schedule {name} daily --every 1w --keep 1"):
            command = [BINARY, *line.split(), "--yes", "--volmgr", cluster.volmgr, "--credential", credential]
            assert "access denied" in subprocess.run(command, capture_output=True, text=True, check=False).stderr
    assert settings("pvc-kept") == settings("pvc-clone") == (3600, [("daily", 86400, 7)])
    assert settings("pvc-plain") == (0, [])
    assert cluster.admin("trash", "list", "pvc-kept")
    controller.call("DeleteVolume", id=volume)
    assert volume not in cluster.volumes()


def test_a_failed_copy_is_removed(cluster, controller, node):
    volume = controller.create("pvc-full")
    (node.mount(volume) / "file").write_bytes(os.urandom(4 * MIB))
    # The size of this one is unknown, so its copy runs into the quota.
    cluster.admin("snapshot", "create", "pvc-full", "manual")
    snapshot = controller.snapshot(volume)
    before = cluster.volumes().keys()
    for source, code in [(snapshot, "OUT_OF_RANGE"), ("pvc-full@manual", "OUT_OF_RANGE"), ("pvc-full@x", "NOT_FOUND")]:
        with fails(code):
            controller.create(size=MIB, source={"snapshot": {"id": source}})
    assert cluster.volumes().keys() == before


@pytest.mark.long
def test_an_unfinished_copy_is_never_handed_out(cluster, controller, node):
    volume = controller.create()
    original = node.mount(volume)
    tree = "mkdir d; head -c 9M /dev/urandom > d/a; ln d/a b; ln -s b c; chown 7:8 d; setfattr -n user.a -v 1 b; chattr +i ."
    run("sh", "-ec", tree, cwd=original)
    source = {"snapshot": {"id": controller.snapshot(volume)}}

    def create(plugin, **options):
        return plugin.create("pvc-copy", SIZE, source, parameters={"code": "2+1"}, **options)

    def attempts():
        return [it for it in cluster.volumes() if it.startswith("pvc-copy")]

    def refusal(**options):
        with pytest.raises(grpc.RpcError) as refused:
            create(controller, **options)
        return refused.value

    def retry_reports_progress():
        """False if the copy gives up on its source first."""
        abandoned, retry = refusal(timeout=0.5), refusal()
        codes = [abandoned.code().name, retry.code().name]
        return codes == ["DEADLINE_EXCEEDED", "ABORTED"] and "MiB copied" in retry.details()

    def result():
        with contextlib.suppress(grpc.RpcError):
            return create(controller)

    with ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        rival = cluster.controller()
        stack.callback(rival.stop)
        # The source is unreadable, but the other datanodes suffice to create the copy.
        with frozen(cluster.pids("datanode")[:3]):
            killed = pool.submit(create, controller)
            (first,) = wait_for(attempts)
            controller.restart()
            fenced = pool.submit(create, rival)
            (second,) = wait_for(lambda: set(attempts()) - {first})
            wait_for(retry_reports_progress)
            assert second not in attempts()
            assert all(".partial:" in it for it in (first, second, *attempts()))
        copy = wait_for(result)
        assert killed.exception() and fenced.exception()
    assert attempts() == [copy]
    compare = ["rsync", "-naiHXc", "--delete", "--filter=-x trusted.*"]
    assert run(*compare, f"{original}/", node.mount(copy)) == ""
