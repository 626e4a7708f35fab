"""Real clients, with nothing configured but the endpoint and the key."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pyarrow
import pytest
import requests
from django.conf import settings
from django.core.files.base import ContentFile
from pyarrow import fs, parquet
from storages.backends.s3 import S3Storage

from support import MIB, short_or_long

# On the path, that name is often the Midnight Commander.
MC = Path(sys.prefix).with_name("conda") / "mc/bin/mc"


@pytest.fixture
def shell(cluster, tmp_path):
    """Runs a script in a directory that contains `tree`."""
    omitted = short_or_long(shutil.ignore_patterns("xt_*", "nf*"), None)
    shutil.copytree("/usr/include/linux/netfilter", tmp_path / "tree/netfilter", ignore=omitted)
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
    # Objects are dated in whole seconds, so a file that is uploaded in the second of its creation seems newer.
    shell(f"""export AWS_ENDPOINT_URL=$URL
        find tree -exec touch -d '-1 minute' {{}} +
        aws s3 sync --only-show-errors tree s3://demo/up
        diff -r tree {cluster.mount}/up
        test -z "$(aws s3 sync tree s3://demo/up 2>&1)"
        cp -r tree {cluster.mount}/down
        aws s3 mb s3://second
        aws s3 sync --only-show-errors s3://demo/down s3://second
        aws s3 sync --only-show-errors s3://second back
        diff -r tree back
        aws s3 rb --force s3://second > /dev/null""")


@pytest.mark.long
def test_rclone_checks_what_it_has_copied(shell):
    shell("""export RCLONE_S3_PROVIDER=Other RCLONE_S3_ENDPOINT=$URL
        export RCLONE_S3_ACCESS_KEY_ID=$AWS_ACCESS_KEY_ID RCLONE_S3_SECRET_ACCESS_KEY=$AWS_SECRET_ACCESS_KEY
        rclone copy tree :s3:rclone
        rclone check tree :s3:rclone
        rclone check --download tree :s3:rclone
        rclone purge :s3:rclone""")


@pytest.mark.long
def test_restic_backs_up_checks_and_restores(shell):
    shell("""export RESTIC_REPOSITORY=s3:$URL/restic RESTIC_PASSWORD=test
        restic init
        restic backup tree
        restic check --read-data
        restic restore latest --target back
        diff -r tree back/tree""")


@pytest.mark.long
def test_s3cmd_syncs_and_signs_links(shell):
    shell("""export S3CMD_CONFIG=$PWD/s3cfg
        printf '%s\\n' [default] host_{base,bucket}=${URL#http://} use_https=False > s3cfg
        printf '%s\\n' access_key=$AWS_ACCESS_KEY_ID secret_key=$AWS_SECRET_ACCESS_KEY >> s3cfg
        rm -r tree/netfilter/*.h
        s3cmd mb s3://s3cmd
        s3cmd -q sync tree s3://s3cmd
        s3cmd -q --signature-v2 sync s3://s3cmd/tree/ back/
        diff -r tree back
        curl -fsS "$(s3cmd signurl s3://s3cmd/tree/netfilter.txt +600)" | cmp tree/netfilter.txt
        s3cmd -q rb --recursive s3://s3cmd""")


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("micromamba"), reason="mc is installed with micromamba")
def test_mc_mirrors_and_shares(shell):
    shell(f"""export PATH={MC.parent}:$PATH MC_UPDATE=off MINIO_UPDATE=off
        test -x {MC}
        mc alias set here $URL $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY
        mc mb here/minio-client
        mc -q mirror tree here/minio-client
        mc -q mirror here/minio-client back
        diff -r tree back
        mc --json share upload here/minio-client/shared | jq -r .share | sed 's|<FILE>|tree/netfilter.txt|' | sh
        curl -fsS "$(mc --json share download here/minio-client/shared | jq -r .share)" | cmp tree/netfilter.txt
        mc rb --force here/minio-client""")


@pytest.mark.long
def test_pyarrow_writes_reads_and_deletes_a_dataset(cluster, bucket):
    key, secret = cluster.gateway.secrets.values()
    s3 = fs.S3FileSystem(access_key=key, secret_key=secret, endpoint_override=cluster.gateway.url)
    table, path = pyarrow.table({"n": range(1000), "part": ["a b", "c"] * 500}), f"{bucket.name}/set"
    parquet.write_to_dataset(table, path, ["part"], filesystem=s3)
    assert parquet.read_table(path, filesystem=s3).sort_by("n").to_pydict() == table.to_pydict()
    s3.delete_dir(path)
    assert bucket.names() == []


@pytest.mark.long
def test_django_stores_files_and_links_to_them(cluster, bucket):
    settings.configure()
    key, secret = cluster.gateway.secrets.values()
    storage = S3Storage(bucket_name=bucket.name, access_key=key, secret_key=secret, endpoint_url=cluster.gateway.url)
    name = storage.save("media/é 1.png", ContentFile(b"data"))
    got = requests.get(storage.url(name))
    assert (got.content, got.headers["content-type"]) == (b"data", "image/png")
    assert storage.listdir("media") == ([], ["é 1.png"])
    storage.delete(name)
    assert not storage.exists(name)
