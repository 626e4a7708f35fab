"""A cluster with gateways, and requests that no SDK would send."""

import contextlib
import http.client
import json
import os
import subprocess
import time
from pathlib import Path
from urllib.parse import urlsplit

import boto3
import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

BINARY = os.environ["HOLDFAST_BIN"]
MIB = 1 << 20
NO_RETRIES = {"total_max_attempts": 1}

# No client may use the developer's settings, a proxy, or an instance metadata service.
for name in [name for name in os.environ if name.startswith("AWS_") or name.lower().endswith("_proxy")]:
    del os.environ[name]
os.environ.update(AWS_EC2_METADATA_DISABLED="true", AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull)


def short_or_long(short, long):
    return long if "HOLDFAST_TEST_WHOLE" in os.environ else short


def until(condition):
    deadline = time.monotonic() + 90
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.1)
    return result


@contextlib.contextmanager
def refused(code):
    with pytest.raises(ClientError) as raised:
        yield
    assert raised.value.response["Error"]["Code"] == code


def set_policy(bucket, *statements):
    def expand(effect, actions, condition=None):
        scope = {"Principal": "*", "Resource": "*", "Condition": condition or {}}
        return scope | {"Effect": effect, "Action": [f"s3:{name}" for name in actions.split()]}

    bucket.put_bucket_policy(Policy=json.dumps({"Statement": [expand(*it) for it in statements]}))


class Cluster(contextlib.ExitStack):
    def __init__(self, root, *options):
        super().__init__()
        self.root, self.mount = root, root / "mnt"
        self.environment = dict(os.environ)
        place = ["--dir", root / "data", "--mount", self.mount, "--listen", "127.0.0.1:0", "--s3", "127.0.0.1:0"]
        _, self.ready = self.start("up", *place, *options)
        # Commands find the credential of each cluster that they reach, unless they are given one.
        self.environment["HOLDFAST_VOLMGR"] = self.ready["volmgr"]
        if {"--secure", "--encrypt"} & set(options):
            self.environment["HOLDFAST_CREDENTIAL"] = self.ready["credential"]
        self.gateway = Gateway(self.ready["s3"]["endpoint"], self.ready["s3"])

    def start(self, *arguments, **environment):
        command = [BINARY, *arguments, "--json"]
        process = self.enter_context(
            subprocess.Popen(command, stdout=subprocess.PIPE, env=self.environment | environment)
        )
        self.callback(process.terminate)
        return process, json.loads(process.stdout.readline())

    def run(self, *arguments, **options):
        return subprocess.run([BINARY, *arguments], env=self.environment, capture_output=True, check=False, **options)

    def ask(self, *arguments):
        ended = self.run(*arguments, "--json")
        assert ended.returncode == 0, ended.stderr
        return json.loads(ended.stdout)

    def serve(self, *options, **environment):
        process, ready = self.start("s3", "serve", "--listen", "127.0.0.1:0", *options, **environment)
        return Gateway(ready["endpoint"], self.gateway.key, process)

    def with_key(self, *options):
        return Gateway(self.gateway.url, self.ask("s3", "key", "create", *options))


class Gateway:
    def __init__(self, url, key, process=None):
        self.url, self.key, self.process = url, key, process
        self.secrets = {"aws_access_key_id": key["access_key_id"], "aws_secret_access_key": key["secret_access_key"]}

    def client(self, verify=None, **config):
        return boto3.client("s3", endpoint_url=self.url, verify=verify, config=Config(**config), **self.secrets)

    def begin(self, method, target, headers, signed=True):
        """Sends only the headers."""
        target = target.removeprefix(self.url)
        request = AWSRequest(method, self.url + target, headers)
        if signed:
            request = AWSRequest(method, self.url + target, {"X-Amz-Content-SHA256": "UNSIGNED-PAYLOAD"} | headers)
            signer = SigV4Auth(Credentials(*self.secrets.values()), "s3", "us-east-1")
            signer._normalize_url_path = lambda path: path
            signer.add_auth(request)
        connection = http.client.HTTPConnection(urlsplit(self.url).netloc, timeout=50)
        connection.request(method, target, headers=dict(request.headers))
        return connection

    def send(self, method, target, body=b"", headers=None, signed=True):
        with contextlib.closing(
            self.begin(method, target, {"Content-Length": str(len(body))} | (headers or {}), signed)
        ) as connection:
            with contextlib.suppress(ConnectionError):
                connection.send(body)
            response = connection.getresponse()
            response.body = response.read()
            return response

    def peak_bytes(self):
        return int(Path(f"/proc/{self.process.pid}/status").read_text().split("VmHWM:")[1].split()[0]) << 10


class Bucket:
    """Calls the methods of a client for one bucket."""

    def __init__(self, client, name):
        self.client, self.name = client, name

    def __getattr__(self, method):
        return lambda **arguments: getattr(self.client, method)(Bucket=self.name, **arguments)

    def put(self, key, body=b"", **arguments):
        return self.put_object(Key=key, Body=body, **arguments)

    def get(self, key, **arguments):
        return self.get_object(Key=key, **arguments)["Body"].read()

    def listed(self, method, field, **arguments):
        return [
            entry
            for page in self.client.get_paginator(method).paginate(Bucket=self.name, **arguments)
            for entry in page.get(field, [])
        ]

    def names(self, **arguments):
        return [entry["Key"] for entry in self.listed("list_objects_v2", "Contents", **arguments)]
