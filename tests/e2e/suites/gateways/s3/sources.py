"""Other S3 servers than MinIO, on loopback, as sources of imports."""

import contextlib
import json
import os
import socket
import subprocess
import uuid
from collections.abc import Iterator
from pathlib import Path

from support import Gateway, until

KEY = {"access_key_id": "GK" + "1" * 24, "secret_access_key": "2" * 64}


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as sockets:
        return [sockets.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


class Processes(contextlib.ExitStack):
    def __init__(self, root: Path, **settings: str) -> None:
        super().__init__()
        self.root, self.environment = root, {"HOME": str(root), "PATH": os.environ["PATH"]} | settings

    def start(self, line: str) -> None:
        log = self.enter_context((self.root / "log").open("a"))
        process = subprocess.Popen(line.split(), cwd=self.root, env=self.environment, stdout=log, stderr=log)
        self.callback(self.enter_context(process).kill)

    def run(self, line: str) -> str:
        return subprocess.check_output(line.split(), cwd=self.root, env=self.environment, text=True, timeout=300)


def reached(port: int) -> Gateway:
    server = Gateway(f"http://127.0.0.1:{port}", KEY)

    def answers() -> bool:
        with contextlib.suppress(ConnectionError):
            return server.send("GET", "/").status < 500
        return False

    until(answers)
    return server


@contextlib.contextmanager
def seaweedfs(root: Path) -> Iterator[Gateway]:
    credential = {"accessKey": KEY["access_key_id"], "secretKey": KEY["secret_access_key"]}
    identity = {"name": "source", "actions": ["Admin"], "credentials": [credential]}
    (root / "users.json").write_text(json.dumps({"identities": [identity]}))
    names = [f"{role}.port{kind}" for role in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
    ports = free_ports(len(names))
    options = " ".join(f"-{name}={port}" for name, port in zip(names, ports, strict=True))
    with Processes(root) as processes:
        processes.start(
            f"weed server -dir={root} -ip=127.0.0.1 -ip.bind=127.0.0.1 {options} -s3 -s3.config=users.json"
            " -s3.port.iceberg=0 -master.telemetry=false -master.volumeSizeLimitMB=64 -volume.max=100"
        )
        yield reached(ports[0])


@contextlib.contextmanager
def garage(root: Path) -> Iterator[Gateway]:
    port, peer = free_ports(2)
    (root / "garage.toml").write_text(f"""
        metadata_dir = "{root}/meta"
        data_dir = "{root}/data"
        replication_factor = 1
        rpc_bind_addr = "127.0.0.1:{peer}"
        rpc_public_addr = "127.0.0.1:{peer}"
        rpc_secret = "{KEY["secret_access_key"]}"
        s3_api = {{ s3_region = "us-east-1", api_bind_addr = "127.0.0.1:{port}" }}
    """)
    with Processes(root, GARAGE_CONFIG_FILE="garage.toml") as processes:
        processes.start("garage server")
        server = reached(port)
        node = processes.run("garage node id --quiet").split("@")[0]
        processes.run(f"garage layout assign --zone a --capacity 1G {node}")
        processes.run("garage layout apply --version 1")
        processes.run(f"garage key import --yes {' '.join(KEY.values())}")
        processes.run(f"garage key allow --create-bucket {KEY['access_key_id']}")
        yield server


@contextlib.contextmanager
def ceph(root: Path) -> Iterator[Gateway]:
    """One monitor, one OSD in memory, and the gateway."""
    (port, monitor), cluster = free_ports(2), uuid.uuid4()
    settings = {"fsid": cluster, "mon_host": f"v2:127.0.0.1:{monitor}", "public_addr": "127.0.0.1"}
    settings |= {f"auth_{it}_required": "none" for it in ("cluster", "service", "client")}
    settings |= {f"{it}_data": root / it for it in ("mon", "osd", "rgw")}
    settings |= {f"osd_pool_default_{it}": 1 for it in ("size", "pg_num", "pgp_num")}
    settings |= {"run_dir": root, "crash_dir": root, "log_file": root / "log", "mon_cluster_log_file": root / "log"}
    settings |= {"osd_objectstore": "memstore", "osd_crush_chooseleaf_type": 0, "mon_data_avail_crit": 0}
    settings |= {"rgw_rados_pool_pg_num_min": 1, "osd_pool_default_pg_autoscale_mode": "off"}
    settings |= {"ms_mon_client_mode": "crc", "rgw_frontends": f"beast endpoint=127.0.0.1:{port}"}
    (root / "ceph.conf").write_text("[global]\n" + "".join(f"{name} = {value}\n" for name, value in settings.items()))
    for name in ("mon", "osd", "rgw"):
        (root / name).mkdir()
    with Processes(root, CEPH_CONF=str(root / "ceph.conf")) as processes:
        processes.run(f"monmaptool --create --fsid {cluster} --addv a [v2:127.0.0.1:{monitor}] map")
        processes.run("ceph-mon --id a --mkfs --monmap map")
        processes.start("ceph-mon --id a -f")
        processes.run("ceph osd create")
        processes.run("ceph-osd --id 0 --mkfs")
        processes.start("ceph-osd --id 0 -f")
        key = f"--access-key {KEY['access_key_id']} --secret {KEY['secret_access_key']}"
        processes.run(f"radosgw-admin user create --uid source --display-name source {key}")
        processes.start("radosgw --name client.rgw.a -f")
        yield reached(port)
