"""The node's images. Each is the image of deploy/image.sh with one more layer, of files from this machine."""

import hashlib
import io
import json
import os
import re
import subprocess
import sys
import sysconfig
import tarfile
import tempfile
from pathlib import Path

import yaml

from kube import REPOSITORY, run

IDLE = ["sh", "-c", "trap exit TERM; sleep infinity & wait"]
POSTGRESQL = max(Path("/usr/lib/postgresql").glob("*/bin"))


def archive(files):
    """A tar archive of `files`, which maps names to bytes or to paths."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", dereference=True) as tar:
        for name, content in files.items():
            if isinstance(content, bytes):
                entry = tarfile.TarInfo(name)
                entry.size, entry.mode = len(content), 0o755
                tar.addfile(entry, io.BytesIO(content))
            else:
                tar.add(content, name, filter=lambda it: None if ".opt-" in it.name else it)
    return buffer.getvalue()


def base():
    """The configuration and the only layer of the OCI archive."""
    with tarfile.open(os.environ["HOLDFAST_TEST_IMAGE"]) as tar:

        def blob(descriptors):
            (descriptor,) = descriptors
            return tar.extractfile("blobs/" + descriptor["digest"].replace(":", "/")).read()

        manifest = json.loads(blob(json.load(tar.extractfile("index.json"))["manifests"]))
        return json.loads(blob([manifest["config"]])), blob(manifest["layers"])


def load(name, files, **settings):
    (config, lower), upper = base(), archive(files)
    config["config"] |= settings
    config["rootfs"]["diff_ids"].append(f"sha256:{hashlib.sha256(upper).hexdigest()}")
    manifest = [{"Config": "config", "RepoTags": [name], "Layers": ["lower", "upper"]}]
    documents = {"config": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    image = archive(documents | {"lower": lower, "upper": upper})
    subprocess.run(["ctr", "images", "import", "-"], input=image, stdout=subprocess.DEVNULL, check=True)


def libraries(*programs):
    listing = subprocess.run(["ldd", *programs], capture_output=True, text=True, check=False).stdout
    return {f"usr/lib/{name}": path for name, path in re.findall(r"(\S+) => (/\S+)", listing)}


def holdfast(tag):
    """The tag is appended to the binary, so that an upgrade has to replace the mounts' binary too."""
    load(f"local/holdfast:{tag}", {"usr/bin/holdfast": Path(os.environ["HOLDFAST_BIN"]).read_bytes() + tag.encode()})


def applications():
    load("local/pause:1", {}, Entrypoint=IDLE)
    curl = "/usr/bin/curl"
    paths = [curl, POSTGRESQL, *POSTGRESQL.parent.glob("lib/*.so"), "/usr/share/postgresql", "/usr/share/zoneinfo/UTC"]
    files = {str(path): path for path in paths} | libraries(curl, *POSTGRESQL.iterdir())
    load("local/application:1", files, Entrypoint=IDLE, Env=[f"PATH={POSTGRESQL}:/usr/bin"])


def python():
    """This interpreter with gRPC, below /usr."""
    standard, packages = Path(sysconfig.get_path("stdlib")), Path(sysconfig.get_path("platlib"))
    modules = [it for it in standard.iterdir() if not re.match("test|site|config-|idlelib|ensurepip", it.name)]
    modules += [packages / name for name in ("grpc", "google", "typing_extensions.py")]
    files = {f"usr/lib/{standard.name}/{module.name}": module for module in modules}
    linked = libraries(sys.executable, *standard.glob("lib-dynload/*.so"), *packages.glob("grpc/**/*.so"))
    return files | linked | {"usr/bin/python": sys.executable}


def sidecars():
    """Under the names that the chart uses. A program in HOLDFAST_TEST_SIDECARS replaces its stand-in."""
    names = yaml.safe_load((REPOSITORY / "deploy/helm/holdfast-csi/values.yaml").read_text())["sidecars"]
    directory = os.environ.get("HOLDFAST_TEST_SIDECARS")
    real = {program.name: program for program in Path(directory).iterdir()} if directory else {}
    with tempfile.TemporaryDirectory() as stubs:
        outputs = [f"--python_out={stubs}", f"--grpc_python_out={stubs}"]
        run(sys.executable, "-m", "grpc_tools.protoc", f"-I{REPOSITORY}/gateways/csi/schema", *outputs, "csi.proto")
        files = python() | {it.name: it for it in [*Path(stubs).iterdir(), Path(__file__).with_name("sidecar.py")]}
        for role in names.keys() - {"resources"}:
            if program := real.get(Path(names[role]).name.partition(":")[0]):
                load(names[role], {"sidecar": program}, Entrypoint=["/sidecar"])
            else:
                load(names[role], files, Entrypoint=["python", "/sidecar.py", role])
