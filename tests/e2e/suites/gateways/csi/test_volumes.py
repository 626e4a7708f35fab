"""The life of a volume, its parameters and credentials, and invalid requests."""

import json
import os
import subprocess

import pytest

from driver import BINARY, MIB, READ_ONLY_MANY, SIZE, Node, capability, fails, mounts_below, run, wait_for


def test_every_call_can_be_repeated_and_the_plugins_killed_between_calls(cluster, controller, node):
    controller.is_unstable = node.plugin.is_unstable = True
    volume = controller.create("pvc-life")
    first = node.mount(volume)
    with (first / "log").open("wb", buffering=0) as held, Node(cluster) as other:
        held.write(b"one")
        reader, remote = node.publish(volume, readonly=True), other.start().mount(volume)
        assert len(mounts_below(node.root)) == 3
        with pytest.raises(OSError, match="Read-only"):
            (reader / "new").touch()
        (remote / "remote").write_text("both nodes write")
        assert (reader / "remote").read_text() == "both nodes write"
        snapshot = controller.snapshot(volume)
        assert controller.expand(volume, 2 * SIZE) == 2 * SIZE
        held.write(b" two")
        os.fsync(held.fileno())
        assert (remote / "log").read_text() == "one two"
        other.unmount(volume, remote)
    with fails("FAILED_PRECONDITION", "used by"):
        controller.call("DeleteVolume", id=volume)
    (first / "log").write_text("never synced")
    node.unmount(volume, first, reader)
    with fails("FAILED_PRECONDITION", "snapshots"):
        controller.call("DeleteVolume", id=volume)

    restored = controller.create(source={"snapshot": {"id": snapshot}})
    clone = controller.create(size=2 * SIZE, source={"volume": {"id": volume}})
    controller.call("DeleteSnapshot", id=snapshot)
    controller.call("DeleteVolume", id=volume)
    node.plugin.is_unstable = False
    for copy, text in [(restored, "one"), (clone, "never synced")]:
        target = node.mount(copy)
        assert (target / "log").read_text() == text
        node.unmount(copy, target)
        controller.call("DeleteVolume", id=copy)
    assert not {volume, restored, clone} & cluster.volumes().keys()
    node.assert_clean()
    wait_for(lambda: snapshot.split("@")[1] in json.dumps(cluster.admin("audit")))


def test_the_size_is_enforced_reported_and_expanded_online(controller, node):
    volume, data = controller.create(size=8 * MIB), os.urandom(12 * MIB)
    target = node.mount(volume)
    with pytest.raises(OSError, match="quota"):
        (target / "file").write_bytes(data)
    assert [controller.expand(volume, size) for size in (SIZE, MIB)] == [SIZE, SIZE]
    wait_for(lambda: node.stats(volume, target).usage[0].total == SIZE)
    (target / "file").write_bytes(data)
    wait_for(lambda: node.stats(volume, target).usage[0].used == len(data))
    stats = node.stats(volume, target)
    assert (stats.usage[1].used, stats.volume_condition.abnormal) == (2, False)


def test_parameters_and_mount_options_apply(cluster, controller, node):
    cluster.admin("disk", "label", "ssd", "1", "2", "3")
    parameters = {"code": "2+1", "label": "ssd", "compression": "ZSTD", "asyncdirs": "true", "rootMode": "0701"}
    volume = controller.create("Any name", parameters=parameters | {"csi.storage.k8s.io/pvc/name": "data"})
    shown = cluster.volumes()[volume]
    assert (shown["code"], shown["compression"], shown["asyncdirs"]) == ("2+1", "zstd", True)
    assert shown["classes"][0]["label"] == "ssd"
    assert controller.create("Any name", parameters=parameters) == volume
    for change in [{"size": 2 * SIZE}, {"parameters": {}}, {"source": {"volume": {"id": "pvc-other"}}}]:
        with fails("ALREADY_EXISTS"):
            controller.create("Any name", **{"parameters": parameters} | change)

    target = node.mount(volume, volume_capability=capability(mount_flags=["noexec, nodev"], volume_mount_group="77"))
    (target / "file").touch()
    assert (target.stat().st_mode, (target / "file").stat().st_gid) == (0o42771, 77)
    assert os.statvfs(node.publish(volume, readonly=True)).f_flag & os.ST_NOEXEC
    node.stage(volume)
    assert "changed mount options" in cluster.log.read_text()
    with fails("ALREADY_EXISTS"):
        node.stage("pvc-other", staging_target_path=node.staging(volume))
    with fails("ALREADY_EXISTS"):
        node.publish(volume, target, readonly=True)


