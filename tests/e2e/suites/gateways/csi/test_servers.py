"""`holdfast pod serve`. The short form founds a cluster and moves it; the long form adds the faults."""

import os
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from driver import MIB, run, wait_for
from statefulset import VOLMGRS, StatefulSet, end, main_process

DATA = os.urandom(3 * MIB)


@pytest.fixture
def empty(tmp_path):
    with StatefulSet(tmp_path) as pods:
        yield pods
    for log in sorted(tmp_path.glob("*.log")):
        print(log.name, log.read_text()[-5000:], sep="\n")
    shutil.rmtree(tmp_path)


@pytest.fixture
def pods(empty):
    empty.start(0, 1, 2)
    empty.wait_until_ready()
    empty.admin("volume create pvc-a --code 2+1 --failure-domain host")
    return empty


def mount(pods, name):
    point, credential = pods.directory / name, pods.directory / f"{name}.pem"
    point.mkdir()
    credential.touch(0o600)
    credential.write_bytes(pods.secret("csi", "credential"))
    container = pods.container(name, f"mount {VOLMGRS}/pvc-a {point} --foreground --credential {credential}")
    pods.callback(end, container)
    process = Path(f"/proc/{main_process(container)}")
    wait_for(lambda: f" {point} " in (process / "mountinfo").read_text())
    return Path(f"{process}/root{point}")


def write(path):
    with path.open("wb") as file:
        file.write(DATA)
        file.flush()
        os.fsync(file.fileno())


def hosts(pods):
    return {it["host"]: len(it["nodes"]) for it in pods.admin("host list")}


def test_a_cluster_founds_itself_and_a_mount_follows_it_to_new_addresses(pods):
    assert hosts(pods) == {"node0": 3, "node1": 3, "node2": 3}
    assert pods.secret("key", "AWS_SECRET_ACCESS_KEY") and pods.secret("login", "token")
    for name in ("ca.crt", "tls.crt"):
        (pods.directory / f"s3-{name}").write_bytes(pods.secret("tls", name))
    verify = "openssl verify -x509_strict -purpose sslserver -verify_hostname s3.svc -CAfile s3-ca.crt s3-tls.crt"
    run(*verify.split(), cwd=pods.directory)
    volume, record = mount(pods, "first"), pods.record()
    write(volume / "before")
    pods.kill(0, 1, 2)
    pods.start(0, 1, 2, 3)
    pods.wait_until_ready()
    write(volume / "after")
    assert pods.record()["cluster"] == record["cluster"] and hosts(pods)["node3"] == 1
    assert [it.read_bytes() == DATA for it in mount(pods, "second").iterdir()] == [True, True]


def test_a_mount_follows_pods_that_exchange_addresses_while_the_api_is_down(pods):
    volume = mount(pods, "first")
    pods.api.is_down = True
    for name, order in enumerate([(1, 2, 0), (1, 0, 2), (), (), ()]):
        pods.kill(0, 1, 2)
        pods.start(0, 1, 2, addresses=[pods.addresses[pod] for pod in order])
        write(volume / str(name))
    assert [it.read_bytes() == DATA for it in mount(pods, "second").iterdir()] == [True] * 5


def test_founding_and_joining_continue_after_crashes(empty):
    empty.start(0, 1, 2)
    files = ["security-unfinished", "node.pem", "superblock", "../metanode/superblock", "admin.pem"]
    for pod, file in [*((0, it) for it in files), (0, "../metanode/node.pem"), (1, "superblock"), (2, "node.pem")]:
        # The marker of an unfinished founding is gone again by the time of pod.pem.
        paths = [empty.directory / f"meta{pod}/volmgr" / it for it in [file, "../pod.pem" if pod == 0 else file]]
        while not any(map(Path.exists, paths)):
            assert empty.pods[pod].poll() is None
            os.sched_yield()
        empty.kill(pod)
        empty.start(pod)
    empty.wait_until_ready()
    assert hosts(empty) == {"node0": 3, "node1": 3, "node2": 3}


def test_every_claim_can_be_lost_in_turn(pods):
    volume, cluster = mount(pods, "first"), pods.record()["cluster"]
    write(volume / "before")
    for pod, claims in [(0, ["meta", "disk"]), (1, ["disk"]), (1, ["meta"]), (2, ["meta", "disk"])]:
        pods.kill(pod)
        for claim in claims:
            shutil.rmtree(pods.directory / f"{claim}{pod}")
        pods.start(pod)
        pods.wait_until_ready()
    write(volume / "after")
    assert [it.read_bytes() == DATA for it in mount(pods, "second").iterdir()] == [True, True]
    wait_for(lambda: not pods.record()["lost"])
    assert pods.record()["cluster"] == cluster and hosts(pods) == {"node0": 3, "node1": 3, "node2": 3}
    wait_for(pods.is_healthy)


