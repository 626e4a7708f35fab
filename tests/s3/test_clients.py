"""Real clients, with nothing configured but the endpoint and the key."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support import MIB


@pytest.fixture
def shell(cluster, tmp_path):
    """Runs a script in a directory that contains `tree`."""
    shutil.copytree("/usr/include/linux/netfilter", tmp_path / "tree/netfilter")
    for name, size in (("large", 17 * MIB), ("empty", 0), ("a b+c%d&<é>", 5), ("netfilter.txt", 70_000)):
        (tmp_path / "tree" / name).write_bytes(os.urandom(size))
    environment = os.environ | {name.upper(): value for name, value in cluster.gateway.secrets.items()}
    environment |= {
        "HOME": str(tmp_path),
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "URL": cluster.gateway.url,
    }
    return lambda script: subprocess.run(["bash", "-ec", script], cwd=tmp_path, env=environment, check=True)


def test_aws_syncs_both_ways(cluster, shell):
    shell(f"""export AWS_ENDPOINT_URL=$URL
        aws s3 sync --only-show-errors tree s3://demo/up
        diff -r tree {cluster.mount}/up
        test -z "$(aws s3 sync tree s3://demo/up 2>&1)"
        cp -r tree {cluster.mount}/down
        aws s3 mb s3://second
        aws s3 sync --only-show-errors s3://demo/down s3://second
        aws s3 sync --only-show-errors s3://second back
        diff -r tree back
        aws s3 rb --force s3://second > /dev/null""")


def test_rclone_checks_what_it_has_copied(shell):
    shell("""export RCLONE_S3_PROVIDER=Other RCLONE_S3_ENDPOINT=$URL
        export RCLONE_S3_ACCESS_KEY_ID=$AWS_ACCESS_KEY_ID RCLONE_S3_SECRET_ACCESS_KEY=$AWS_SECRET_ACCESS_KEY
        rclone copy tree :s3:rclone
        rclone check tree :s3:rclone
        rclone check --download tree :s3:rclone
        rclone purge :s3:rclone""")


def test_restic_backs_up_checks_and_restores(shell):
    shell("""export RESTIC_REPOSITORY=s3:$URL/restic RESTIC_PASSWORD=test
        restic init
        restic backup tree
        restic check --read-data
        restic restore latest --target back
        diff -r tree back/tree""")