def test_invalid_requests_leave_nothing_behind(cluster, controller, node):
    volume = controller.create()
    before = cluster.volumes().keys()
    for name, value in [("cod", "4+2"), ("code", "4"), ("encrypt", "maybe"), ("zones", "7"), ("rootMode", "9")]:
        with fails("INVALID_ARGUMENT", name):
            controller.create(parameters={name: value})
    with fails("INVALID_ARGUMENT", "capacity"):
        controller.create(size=-1)
    with fails("FAILED_PRECONDITION", "disks"):
        controller.create(parameters={"code": "20+4"})
    block = {"access_mode": {"mode": 1}}
    for wrong in [block, capability(0), capability(fs_type="ext4"), capability(mount_flags=["ro,credential=x"])]:
        with fails("INVALID_ARGUMENT"):
            controller.create(volume_capabilities=[capability(), wrong])
        validation = controller.call("ValidateVolumeCapabilities", volume_id=volume, volume_capabilities=[wrong])
        assert validation.message and not validation.HasField("confirmed")
    with fails("INTERNAL", "unknown mount option 'fast'"):
        node.stage(volume, volume_capability=capability(mount_flags=["fast"]))
    with fails("FAILED_PRECONDITION", "not staged"):
        node.publish(volume)
    assert cluster.volumes().keys() == before
    node.assert_clean()


def test_a_renamed_volume_is_staged_and_expanded_but_not_deleted(cluster, controller, node):
    volume = controller.create("pvc-before")
    number = volume.split(":")[1]
    cluster.admin("volume", "set", "pvc-before", "--rename", "pvc-after")
    controller.create("pvc-before", size=4 * SIZE)
    target = node.mount(volume)
    assert node.stats(volume, target).usage[0].total == SIZE
    controller.expand(volume, 2 * SIZE)
    node.unmount(volume, target)
    with fails("NOT_FOUND"):
        node.stage(f"pvc-of-another-cluster:{number}")
    node.assert_clean()
    controller.call("DeleteVolume", id=volume)
    assert cluster.volumes()[f"pvc-after:{number}"]["quota_bytes"] == 2 * SIZE


def test_a_stale_handle_never_reaches_a_later_volume(cluster, controller, node):
    stale = controller.create("pvc-reused")
    controller.call("DeleteVolume", id=stale)
    volume = controller.create("pvc-reused")
    for handle in [stale, "pvc-reused", "pvc-reused:0", f"{volume}/directory"]:
        controller.call("DeleteVolume", id=handle)
    for call in [node.stage, controller.snapshot, lambda it: controller.expand(it, 2 * SIZE)]:
        with fails("NOT_FOUND"):
            call(stale)
    assert cluster.volumes()[volume]["quota_bytes"] == SIZE


def test_an_existing_directory_is_mounted_with_a_client_credential(cluster, controller, node):
    secrets = cluster.credential("create", "client", "--volume", "demo")
    (node.mount("demo", secrets=secrets) / "2024/summer").mkdir(parents=True)
    target = node.mount("demo/2024", secrets=secrets, volume_capability=capability(READ_ONLY_MANY))
    with pytest.raises(OSError, match="Read-only"):
        (target / "summer").rmdir()
    node.plugin.call("NodeUnpublishVolume", volume_id="demo", path=str(target))
    assert os.listdir(target) == ["summer"]
    with fails("INTERNAL", "no directory"):
        node.stage("demo/2025", secrets=secrets)
    with fails("UNAUTHENTICATED", "for volume 'demo'"):
        node.stage(controller.create(), secrets=secrets)
    with fails("INVALID_ARGUMENT", "whole volume"):
        controller.snapshot("demo/2024")


