"""npm's oidc-provider on loopback."""

import contextlib
import json
import re
import socket
import subprocess
from pathlib import Path
from urllib.parse import urljoin

import requests

SCRIPTS = Path(__file__).parent.parent / "console/oidc"
AUDIENCE = "urn:holdfast"


class Issuer(contextlib.ExitStack):
    def __init__(self, keys: Path, algorithm: str = "RS256") -> None:
        super().__init__()
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.port = free.getsockname()[1]
        self.url, self.keys = f"http://127.0.0.1:{self.port}", keys
        self.start(algorithm)

    def start(self, algorithm: str = "RS256") -> None:
        command = ["node", SCRIPTS / "issuer.js", str(self.port), self.keys, algorithm]
        process = self.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        self.callback(process.kill)
        assert "ready\n" in process.stdout

    def rotate(self, algorithm: str) -> None:
        self.close()
        self.keys.unlink()
        self.start(algorithm)

    def token(self, client: str = "staff-ann", **claims: object) -> str:
        form = {"grant_type": "client_credentials", "resource": AUDIENCE}
        headers = {"x-claims": json.dumps(claims)}
        return requests.post(f"{self.url}/token", form, auth=(client, "secret"), headers=headers).json()["access_token"]


def confirm(url: str, account: str) -> None:
    """Submits the issuer's forms as a browser would, until it has accepted a device."""
    with requests.Session() as browser:
        page = browser.get(url)
        while form := re.search(r'<form[^>]*action="([^"]*)"', page.text):
            fields = dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', page.text))
            page = browser.post(urljoin(page.url, form[1]), fields | {"login": account, "password": "any"})
            page.raise_for_status()
