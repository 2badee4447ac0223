"""A client for the API group `testing.trireme.dev`. Use any Kubernetes client for the rest."""

import base64
import contextlib
import http.client
import json
import ssl
import urllib.parse
from collections.abc import Iterator
from pathlib import Path
from typing import Any

API = "/apis/testing.trireme.dev/v1"
TIMEOUT_SECONDS = 120

Object = dict[str, Any]


class ApiError(Exception):
    """The API server has rejected a request."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code


class Cluster:
    """A cluster, given by a kubeconfig in JSON with one user, who has a token."""

    def __init__(self, kubeconfig: Path) -> None:
        self.kubeconfig = kubeconfig
        config = json.loads(kubeconfig.read_text())
        cluster = config["clusters"][0]["cluster"]
        self._address: str = urllib.parse.urlsplit(cluster["server"]).netloc
        self._token: str = config["users"][0]["user"]["token"]
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.load_verify_locations(cadata=base64.b64decode(cluster["certificate-authority-data"]).decode())

    def request(self, method: str, path: str, body: Object | None = None) -> Object:
        """Sends one request and returns the response's JSON. A PATCH is a merge patch."""
        with self._open(method, path, body) as response:
            result: Object = json.load(response)
        return result

    def watch(self, path: str) -> Iterator[Object]:
        """Yields the events of a path whose query has `watch=true`, until the server ends the watch."""
        with self._open("GET", path, None) as response:
            yield from map(json.loads, response)

    def checkpoint(self, name: str) -> Object:
        """Saves the cluster's objects under a name."""
        return self._create("checkpoints", "Checkpoint", {"metadata": {"name": name}})

    def reset(self, checkpoint: str, *, dry_run: bool = False) -> Object:
        """Returns the cluster's objects to a checkpoint. The result's status lists the changes."""
        resource = "resets?dryRun=All" if dry_run else "resets"
        return self._create(resource, "Reset", {"spec": {"checkpoint": checkpoint}})

    def advance(self, duration: str) -> Object:
        """Moves the clock ahead by a duration such as `24h`. The server needs `--clock`."""
        return self._create("clockadvances", "ClockAdvance", {"spec": {"duration": duration}})

    @contextlib.contextmanager
    def fault(self, action: str, user: str, **fields: object) -> Iterator[str]:
        """Injects a Fault with this spec for the duration of a `with` block, and yields its path.

        The server needs `--faults`.
        """
        spec = {"action": action, "user": user, **fields}
        body = {"metadata": {"generateName": "fault-"}, "spec": spec}
        fault = self._create("faults?fieldValidation=Strict", "Fault", body)
        path = f"{API}/faults/{fault['metadata']['name']}"
        try:
            yield path
        finally:
            self.request("DELETE", path)

    def _create(self, resource: str, kind: str, fields: Object) -> Object:
        return self.request("POST", f"{API}/{resource}", {"apiVersion": API[len("/apis/") :], "kind": kind, **fields})

    @contextlib.contextmanager
    def _open(self, method: str, path: str, body: Object | None) -> Iterator[http.client.HTTPResponse]:
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": content_type}
        connection = http.client.HTTPSConnection(self._address, timeout=TIMEOUT_SECONDS, context=self._tls)
        with contextlib.closing(connection):
            connection.request(method, path, None if body is None else json.dumps(body).encode(), headers)
            response = connection.getresponse()
            if response.status >= http.client.BAD_REQUEST:
                text = response.read().decode(errors="replace")
                raise ApiError(response.status, json.loads(text).get("message", text) if text[:1] == "{" else text)
            yield response