def test_data_returns_with_claims_that_were_missing(pods):
    write(mount(pods, "first") / "file")
    claims = [pods.directory / f"disk{pod}" for pod in (0, 2)]
    pods.kill(0, 2)
    for claim in claims:
        claim.rename(f"{claim}.away")
    pods.start(0, 2)
    wait_for(lambda: all("may need it" in pods.log(pod) for pod in (0, 2)))
    pods.kill(0, 2)
    for claim in claims:
        shutil.rmtree(claim)
        Path(f"{claim}.away").rename(claim)
    pods.start(0, 2)
    pods.wait_until_ready()
    assert (mount(pods, "second") / "file").read_bytes() == DATA


def test_a_removed_pod_can_return_on_its_claims(pods):
    pods.start(3)
    pods.wait_until_ready()
    pods.kill(3)
    wait_for(lambda: not all(it["alive"] for it in pods.admin("node list")))
    pods.admin("host remove node3")
    pods.start(3)
    pods.wait_until_ready()
    assert hosts(pods)["node3"] == 1


def test_the_first_pod_founds_nothing_after_losing_its_disks_and_the_secrets(pods):
    cluster, key = pods.record()["cluster"], pods.secret("key", "AWS_SECRET_ACCESS_KEY")
    pods.kill(0, 1, 2)
    pods.empty_secrets()
    for claim in ["meta0", "disk0"]:
        shutil.rmtree(pods.directory / claim)
    (pods.directory / "0.log").unlink()
    pods.start(0)
    wait_for(lambda: "hf-1 has not reported" in pods.log(0))
    assert pods.probe(0, "/live") and not pods.probe(0, "/ready")
    pods.start(1, 2)
    wait_for(lambda: "is not safe to stop" in pods.log(0))
    # Only the record knew the former nodes.
    for command in [f"volmgr replace 1 --by {pods.record()['pods']['0'][0]}", "metanode replace 2", "node remove 3"]:
        pods.admin(command)
    pods.wait_until_ready()
    assert (pods.record()["cluster"], pods.secret("key", "AWS_SECRET_ACCESS_KEY")) == (cluster, key)


def test_the_hook_holds_only_an_unsafe_rollout_eviction_or_loss_of_a_claim(pods):
    pods.kill(0)
    wait_for(lambda: sum(not it["alive"] for it in pods.admin("node list")) >= 2)
    assert pods.probe(2, "/stop")
    with ThreadPoolExecutor() as pool:
        pods.api.objects["disk-hf-1"] = {"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}}
        replaced = pool.submit(pods.probe, 1, "/stop")
        wait_for(lambda: ": not safe to stop: the volume managers" in pods.log(1))
        pods.api.objects["hf-2"] = {"status": {"conditions": [{"reason": "EvictionByEvictionAPI", "status": "True"}]}}
        hook = pool.submit(pods.probe, 2, "/stop")
        wait_for(lambda: ": not safe to stop: the volume managers" in pods.log(2))
        assert not hook.done() and not replaced.done()
        pods.start(0)
        assert hook.result() and replaced.result()
        logged = len(pods.log(1))
        pods.kill(0, 2)
        # A leader notices a crash only after a few seconds.
        wait_for(lambda: "holdfast_node::complaint" in pods.log(1)[logged:])
        del pods.api.objects["disk-hf-1"]
        pods.want("2")
        hook = pool.submit(pods.probe, 1, "/stop")
        wait_for(lambda: ": not safe to stop" in pods.log(1)[logged:])
        assert not hook.done() and pods.probe(1, "/live")
        del pods.api.objects["hf"]
        assert hook.result()
    assert end(pods.pods[1], signal.SIGTERM) == 0


def test_secrets_follow_a_rotation_and_a_revocation(pods):
    for command in ["credential revoke csi", "security rotate-ca"]:
        before = pods.secret("csi", "credential")
        pods.admin(command)
        wait_for(lambda before=before: pods.secret("csi", "credential") != before)
    wait_for(lambda: (pods.directory / "meta1/pod.pem").read_bytes() == pods.secret("record", "credential"))
    pods.admin("security rotate-ca --finish")
    pods.start(3)
    pods.wait_until_ready()
    write(mount(pods, "first") / "file")
