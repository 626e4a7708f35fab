"""Mounts across upgrades and the loss of the driver's containers."""

import fcntl
import os
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from driver import BINARY, children, fails, frozen, mounts_below, wait_for


def test_a_new_plugin_upgrades_mounts_with_open_files_and_locks(cluster, controller, node):
    def restart_plugin():
        cluster.log.write_text("")
        node.plugin.restart()
        wait_for(lambda: "upgrade-mount:" in cluster.log.read_text())

    target = node.mount(controller.create())
    with (target / "file").open("wb", buffering=0) as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        held.write(b"before")
        (worker,) = node.workers()
        restart_plugin()
        assert node.workers() == [worker]

        node.plugin.binary = shutil.copy(BINARY, node.root)
        with open(node.plugin.binary, "ab") as binary:
            binary.write(b"the next release")
        restart_plugin()
        wait_for(lambda: worker not in node.workers())
        node.plugin.restart()
        held.write(b" and after")
        os.fsync(held.fileno())
        with (target / "file").open() as other:
            assert other.read() == "before and after"
            with pytest.raises(BlockingIOError):
                fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
    node.mount(controller.create())
    assert [Path(f"/proc/{pid}/exe").read_bytes()[-7:] for pid in node.workers()] == [b"release"] * 2


@pytest.mark.parametrize("how", [signal.SIGKILL, pytest.param(signal.SIGTERM, marks=pytest.mark.long)])
def test_new_pods_get_a_new_mount_after_the_mounter_is_lost(cluster, controller, node, how):
    volume, abandoned = controller.create(), controller.create()
    old, republished, unused = node.mount(volume), node.publish(volume), node.mount(abandoned)
    with (old / "file").open("wb", buffering=0) as file:
        file.write(b"kept")
        if how == signal.SIGKILL:
            os.fsync(file.fileno())
    assert (node.mounter.stop(how) == 0) == (how == signal.SIGTERM)
    assert node.stats(volume, old).volume_condition.abnormal
    with fails("UNAVAILABLE", "mounter"):
        node.publish(volume)
    node.unmount(abandoned, unused)
    assert ("FlushFailed" in cluster.log.read_text()) == (how == signal.SIGKILL)

    node.plugin.restart()
    wait_for(lambda: Path(node.staging(volume)) not in mounts_below(node.root))
    node.mounter.start()
    new = node.publish(volume, secrets={})
    node.publish(volume, republished)
    assert [(it / "file").read_text() for it in (new, republished)] == ["kept"] * 2
    node.unmount(volume, old, new, republished)
    node.assert_clean()


def test_a_hung_mount_blocks_neither_its_pod_nor_other_volumes(controller, node):
    volume = controller.create()
    target = node.mount(volume)
    with frozen(node.workers()):
        with fails("DEADLINE_EXCEEDED"):
            node.plugin.send("NodeGetVolumeStats", timeout=2, volume_id=volume, path=str(target))
        node.plugin.call("NodeUnpublishVolume", volume_id=volume, path=str(target))
        assert not target.exists()
        (node.mount(controller.create()) / "file").touch()


@pytest.mark.long
def test_a_plugin_killed_while_staging_leaves_one_mount(cluster, controller, node):
    volume = controller.create()
    with ThreadPoolExecutor() as pool:
        with frozen(cluster.pids("metanode")):
            interrupted = pool.submit(node.stage, volume)
            wait_for(node.workers)
            node.plugin.restart()
            with fails("DEADLINE_EXCEEDED"):
                node.stage(volume, timeout=1)
        assert interrupted.exception()
        wait_for(lambda: mounts_below(node.root))
        targets = list(pool.map(node.mount, [volume] * 4))
    assert len(mounts_below(node.root)) == 5
    wait_for(lambda: len(children(node.mounter.pid)) == 1)
    node.unmount(volume, *targets)
    node.assert_clean()
