"""The life of one installation of deploy/helm/holdfast. Each test also runs alone."""

import json
import platform
import re
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

import images
import release
from kube import add_disks, get, kubectl, run, secret, wait_for
from release import disks, healthy, holdfast, is_ready, selector, servers
from workloads import BATCH, PGBENCH, S3, START_POSTGRESQL, Pod, claim, delete_pods

KERNEL = tuple(map(int, re.findall(r"\d+", platform.release())[:2]))


def restarted():
    return [it for pod in get("pods") for it in pod["status"]["containerStatuses"] if it["restartCount"]]


def test_one_install_gives_a_secure_cluster_and_a_claim_binds(before):
    assert before["security"]["mode"] == "required"
    assert len(disks(before)) == len(servers())
    name = get("pvc", claim("data"))["spec"]["volumeName"]
    volume = json.loads(holdfast("volume", "show", name, "--json"))
    assert (volume["quota_bytes"], volume["replicas"], volume["failure_domain"]) == (1 << 30, 3, "host")
    assert restarted() == []


def test_two_pods_share_a_claim(data):
    with data.writing() as first:
        second = Pod(data.claim)
        second.run("md5sum --check --strict", "\n".join(first.progress()))
        second.run("echo $HOSTNAME > /data/answer")
        assert first.run("cat /data/answer").strip() == second.name


def test_each_pod_chooses_whether_its_group_gets_existing_files():
    name = claim("private")
    Pod(name).run("install -m 600 /dev/null /data/key")
    assert Pod(name, fsGroupChangePolicy="OnRootMismatch").run("stat -c %a /data/key") == "600\n"
    assert Pod(name).run("stat -c %a /data/key") == "660\n"


def test_a_pod_with_a_user_namespace_shares_a_claim():
    handlers = get("node", "node")["status"].get("runtimeHandlers", [])
    if KERNEL < (6, 12) or not any(it["features"].get("userNamespaces") for it in handlers):
        pytest.skip("needs Linux 6.12, containerd 2.0 and runc 1.2")
    name = claim("mapped")
    root = Pod(name, host_users=False, runAsUser=0, runAsGroup=0)
    assert root.run("cat /proc/self/uid_map").split()[1] != "0"
    root.run("cd /data; echo secret > root; chmod 600 root; echo given > given; chown 7:7 given; chmod 4755 given")
    for pod in Pod(name, host_users=False, fsGroup=None), Pod(name, fsGroup=None):
        assert pod.run("cd /data; stat -c '%u %a' root given; cat given; ! cat root") == "0 600\n7 4755\ngiven\n"
    root.run("install -d -o 65534 /data/own")
    Pod(name, host_users=False, fsGroup=None).run("echo written > /data/own/file; sync /data/own/file")
    assert Pod(name).run("cd /data/own; stat -c %u file; cat file") == "65534\nwritten\n"


def test_a_pod_uses_s3_with_the_key_of_the_chart(data):
    pod = Pod()
    pod.s3(f"{data.bucket}/greeting", "-X PUT -H 'content-type: text/plain' -d hello")
    assert pod.s3(f"{data.bucket}/greeting") == "hello"
    assert "<Key>greeting</Key>" in pod.s3(data.bucket)
    # The volumes of claims are not among the key's buckets.
    assert re.findall("<Name>(.*?)</Name>", pod.s3("")) == [data.bucket]


