"""Pods across the loss of the mounter."""

import contextlib
import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from driver import fails, frozen, mounts_below, run, wait_for

INTERPRETER = """
import ctypes, errno, fcntl, os, sys
for line in sys.stdin:
    try:
        exec(line)
        print("ok", flush=True)
    except OSError as error:
        print(errno.errorcode[error.errno], flush=True)
"""
KERNEL = tuple(int(part) for part in os.uname().release.split(".")[:2])
needs_resending = pytest.mark.skipif(KERNEL < (6, 9), reason="the kernel cannot resend requests")


class Pod:
    """Has a file open. The test itself must not: its children would close it at their start, and wait for the mounter."""

    def __init__(self, node, target, *prefix):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        self.process = subprocess.Popen([*prefix, sys.executable, "-c", INTERPRETER], cwd=target, **pipes)
        node.callback(self.process.kill)
        assert self("file = open('file', 'wb', 0); file.write(b'synced'); os.fsync(file)") == "ok"
        wait_for(lambda: is_held(node))

    def __call__(self, statement):
        print(statement, file=self.process.stdin, flush=True)
        return self.process.stdout.readline().strip()

    def exit(self):
        self.process.communicate(timeout=60)


def is_held(node):
    """Whether the plugin has the descriptors, and the keeper has dismissed its watchdog."""
    with contextlib.suppress(OSError):
        files = [it.readlink().name for it in Path(f"/proc/{node.plugin.pid}/fd").iterdir()]
        return "fuse" in files and not node.workers("watchdog")


def wait_for_event(node, reason, count=1):
    wait_for(lambda: node.cluster.log.read_text().count(f"reason={reason}") >= count)


def lose_a_write(node, pod):
    with frozen(node.cluster.pids("datanode")):
        assert pod("file.write(bytes(192 << 10))") == "ok"
        node.mounter.stop()
    wait_for_event(node, "MountLost")


@pytest.mark.parametrize(
    "plugin_stops",
    [
        "together",
        pytest.param("never", marks=pytest.mark.long),
        pytest.param("before", marks=pytest.mark.long),
        pytest.param("after", marks=pytest.mark.long),
    ],
)
def test_a_stopped_mounter_loses_neither_writes_nor_locks(cluster, controller, node, plugin_stops):
    volume = controller.create()
    target = node.mount(volume)
    pod = Pod(node, target)
    assert pod("fcntl.flock(file, fcntl.LOCK_EX); file.write(b', unsynced')") == "ok"

    def replace_plugin():
        assert node.plugin.process.wait(60) == 0
        node.plugin.start()

    if plugin_stops == "before":
        node.plugin.stop(signal.SIGTERM)
    os.kill(node.mounter.pid, signal.SIGTERM)
    if plugin_stops == "after":
        wait_for_event(node, "MountSuspended")
    if plugin_stops in ("together", "after"):
        os.kill(node.plugin.pid, signal.SIGTERM)
    wait_for(lambda: any(it.process.poll() is not None for it in (node.mounter, node.plugin)))
    if is_replaced := node.plugin.process.poll() is not None:
        replace_plugin()
    assert node.mounter.process.wait(60) == 0
    node.mounter.start()
    if plugin_stops != "never" and not is_replaced:
        replace_plugin()

    assert pod("file.write(b', later'); os.fsync(file)") == "ok"
    assert pod("fcntl.flock(open('file'), fcntl.LOCK_EX | fcntl.LOCK_NB)") == "EAGAIN"
    clients = cluster.admin("client", "list", volume.split(":")[0])
    assert any(it["mount"].endswith(f":{node.staging(volume)}") for it in clients), "it names the dead keeper's PID"
    assert (target / "file").read_text() == "synced, unsynced, later"
    pod.exit()
    node.unmount(volume, target)
    node.assert_clean()


@pytest.mark.long  # It waits for a session to expire.
def test_a_mounter_that_returns_after_the_lease_loses_only_locks(cluster, controller, node):
    volume = controller.create()
    target = node.mount(volume)
    pod = Pod(node, target)
    assert pod("lock = open('lock', 'wb', 0); fcntl.flock(lock, fcntl.LOCK_EX); file.write(b', unsynced')") == "ok"
    node.mounter.stop(signal.SIGTERM)
    wait_for(lambda: all(it["suspended_ms"] for it in cluster.admin("client", "list", volume.split(":")[0])))
    node.mounter.start()
    assert [pod("file.write(b', too early')"), pod("lock.write(b'x')")] == ["EIO", "EIO"]
    pod("lock.close()")
    wait_for(lambda: pod("file.write(b', later'); os.fsync(file)") == "ok")
    assert (target / "file").read_text() == "synced, unsynced, later"


