"""The chart passes its lint, and its command lines serve a volume of an open cluster."""

import subprocess

import pytest

from chart import CLUSTER, CLUSTER_MINIMAL, FULL, MINIMAL, helm, pods, render
from driver import SIZE, Cluster, Controller, Node, capability, wait_for


@pytest.mark.parametrize("values", [FULL, pytest.param(MINIMAL, marks=pytest.mark.long)])
def test_the_rendered_commands_serve_a_volume(values):
    helm(values, "lint", "--strict")
    with Cluster("--open", "--metanodes=1") as cluster, Node(cluster) as node:
        objects = render(values | {"volmgrs": cluster.volmgr, "kubeletDir": f"{node.root}/"})
        kinds, specs = {it["kind"]: it for it in objects}, pods(objects)

        def arguments(component):
            """Replaces the container's paths with those of its volumes, within the node's directory."""
            container = specs[component]["containers"][0]
            hosts = {it["name"]: it.get("hostPath", {}).get("path", "") for it in specs[component]["volumes"]}
            line = " ".join(container["args"]).replace("$(NODE_NAME)", "worker")
            for mount in container["volumeMounts"]:
                host = hosts[mount["name"]].removeprefix(str(node.root))
                line = line.replace(f"={mount['mountPath']}/", f"={node.root}{host}/")
            return line.split()

        controller = Controller(cluster, *arguments("controller"))
        node.callback(controller.stop)
        node.start(arguments("node"), arguments("mounter"))
        assert f"--kubelet-registration-path={node.plugin.ready['address']}" in specs["node"]["containers"][1]["args"]
        assert node.plugin.call("NodeGetInfo").node_id == "worker"
        storage = kinds["StorageClass"]
        for plugin in (controller, node.plugin):
            info, driver = plugin.call("GetPluginInfo"), kinds["CSIDriver"]["metadata"]
            assert info.name == driver["name"] == storage["provisioner"]
            assert info.vendor_version == driver["labels"]["app.kubernetes.io/version"]
        volume = controller.create(parameters=storage.get("parameters"))
        assert volume.startswith(values.get("volumeNamePrefix", "pvc"))
        target = node.mount(volume, volume_capability=capability(mount_flags=storage["mountOptions"]))
        (target / "file").write_text("data")
        wait_for(lambda: node.stats(volume, target).usage[0].total == SIZE)
        node.unmount(volume, target)


def test_a_quota_admits_the_critical_priority_classes_unless_it_is_turned_off():
    def admitted(objects):
        quotas = [it for it in objects if it["kind"] == "ResourceQuota" and it["metadata"]["namespace"] == "holdfast"]
        assert len({it["metadata"]["name"] for it in quotas}) == len(quotas)
        return {name for it in quotas for name in it["spec"]["scopeSelector"]["matchExpressions"][0]["values"]}

    for objects in (render(MINIMAL), render(CLUSTER_MINIMAL | {"csi": {"enabled": False}}, CLUSTER)):
        assert set() < {it.get("priorityClassName") for it in pods(objects).values()} - {None} <= admitted(objects)
    off = {"priorityQuota": False}
    assert admitted(render(CLUSTER_MINIMAL, CLUSTER))
    assert not admitted(render(MINIMAL | off) + render(CLUSTER_MINIMAL | off | {"csi": off}, CLUSTER))


@pytest.mark.parametrize(
    ("mistake", "named"),
    [
        ({"volmgrs": []}, "volmgrs"),
        ({"image": {}}, "image.repository"),
        ({"secretname": "a"}, "secretname"),
        ({"volumeNamePrefix": "A"}, "volumeNamePrefix"),
        ({"storageClass": {"parameters": {"rootMode": 0o777}}}, "rootMode"),
        ({"storageClass": {"parameters": {"compresion": "lz4"}}}, "compresion"),
    ],
)
def test_mistakes_in_values_are_named(mistake, named, capfd):
    with pytest.raises(subprocess.CalledProcessError):
        render(MINIMAL | mistake)
    assert named in capfd.readouterr().err
