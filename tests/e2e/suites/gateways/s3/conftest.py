import subprocess
import uuid

import pytest

from support import Bucket, Cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster"), "--separate-processes", "--asyncdirs") as cluster:
        yield cluster


@pytest.fixture
def demo(cluster):
    """The bucket that is mounted."""
    return Bucket(cluster.gateway.client(), "demo")


@pytest.fixture
def bucket(cluster):
    bucket = Bucket(cluster.gateway.client(), f"test-{uuid.uuid4()}")
    bucket.create_bucket()
    return bucket


@pytest.fixture
def certificate(tmp_path):
    line = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -out cert.pem -keyout key.pem"
    extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE"]
    subprocess.run(line.split() + extensions, cwd=tmp_path, check=True, capture_output=True)
    return str(tmp_path / "cert.pem"), str(tmp_path / "key.pem")