def test_a_restricted_credential_does_not_get_another_claims_mount(cluster, node):
    writer = cluster.credential("create", "writer", "--volume", "demo")
    reader = cluster.credential("create", "reader", "--volume", "demo", "--read-only")
    assert node.mount("demo", secrets=writer, volume_capability=capability(volume_mount_group="77")).stat().st_gid == 0
    with fails("FAILED_PRECONDITION", "#TAG"):
        node.publish("demo", secrets=reader)
    with pytest.raises(OSError, match="Read-only"):
        (node.mount("demo#reader", secrets=reader) / "file").touch()


def test_credentials_are_checked_renewed_and_never_logged(cluster, controller, node, monkeypatch):
    monkeypatch.setattr(cluster, "log_level", "trace")
    for container in (controller, node.plugin, node.mounter):
        container.restart()
    volume, pem = controller.create(), cluster.secrets["credential"]
    rival = cluster.credential("create", "rival", "--service", "other-*")
    for secrets in [{}, rival, {"wrong-key": pem}, {"credential": pem[:-80]}]:
        with fails("UNAUTHENTICATED"):
            controller.call("DeleteVolume", id=volume, secrets=secrets)
        with fails("UNAUTHENTICATED"):
            node.stage(volume, secrets=secrets)
    node.assert_clean()
    target = node.mount(volume, secrets={"credential": pem.replace("\n", "\r\n")})
    renewed = cluster.credential("renew", "driver")
    for secrets in (renewed, cluster.credential("create", "second", "--service", "pvc-*")):
        node.publish(volume, target, secrets=secrets)
    with fails("UNAUTHENTICATED"):
        node.publish(volume, secrets=rival)
    with fails("UNAVAILABLE", "stays staged"):
        node.stage(volume, secrets=rival)
    (file,) = (node.root / "run").glob("*.pem")
    assert (file.read_text(), file.stat().st_mode) == (renewed["credential"], 0o100600)
    wait_for(lambda: "using credential 'driver'" in cluster.log.read_text())
    node.unmount(volume, target)
    node.assert_clean()
    log = cluster.log.read_text()
    assert not [line for line in (pem + renewed["credential"]).splitlines() if len(line) > 20 and line in log]


def test_a_volume_with_a_locked_object_is_not_deleted(cluster, controller):
    volume, key = controller.create("pvc-locked"), cluster.admin("s3", "key", "create", "lock", "--buckets", "pvc-*")
    serve = [BINARY, "s3", "serve", "--json", "--listen=127.0.0.1:0", "--volmgr", cluster.volmgr]
    curl = ["curl", "-qfsS", "--noproxy", "*", "-XPUT", "-Hx-amz-content-sha256:UNSIGNED-PAYLOAD"]
    curl += ["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", f"{key['access_key_id']}:{key['secret_access_key']}"]
    with subprocess.Popen([*serve, "--credential", cluster.ready["credential"]], stdout=subprocess.PIPE) as gateway:
        try:
            bucket = json.loads(gateway.stdout.readline())["endpoint"] + "/pvc-locked"
            run(*curl, "-Hx-amz-bucket-object-lock-enabled:true", bucket)
            run(*curl, "-Hx-amz-object-lock-legal-hold:ON", "-dcontent", f"{bucket}/held")
        finally:
            gateway.terminate()
    wait_for(lambda: not cluster.admin("client", "list", "pvc-locked"))
    with fails("FAILED_PRECONDITION", "Object Lock"):
        controller.call("DeleteVolume", id=volume)
    assert volume in cluster.volumes()
