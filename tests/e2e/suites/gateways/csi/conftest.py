import pytest

pytest.register_assert_rewrite("driver")

from driver import Cluster, Node


@pytest.fixture(scope="module")
def cluster():
    with Cluster("--secure", "--metanodes=1", "--separate-processes") as cluster:
        yield cluster


@pytest.fixture
def controller(cluster):
    cluster.log.write_text("")
    controller = cluster.controller()
    yield controller
    controller.stop()
    print(cluster.log.read_text()[-6000:])


@pytest.fixture
def node(cluster):
    with Node(cluster) as node:
        yield node.start()
