"""Pods that use Holdfast. A writer reports each synced write in its log, which is not on Holdfast, and exits on any error."""

import contextlib
import uuid
from pathlib import Path

from kube import apply, get, kubectl, wait, wait_for

NOBODY = 65534
SELECTOR = "--selector=workload"
SHELL = ["bash", "-euo", "pipefail", "-c"]

# The working directory and the journal stay open, so a new mount in place of the old one would not be enough.
WRITER = """
mkdir /data/$HOSTNAME; cd /data/$HOSTNAME; exec 3>> journal; sync /data
for ((n = 0; ; n++)); do
    sum=$(head -c $((RANDOM * 16)) /dev/urandom | tee $n | md5sum)
    echo "${sum%-}$PWD/$n" >&3
    sync $n journal .
    echo "${sum%-}$PWD/$n"
    sleep 0.5
done
"""

BATCH = 20
START_POSTGRESQL = """
export PGDATA=/data/postgresql PGHOST=/tmp PGDATABASE=postgres
[ -d $PGDATA ] || initdb --data-checksums --auth=trust > /dev/null
chmod 700 $PGDATA; rm -f $PGDATA/postmaster.pid
pg_ctl start --silent --timeout=900 --options='-k /tmp -h ""' --log=/tmp/log || { cat /tmp/log; false; }
"""
PGBENCH = f"""{START_POSTGRESQL}
pgbench --initialize &> /tmp/out
while pgbench --no-vacuum --client=2 --transactions={BATCH // 2} --rate=20 &> /tmp/out; do echo committed; done
cat /tmp/out /tmp/log
"""

S3 = "https://holdfast-s3:9000"


def claim(name, mode="ReadWriteMany", **fields):
    spec = {"storageClassName": "holdfast", "accessModes": [mode], "resources": {"requests": {"storage": "1Gi"}}}
    apply("PersistentVolumeClaim", {"name": name}, spec=spec | fields)
    wait("jsonpath={.status.phase}=Bound", f"pvc/{name}")
    return name


class Pod:
    """An unprivileged pod, with the claim at /data, and the chart's S3 key or else a token for `audience`. It is never restarted."""

    def __init__(self, claim=None, script="sleep infinity", host_users=True, audience=None, **security):
        self.name = f"pod-{uuid.uuid4().hex[:8]}"
        container = {
            "name": "main",
            "image": "local/application:1",
            "command": [*SHELL, script],
            "envFrom": [{"secretRef": {"name": "holdfast-s3-key"}}],
            "env": [{"name": "CURL_CA_BUNDLE", "value": "/ca/ca.crt"}],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}, {"name": "ca", "mountPath": "/ca"}],
        }
        authority = {"secretName": "holdfast-s3-tls", "items": [{"key": "ca.crt", "path": "ca.crt"}]}
        spec = {
            "containers": [container],
            "volumes": [
                {"name": "data", "persistentVolumeClaim": claim and {"claimName": claim}},
                {"name": "ca", "secret": authority},
            ],
            "securityContext": {"runAsUser": NOBODY, "runAsGroup": NOBODY, "fsGroup": NOBODY} | security,
            "hostUsers": host_users,
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
        }
        if audience:
            del container["envFrom"]
            container["volumeMounts"].append({"name": "token", "mountPath": "/token"})
            token = {"serviceAccountToken": {"audience": audience, "path": "jwt"}}
            spec["volumes"].append({"name": "token", "projected": {"sources": [token]}})
        apply("Pod", {"name": self.name, "labels": {"workload": ""}}, spec=spec)
        wait_for(f"the start of {self.name}", lambda: self.phase() != "Pending")

    def phase(self):
        return get("pod", self.name)["status"]["phase"]

    def run(self, script, stdin=""):
        return kubectl("exec", "--stdin", self.name, "--", *SHELL, script, input=stdin)

    def curl(self, arguments):
        # A Service gets its endpoints a moment after its pods are ready.
        return self.run(f"curl -sS --fail-with-body --retry 6 --retry-connrefused {arguments}")

    def s3(self, path, options=""):
        signed = "--aws-sigv4 aws:amz:us-east-1:s3 -u $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY"
        return self.curl(f"{signed} -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' {options} {S3}/{path}")

    def reports(self):
        lines = kubectl("logs", self.name).splitlines()
        assert self.phase() == "Running", "\n".join(lines[-20:])
        return lines

    def progress(self):
        """Waits for further reports, and returns all."""
        count = len(self.reports())
        wait_for(f"writes of {self.name}", lambda: len(self.reports()) >= count + 5)
        return self.reports()


def delete_pods():
    """Also waits until their volumes are unmounted, so that the next pod reads from the servers and not from a cache."""
    kubectl("delete", "pods", SELECTOR)
    wait_for("the end of all mounts", lambda: "/globalmount " not in Path("/proc/mounts").read_text())


class Data:
    """A claim and a bucket, with everything that any test has synced to them."""

    def __init__(self):
        self.claim, self.bucket, self.sums, self.objects = claim("data"), "s3-data", [], {}
        Pod().s3(self.bucket, "-X PUT")

    @contextlib.contextmanager
    def writing(self):
        """A pod writes before, during and after the block, and must see no error."""
        writer = Pod(self.claim, WRITER)
        self.put(writer)
        writer.progress()
        yield writer
        self.sums += writer.progress()
        self.put(writer)
        self.verify()

    def put(self, pod):
        key, digest = uuid.uuid4(), pod.run("head -c 3M /dev/urandom | tee /tmp/object | md5sum")
        pod.s3(f"{self.bucket}/{key}", "-T /tmp/object")
        self.objects[key] = digest

    def verify(self):
        delete_pods()
        reader = Pod(self.claim)
        reader.run("md5sum --check --quiet --strict", "\n".join(self.sums))
        assert set(self.sums) <= set(reader.run("cat /data/*/journal").splitlines())
        for key, digest in self.objects.items():
            reader.s3(f"{self.bucket}/{key}", "-o /tmp/object")
            assert reader.run("md5sum < /tmp/object") == digest