@needs_resending
def test_open_files_survive_a_killed_mounter_and_report_lost_writes(controller, node):
    volume = controller.create()
    target = node.mount(volume)
    pod = Pod(node, target)
    # The state that this stop saves must not hide the later loss.
    node.mounter.stop(signal.SIGTERM)
    node.mounter.start()
    wait_for_event(node, "MountRecovered")
    node.plugin.restart()
    wait_for(lambda: is_held(node))
    assert pod("file.write(b'!'); os.fsync(file)") == "ok"
    lose_a_write(node, pod)
    assert node.stats(volume, target).volume_condition.abnormal
    node.mounter.start()
    assert [pod("os.fsync(file)"), pod("file.seek(7); file.write(b'?'); os.fsync(file)")] == ["EIO", "ok"]
    assert (target / "file").read_text() == "synced!?"
    assert not node.stats(volume, target).volume_condition.abnormal


def test_a_mount_that_cannot_continue_is_replaced_and_its_last_flush_reports_the_loss(controller, node):
    volume = controller.create()
    target = node.mount(volume)
    pod = Pod(node, target)
    lose_a_write(node, pod)
    # Ends the connection, as on a kernel that cannot resend. The pod keeps it mounted.
    assert pod("assert ctypes.CDLL(None).umount2(os.getcwdb(), 1) == -1; os.fsync(file)") == "ENOTCONN"
    node.mounter.start()
    wait_for_event(node, "MountReplaced")
    assert (target / "file").read_text() == "synced"
    pod.exit()
    with fails("INTERNAL", "lost"):
        node.unmount(volume, target)
    wait_for_event(node, "FlushFailed")
    node.unmount(volume)
    node.assert_clean()


def test_dead_targets_are_replaced_without_uncovering_their_directories(controller, node):
    volume = controller.create()
    target, protected, part = node.mount(volume), node.publish(volume, readonly=True), node.root / "subpath"
    for directory in (target / "directory", part):
        directory.mkdir()
    run("mount", "--bind", target / "directory", part)
    node.plugin.stop()
    node.mounter.stop()
    bare, seen = node.root.stat().st_dev, set()

    def watch(until):
        while not until.done():
            for path in (target, protected, part):
                with contextlib.suppress(OSError):
                    seen.add(path.stat().st_dev)

    node.mounter.start()
    with ThreadPoolExecutor() as pool:
        replaced = pool.submit(wait_for_event, node, "MountReplaced", 2)
        pool.submit(watch, replaced)
        node.plugin.start()
        replaced.result()
    assert bare not in seen
    assert len(mounts_below(node.root)) == 4
    assert part.samefile(protected / "directory")
    assert [bool(os.statvfs(it).f_flag & os.ST_RDONLY) for it in (target, protected, part)] == [False, True, False]
    run("umount", part)
    node.unmount(volume, target, protected)
    node.assert_clean()


@pytest.mark.long  # The driver waits for a minute.
def test_a_mount_that_cannot_flush_is_aborted_when_its_pod_is_deleted(cluster, controller, node):
    volume = controller.create()
    target = node.mount(volume)
    # The chart's mounter has hostPID, so it sees that the pod was killed.
    pod = Pod(node, target, "nsenter", "--pid", f"--target={node.mounter.pid}")
    with frozen(cluster.pids("metanode")):
        assert pod("file.write(b', unsynced')") == "ok"
        assert pod("os.kill(os.getpid(), 9)") == ""
        pod.exit()
        # This call stays on the mount, as the driver's own check for dead mounts does.
        wait_for(lambda: node.stats(volume, node.staging(volume)).volume_condition.abnormal)
        node.unmount(volume, target)
        assert mounts_below(node.root) == []
        wait_for_event(node, "FlushFailed")
        assert "was aborted" in cluster.log.read_text()
    node.assert_clean()
    assert (node.mount(volume) / "file").read_text().startswith("synced")
