"""Republishing, fsGroup, and ReadWriteOnce across two nodes."""

import errno
import os
import re
import signal
from pathlib import Path

import pytest

from driver import Node, capability, fails, frozen, run, wait_for

ONCE, ENFORCED = capability(1), {"enforceReadWriteOnce": "true"}


def test_republishing_succeeds_with_a_bad_secret_a_hung_mount_or_no_mounter(cluster, controller, node):
    volume = controller.create()
    target = node.mount(volume)
    for secrets in ({"credential": "damaged"}, cluster.credential("create", "rival", "--service", "other-*")):
        node.publish(volume, target, secrets=secrets)
    assert cluster.log.read_text().count("cannot refresh") == 2
    (target / "file").write_text("data")
    (file,) = (node.root / "run").glob("*.pem")
    assert file.read_text() == cluster.secrets["credential"]
    with frozen(node.workers()):
        node.publish(volume, target)
    node.mounter.stop()
    renewed = cluster.credential("renew", "driver")
    node.publish(volume, target, secrets=renewed)
    assert file.read_text() == renewed["credential"]


def test_fs_group_covers_existing_files_on_request_and_follows_no_link(controller, node):
    volume, wanted = controller.create(), capability(volume_mount_group="77")
    target, outside, arguments = node.mount(volume), node.root / "outside", node.plugin.arguments
    file = target / "directory/file"
    for directory in (file.parent, outside):
        directory.mkdir(0o700)
    file.touch(0o600)
    (target / "link").symlink_to(outside)

    def access(path):
        return path.stat().st_gid, path.stat().st_mode & 0o7777

    def start_pod(*policy):
        node.plugin.arguments = (*arguments, *policy)
        node.plugin.restart()
        node.publish(volume, volume_capability=wanted)
        return access(file)

    assert start_pod() == start_pod("--fs-group=OnRootMismatch") == (0, 0o600)
    target.chmod(0o755)
    assert start_pod("--fs-group=OnRootMismatch") == (77, 0o660)
    file.chmod(0o700)
    assert start_pod("--fs-group=Always") == (77, 0o760)
    assert [access(it) for it in (target, file.parent, outside)] == [(77, 0o2775), (77, 0o2770), (0, 0o700)]
    # Republishing must not undo what a running pod has chosen.
    file.chmod(0o600)
    node.publish(volume, target, volume_capability=wanted)
    assert access(file) == (77, 0o600)


@pytest.fixture
def other(cluster):
    with Node(cluster) as node:
        yield node.start()


def claim(node, volume):
    node.stage(volume, volume_capability=ONCE, volume_context=ENFORCED)
    return node.publish(volume, volume_capability=ONCE)


def clients(cluster, volume):
    return cluster.admin("client", "list", volume.split(":")[0])


def append(target, text):
    with (target / "file").open("ab", buffering=0) as file:
        file.write(text)
        os.fsync(file)


def is_fenced(target):
    try:
        append(target, b" stale")
    except OSError as error:
        return error.errno in (errno.ESTALE, errno.ENOTCONN)
    pytest.fail("a fenced node has written")


def test_only_claims_for_one_node_are_enforced(controller):
    def attributes(parameters, *modes):
        created = controller.call("CreateVolume", name="pvc-modes", parameters=parameters, volume_capabilities=modes)
        return dict(created.volume.volume_context)

    declined = {"enforceReadWriteOnce": "false"}
    assert attributes({}, ONCE) == attributes(ENFORCED, ONCE) == ENFORCED
    assert attributes(ENFORCED, ONCE, capability()) == attributes(declined, ONCE) == declined
    assert attributes({}, capability()) == {}
    with fails("INVALID_ARGUMENT", "true or false"):
        attributes({"enforceReadWriteOnce": "maybe"}, ONCE)


