"""Republishing, fsGroup, and ReadWriteOnce across two nodes."""

from driver import capability, frozen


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
