import pytest

import images
import kube
import release
import workloads


@pytest.fixture(scope="session")
def installed():
    """A second run on the same node uses the release of the first."""
    if not kube.run("helm", "list", "--short"):
        images.applications()
        images.sidecars()
        images.holdfast("first")
        kube.add_disks(6)
        image = {"repository": "local/holdfast", "tag": "first"}
        release.install({"global": {"image": image}, "server": {"shareNodes": True}})


@pytest.fixture(autouse=True)
def before(installed):
    """The cluster's status at the start of the test."""
    workloads.delete_pods()
    return release.healthy()


@pytest.fixture(scope="session")
def data(installed):
    return workloads.Data()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    report = yield
    if report.failed:
        report.sections += [*kube.diagnostics(), ("holdfast status", release.holdfast("status", check=False))]
    return report