def test_an_earlier_volume_on_two_nodes_is_reported_and_can_be_converted(cluster, controller, node, other):
    volume, converted = controller.create(), capability(1, mount_flags=["enforceReadWriteOnce"])
    for it, name in ((node, "east"), (other, "west")):
        run("nsenter", "--uts", f"--target={it.mounter.pid}", "hostname", name)
    first, second = (it.mount(volume, volume_capability=ONCE) for it in (node, other))
    wait_for(lambda: "ReadWriteOnce, but mounted on east and west" in cluster.log.read_text())
    # A restarted kubelet stages again, with the new options. That fences no running pod.
    for it, target in ((node, first), (other, second)):
        it.stage(volume, volume_capability=converted)
        append(target, b"shared ")
    node.unmount(volume, first)
    other.unmount(volume, second)
    assert (node.mount(volume, volume_capability=converted) / "file").read_text() == "shared shared "
    with fails("FAILED_PRECONDITION", "in use"):
        other.stage(volume, volume_capability=converted)


def test_a_healthy_node_keeps_its_volume_until_it_leaves_or_is_evicted(cluster, controller, node, other):
    volume = controller.create()
    first = claim(node, volume)
    node.plugin.restart()
    second = claim(node, volume)
    with fails("FAILED_PRECONDITION", node.staging(volume)):
        claim(other, volume)
    other.assert_clean()
    append(first, b"first")
    node.unmount(volume, first, second)
    evicted = claim(other, volume)
    append(evicted, b" moved")

    (client,) = clients(cluster, volume)
    cluster.admin("client", "evict", volume.split(":")[0], str(client["id"]))
    wait_for(lambda: is_fenced(evicted))
    other.publish(volume, evicted, volume_capability=ONCE)
    assert other.stats(volume, evicted).volume_condition.abnormal
    target = claim(node, volume)
    # It looks for fenced mounts at its start.
    other.plugin.restart()
    wait_for(lambda: "MountFenced" in cluster.log.read_text())
    with fails("FAILED_PRECONDITION", "in use"):
        other.publish(volume, volume_capability=ONCE)
    assert (target / "file").read_text() == "first moved"
    other.unmount(volume, evicted)
    other.assert_clean()


@pytest.mark.long
def test_a_mount_that_is_evicted_before_its_recovery_is_reported_as_fenced(cluster, controller, node):
    volume = controller.create()
    append(claim(node, volume), b"old")
    (client,) = clients(cluster, volume)
    with frozen([node.plugin.pid]):
        cluster.admin("client", "evict", volume.split(":")[0], str(client["id"]))
        node.mounter.stop()
    node.mounter.start()
    wait_for(lambda: f"volume {volume.split(':')[0]}: another node has taken over" in cluster.log.read_text())
    assert (node.publish(volume, volume_capability=ONCE) / "file").read_text() == "old"


@pytest.mark.long
def test_a_silent_node_returns_only_if_no_other_has_taken_over(cluster, controller, node, other):
    # All three share one wait for the suspension.
    volumes = kept, taken, suspended = [controller.create() for _ in range(3)]
    with Node(cluster) as third:
        targets = {kept: claim(node, kept), taken: claim(node, taken), suspended: claim(third.start(), suspended)}
        for target in targets.values():
            append(target, b"old")
        third.mounter.stop(signal.SIGTERM)
        with frozen(node.workers()):
            wait_for(lambda: all(client["suspended_ms"] for it in volumes for client in clients(cluster, it)))
            for volume in (taken, suspended):
                target = claim(other, volume)
                append(target, b" new")
                other.unmount(volume, target)
        third.mounter.start()
        wait_for(lambda: is_fenced(targets[taken]) and is_fenced(targets[suspended]))
        wait_for(lambda: any(it["suspended_ms"] is None for it in clients(cluster, kept)))
        append(targets[kept], b" again")
        # A new pod may take a free volume back.
        for owner, volume in ((node, taken), (third, suspended)):
            assert (owner.publish(volume, volume_capability=ONCE) / "file").read_text() == "old new"
        for volume in volumes:
            with fails("FAILED_PRECONDITION", "in use"):
                claim(other, volume)


def test_the_parameter_hard_reaches_the_mount(controller, node):
    created = controller.call("CreateVolume", name="pvc-soft", parameters={"hard": "false"}, volume_capabilities=[ONCE])
    node.mount(created.volume.volume_id, volume_context=created.volume.volume_context)
    (worker,) = node.workers()
    assert "soft" in re.split("[=,\0]", Path(f"/proc/{worker}/cmdline").read_text())
