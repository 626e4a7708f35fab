"""Republishing, fsGroup, and ReadWriteOnce across two nodes."""

from driver import frozen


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