def test_a_pod_reaches_its_bucket_with_only_its_service_account(data):
    own = f"arn:aws:s3:::{data.bucket}/${{jwt:kubernetes.io/pod/name}}/*"
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*Object", "Resource": own}]}
    issuer = json.loads(kubectl("get", "--raw", "/.well-known/openid-configuration"))["issuer"]
    for line, given in [
        (f"issuer kubernetes {issuer} --jwks-file /dev/stdin", kubectl("get", "--raw", "/openid/v1/jwks")),
        ("policy own /dev/stdin", json.dumps(policy)),
        ("role pods --policy own --issuer kubernetes --audience s3 --subject system:serviceaccount:*:default", ""),
    ]:
        kubectl("exec", "--stdin", "holdfast-server-0", "--", "holdfast", "iam", "set", *line.split(), input=given)
    pod = Pod(audience="s3")
    form = "-d Action=AssumeRoleWithWebIdentity -d RoleArn=arn:aws:iam:::role/pods"
    session = dict(re.findall(r"<(\w+)>([^<]+)", pod.curl(f"{form} --data-urlencode WebIdentityToken@/token/jwt {S3}")))
    signed = f"--aws-sigv4 aws:amz:us-east-1:s3 -u {session['AccessKeyId']}:{session['SecretAccessKey']}"
    signed += f" -H x-amz-security-token:{session['SessionToken']} -H x-amz-content-sha256:UNSIGNED-PAYLOAD"
    put = f"curl -s -o /dev/null -w %{{http_code}} {signed} -T /etc/passwd {S3}/{data.bucket}"
    assert [pod.run(f"{put}/{folder}/a") for folder in (pod.name, "other")] == ["200", "403"]


def test_the_console_accepts_the_token_of_the_chart(data):
    pod, login = Pod(), json.dumps({"user": "admin", "token": secret("holdfast-console-login")["token"]})
    pod.run("cat > /tmp/ca", secret("holdfast-console-tls")["ca.crt"])
    console = "--cacert /tmp/ca https://holdfast-console:7480"
    assert "Holdfast" in pod.curl(console)
    session = json.loads(pod.curl(f"--json '{login}' {console}/api/login"))["session"]
    volumes = f"--oauth2-bearer {session} {console}/api/volumes"
    wait_for("the bucket in the console", lambda: data.bucket in pod.curl(volumes))


def test_the_metrics_accept_the_credential_of_the_chart():
    pod = Pod()
    pod.run("cat > /tmp/pem", secret("holdfast-metrics")["credential"])
    for service, name in {"holdfast-server": "node.holdfast", "holdfast-s3-metrics": "client.holdfast"}.items():
        scrape = f"--cacert /tmp/pem --cert /tmp/pem --connect-to ::{service}:7409 https://{name}/metrics"
        assert "\nholdfast_" in pod.curl(scrape)


def test_all_servers_return_at_once_on_new_addresses(data, before):
    addresses = {pod["status"]["podIP"] for pod in servers()}
    with data.writing():
        kubectl("delete", "pods", selector("server"), "--grace-period=1")
        after = healthy()
    assert addresses.isdisjoint(pod["status"]["podIP"] for pod in servers())
    assert (after["cluster"], disks(after).keys()) == (before["cluster"], disks(before).keys())


def workers():
    return set(run("pgrep", "--full", "mount --worker", check=False).split())


def mounts_run(tag):
    ends = {run("tail", f"-c{len(tag)}", f"/proc/{pid}/exe", check=False, errors="replace") for pid in workers()}
    return ends == {tag}


def test_an_upgrade_stops_one_server_at_a_time_and_pgbench_sees_no_error():
    tag = f"next-{uuid.uuid4().hex[:8]}"
    images.holdfast(tag)
    database = claim(f"database-{tag}", "ReadWriteOnce")
    pgbench, replicas, ready = Pod(database, PGBENCH), len(servers()), []
    pgbench.progress()
    with ThreadPoolExecutor() as pool:
        upgrade = pool.submit(release.upgrade, f'global.image.tag="{tag}"')
        wait_for("the upgrade", lambda: ready.append(sum(map(is_ready, servers()))) or upgrade.done())
        upgrade.result()
    assert min(ready) == replicas - 1
    assert {pod["spec"]["containers"][0]["image"] for pod in servers()} == {f"local/holdfast:{tag}"}
    wait_for("the mount's new binary", lambda: mounts_run(tag))
    committed = BATCH * pgbench.progress().count("committed")

    # This kills PostgreSQL, so the next one recovers from its log.
    delete_pods()
    query = """select count(*), sum(delta), (select sum(abalance) from pgbench_accounts) from pgbench_history"""
    check = f"{START_POSTGRESQL} pg_amcheck --install-missing; psql -Atc '{query}'"
    count, deltas, balances = map(int, Pod(database).run(check).split("|"))
    assert count >= committed
    assert deltas == balances


