"""Server pods as processes, with a stand-in for the Kubernetes API. Former pod addresses are silent, as in a real network."""

import base64
import contextlib
import http.client
import http.server
import itertools
import json
import os
import signal
import ssl
import subprocess
import threading

from driver import BINARY, CONTAINER, children, run, wait_for

SECRETS = ["record", "csi", "key", "login", "tls"]
VOLMGRS = "hf-0,hf-1,hf-2"
CERTIFICATES = """new="openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    $new -subj /CN=ca -keyout ca.key -out ca.crt
    $new -subj /CN=api -keyout api.key -out api.crt -CA ca.crt -CAkey ca.key \
        -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
    echo test > namespace; echo secret > token; echo 'hosts: files' > nsswitch.conf; touch hosts"""
ENTER = """mount --make-rprivate /; mount -t tmpfs run /run; mkdir -p /run/secrets/kubernetes.io
    ln -s "$PWD" /run/secrets/kubernetes.io/serviceaccount
    for file in hosts nsswitch.conf; do mount --bind $file /etc/$file; done; exec "$@" """


class Api(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        name, objects = self.path.rsplit("/")[-1], self.server.objects
        sent = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "null")
        assert self.headers["Authorization"] == "Bearer secret" and "/namespaces/test/" in self.path
        with self.server.lock:
            status = 503 if self.server.is_down else 200 if name in objects else 404
            if sent and status == 200:
                if sent["metadata"] == objects[name]["metadata"]:
                    objects[name] = sent | version()
                else:
                    status = 409
            body = json.dumps(objects[name] if status == 200 else {}).encode()
        with contextlib.suppress(OSError):
            self.send_response_only(status)
            self.send_header("Content-Length", len(body))
            self.end_headers()
            self.wfile.write(body)

    do_PUT = do_GET


def version():
    return {"metadata": {"resourceVersion": os.urandom(8).hex()}}


class StatefulSet(contextlib.ExitStack):
    def __init__(self, directory):
        super().__init__()
        self.directory, self.pods, self.addresses = directory, {}, {}
        self.unused = (f"10.77.{it // 200 + 1}.{it % 200 + 1}" for it in itertools.count())
        run("sh", "-ec", CERTIFICATES, cwd=directory)
        run("sh", "-ec", "ip link add pods up type bridge; ip address add 10.77.0.1/16 dev pods")
        self.callback(run, "ip", "link", "delete", "pods")
        self.api = self.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Api))
        self.api.lock, self.api.is_down, self.api.objects = threading.Lock(), False, {}
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(directory / "api.crt", directory / "api.key")
        self.api.socket = tls.wrap_socket(self.api.socket, server_side=True)
        threading.Thread(target=self.api.serve_forever).start()
        self.callback(self.api.shutdown)
        self.callback(lambda: self.kill(*self.pods))
        self.empty_secrets()
        self.want("1")

    def empty_secrets(self):
        with self.api.lock:
            self.api.objects |= {name: version() for name in SECRETS}

    def want(self, revision):
        spec = {"replicas": 3, "volumeClaimTemplates": [{"metadata": {"name": it}} for it in ["meta", "disk"]]}
        self.api.objects["hf"] = {"spec": spec, "status": {"updateRevision": revision}}

    def secret(self, name, key):
        return base64.b64decode(self.api.objects[name].get("data", {}).get(key, ""))

    def record(self):
        return json.loads(self.secret("record", "record"))

    def container(self, name, arguments):
        api = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(self.api.server_port)}
        command = [*CONTAINER, "sh", "-ec", ENTER, "-", BINARY, *arguments.split()]
        environment = os.environ | api | {"HOLDFAST_LOG": "warn,holdfast::event=info"}
        with (self.directory / f"{name}.log").open("a") as log:
            return subprocess.Popen(command, cwd=self.directory, env=environment, stdout=log, stderr=log)

    def log(self, pod):
        return (self.directory / f"{pod}.log").read_text()

    def start(self, *pods, addresses=None):
        self.addresses |= zip(pods, addresses or self.unused)
        (self.directory / "hosts").write_text("".join(f"{ip} hf-{pod}\n" for pod, ip in self.addresses.items()))
        for pod in pods:
            run("ip", "address", "add", f"{self.addresses[pod]}/32", "dev", "pods")
            for claim in ["meta", "disk"]:
                (self.directory / f"{claim}{pod}").mkdir(exist_ok=True)
            arguments = f"""pod serve --pod hf-{pod} --address {self.addresses[pod]} --host node{pod} --revision 1
                --volmgr {VOLMGRS} --dir {self.directory}/meta{pod} --disk {self.directory}/disk{pod} --record record
                --secret csi=service:pvc-* --s3-key key=s3-* --console-login login --tls tls=s3,s3.svc"""
            self.pods[pod] = self.container(pod, arguments)

    def kill(self, *pods):
        for pod in pods:
            end(self.pods.pop(pod))
            run("ip", "address", "delete", f"{self.addresses[pod]}/32", "dev", "pods")

    def probe(self, pod, path):
        assert self.pods[pod].poll() is None, self.log(pod)
        connection = http.client.HTTPConnection(self.addresses[pod], 7408, timeout=120)
        with contextlib.closing(connection), contextlib.suppress(ConnectionRefusedError):
            connection.request("GET", path)
            return connection.getresponse().status == 200

    def wait_until_ready(self):
        wait_for(lambda: all(self.probe(pod, "/ready") for pod in self.pods))

    def is_healthy(self):
        with contextlib.suppress(subprocess.CalledProcessError):
            return self.admin("status")

    def admin(self, line):
        access = [f"--volmgr={self.addresses[1]}", f"--credential={self.directory}/meta1/pod.pem", "--json"]
        return json.loads(run(BINARY, *line.split(), *access))


def main_process(container):
    return wait_for(lambda: children(container.pid))[0]


def end(container, how=signal.SIGKILL):
    if container.poll() is None:
        os.kill(main_process(container), how)
    return container.wait(120)
