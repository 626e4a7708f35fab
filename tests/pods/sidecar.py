"""Stand-ins for the CSI sidecars, which no package registry has: sidecar.py ROLE [OPTION...].

They run in the chart's containers, with its arguments and its service account. They provision, register and probe.
"""

import base64
import http.server
import json
import os
import signal
import ssl
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import csi_pb2 as wire
import grpc
from csi_pb2_grpc import ControllerStub, IdentityStub

OPTIONS = dict(argument.partition("=")[::2] for argument in sys.argv[2:])
ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
RESERVED = "csi.storage.k8s.io/"
MODES = {"ReadWriteOnce": 1, "ReadWriteMany": 5}
CHANNEL = grpc.insecure_channel(
    f"unix:{OPTIONS['--csi-address']}",
    [("grpc.default_authority", "localhost"), ("grpc.max_reconnect_backoff_ms", 1000)],
)


def api(path, body=None):
    request = urllib.request.Request(
        f"https://{os.environ['KUBERNETES_SERVICE_HOST']}/{path}",
        body and json.dumps(body).encode(),
        {"Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}", "Content-Type": "application/json"},
    )
    context = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
    with urllib.request.urlopen(request, context=context, timeout=60) as response:
        return json.load(response)


def driver_name():
    return IdentityStub(CHANNEL).GetPluginInfo(wire.Empty(), wait_for_ready=True).name


def secret_of(parameters, use):
    return {key: parameters[f"{RESERVED}{use}-secret-{key}"] for key in ("name", "namespace")}


def create_volume(name, wanted, parameters):
    secret = api("api/v1/namespaces/{namespace}/secrets/{name}".format(**secret_of(parameters, "provisioner")))
    request = wire.CreateVolumeRequest(
        name=name,
        capacity_range={"required_bytes": int(wanted["resources"]["requests"]["storage"].removesuffix("Gi")) << 30},
        volume_capabilities=[{"mount": {}, "access_mode": {"mode": MODES[mode]}} for mode in wanted["accessModes"]],
        parameters={key: value for key, value in parameters.items() if not key.startswith(RESERVED)},
        secrets={key: base64.b64decode(value).decode() for key, value in secret["data"].items()},
    )
    return ControllerStub(CHANNEL).CreateVolume(request, timeout=60).volume


def provision(claim):
    name, wanted = f"{OPTIONS['--volume-name-prefix']}-{claim['metadata']['uid']}", claim["spec"]
    storage_class = api(f"apis/storage.k8s.io/v1/storageclasses/{wanted['storageClassName']}")
    parameters = storage_class["parameters"]
    volume = create_volume(name, wanted, parameters)
    spec = {
        "accessModes": wanted["accessModes"],
        "capacity": {"storage": volume.capacity_bytes},
        "claimRef": {key: claim["metadata"][key] for key in ("name", "namespace", "uid")},
        "storageClassName": wanted["storageClassName"],
        "mountOptions": storage_class.get("mountOptions"),
        "csi": {
            "driver": storage_class["provisioner"],
            "volumeHandle": volume.volume_id,
            "volumeAttributes": dict(volume.volume_context),
            "nodeStageSecretRef": secret_of(parameters, "node-stage"),
            "nodePublishSecretRef": secret_of(parameters, "node-publish"),
        },
    }
    api("api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": spec})


def provisioner():
    driver = driver_name()
    while True:
        try:
            for claim in api("api/v1/persistentvolumeclaims")["items"]:
                asked = claim["metadata"].get("annotations", {}).get("volume.kubernetes.io/storage-provisioner")
                if asked == driver and "volumeName" not in claim["spec"]:
                    provision(claim)
        except (OSError, KeyError, grpc.RpcError) as error:
            print(repr(error), flush=True)
        time.sleep(2)


def registrar():
    driver = driver_name()
    # The kubelet's PluginInfo: four short strings, in fields 1 to 4.
    fields = ["CSIPlugin", driver, OPTIONS["--kubelet-registration-path"], "1.0.0"]
    info = b"".join(bytes([number << 3 | 2, len(text)]) + text.encode() for number, text in enumerate(fields, 1))
    methods = {
        "GetInfo": grpc.unary_unary_rpc_method_handler(lambda *_: info),
        "NotifyRegistrationStatus": grpc.unary_unary_rpc_method_handler(lambda *_: b""),
    }
    service = grpc.method_handlers_generic_handler("pluginregistration.Registration", methods)
    server = grpc.server(ThreadPoolExecutor(1), [service])
    server.add_insecure_port(f"unix:/registration/{driver}-reg.sock")
    server.start()
    try:
        signal.pause()
    finally:
        server.stop(None).wait()


class Probe(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        IdentityStub(CHANNEL).Probe(wire.Empty(), timeout=8, wait_for_ready=True)
        self.send_response_only(200)
        self.end_headers()


def liveness():
    http.server.HTTPServer(("", int(OPTIONS["--http-endpoint"].removeprefix(":"))), Probe).serve_forever()


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
{"provisioner": provisioner, "registrar": registrar, "liveness": liveness}.get(sys.argv[1], signal.pause)()