def events(reason):
    return len(get("events", "--namespace=default", f"--field-selector=source=holdfast-csi,reason={reason}"))


@pytest.mark.parametrize("components", ["mounter", "mounter,node"])
@pytest.mark.skipif(KERNEL < (6, 9), reason="the kernel cannot resend FUSE requests")
def test_a_writer_keeps_its_open_files_when_the_mounter_is_deleted(data, components):
    with data.writing():
        (old,), recoveries = workers(), events("MountRecovered")
        kubectl("delete", "pods", f"--selector=app.kubernetes.io/component in ({components})")
        assert old not in wait_for("a new worker", workers)
        wait_for("the event", lambda: events("MountRecovered") > recoveries)


def test_an_evicted_mount_is_fenced_and_a_new_pod_takes_the_claim_back():
    name, fences = claim("exclusive", "ReadWriteOnce"), events("MountFenced")
    old, volume = Pod(name), get("pvc", name)["spec"]["volumeName"]
    old.run("echo synced > /data/file; sync /data/file /data")
    (client,) = json.loads(holdfast("client", "list", volume, "--json"))
    holdfast("client", "evict", volume, str(client["id"]))
    wait_for("the event", lambda: events("MountFenced") > fences)
    new = Pod(name)
    old.run("! echo late > /data/file")
    assert new.run("cat /data/file") == "synced\n"


def test_the_first_server_loses_its_disks_and_joins_the_same_cluster(data, before):
    add_disks(2)
    with data.writing():
        kubectl("delete", "pvc/metadata-holdfast-server-0", "pvc/disk0-holdfast-server-0", "pod/holdfast-server-0")
        after = healthy()
    assert after["cluster"] == before["cluster"]
    assert len(disks(after)) == len(disks(before))
    assert len(disks(after).keys() - disks(before).keys()) == 1
    for volume in after["volumes"]:
        assert json.loads(holdfast("fsck", volume["name"], "--verify-data", "--json"))["findings"] == []
    holdfast("host", "can-stop", "holdfast-server-1", "--wait")


def test_a_further_replica_adds_capacity_and_leaves_after_a_drain(data, before):
    pods = {pod["metadata"]["uid"] for pod in servers()}
    add_disks(2)
    with data.writing() as writer:
        release.upgrade(f"server.replicas={len(pods) + 1}")
        (added,) = disks(healthy()).keys() - disks(before).keys()
        wait_for("data on the new disk", lambda: data.put(writer) or disks(healthy())[added]["used_bytes"])
        node = str(disks(healthy())[added]["node"])
        holdfast("node", "drain", node, "--wait")
        release.upgrade(f"server.replicas={len(pods)}")
        kubectl("delete", "pvc", *(f"{name}-holdfast-server-{len(pods)}" for name in ("metadata", "disk0")))
        wait_for("the removal of the node", lambda: holdfast("node", "remove", node, check=False))
        assert disks(healthy()).keys() == disks(before).keys()
    assert pods == {pod["metadata"]["uid"] for pod in servers()}


def test_uninstalling_and_installing_again_keeps_the_data_and_the_key(data, before):
    with data.writing():
        key, values = secret("holdfast-s3-key"), json.loads(run("helm", "get", "values", "holdfast", "--output=json"))
    delete_pods()
    release.helm("uninstall")
    wait_for("the end of all pods", lambda: not get("pods"))
    release.install(values)
    assert restarted() == []
    with data.writing():
        assert (healthy()["cluster"], secret("holdfast-s3-key")) == (before["cluster"], key)
