"""A minimal API server client. It sends requests exactly as recorded, including invalid ones, and never retries."""

import base64
import json
import select
import ssl
import tempfile
import threading
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from http.client import HTTPMessage, HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlparse

import yaml

from replay.values import Json, Object

TIMEOUT = 90
PATCH_TYPES = {
    "merge": "application/merge-patch+json",
    "json": "application/json-patch+json",
    "strategic": "application/strategic-merge-patch+json",
}

# None removes a default header.
Headers = Mapping[str, str | None]


class Response(NamedTuple):
    status: int
    headers: HTTPMessage
    body: bytes

    def json(self) -> Json:
        """The decoded body, or None if it is not JSON."""
        try:
            return json.loads(self.body)
        except ValueError:
            return None


class Client:
    """Connects to the current context of a kubeconfig, with one connection per thread."""

    def __init__(self, kubeconfig: Path) -> None:
        cluster, user = _current_context(kubeconfig)
        self._address = urlparse(cluster["server"]).netloc
        self._tls = _tls_context(cluster | user, kubeconfig.parent)
        self._defaults = {"Accept": "application/json"}
        if "token" in user:
            self._defaults["Authorization"] = f"Bearer {user['token']}"
        self._local = threading.local()

    def ca_certificates(self) -> list[bytes]:
        """The cluster's CA certificates, in DER."""
        return self._tls.get_ca_certs(binary_form=True)

    def send(self, method: str, path: str, headers: Headers, body: bytes | None) -> Response:
        connection = self._connection()
        try:
            connection.request(method, path, body, self._headers(headers))
            response = connection.getresponse()
            return Response(response.status, response.headers, response.read())
        except Exception:
            connection.close()
            raise

    def call(self, method: str, path: str, body: Json = None, headers: Headers | None = None) -> Response:
        encoded = None if body is None else json.dumps(body).encode()
        return self.send(method, path, {"Content-Type": "application/json", **(headers or {})}, encoded)

    def patch(self, path: str, body: Json, patch_type: str = "merge") -> Response:
        return self.call("PATCH", path, body, {"Content-Type": PATCH_TYPES[patch_type]})

    @contextmanager
    def stream(self, path: str, headers: Headers, timeout: float = TIMEOUT) -> Iterator[HTTPResponse]:
        with closing(HTTPSConnection(self._address, context=self._tls, timeout=timeout)) as connection:
            connection.request("GET", path, headers=self._headers(headers))
            yield connection.getresponse()

    def _connection(self) -> HTTPSConnection:
        if not hasattr(self._local, "connection"):
            self._local.connection = HTTPSConnection(self._address, context=self._tls, timeout=TIMEOUT)
        connection: HTTPSConnection = self._local.connection
        # An idle connection is readable once the server has closed it. The next request reconnects.
        if connection.sock and select.select([connection.sock], [], [], 0)[0]:
            connection.close()
        return connection

    def _headers(self, headers: Headers) -> dict[str, str]:
        return {name: value for name, value in {**self._defaults, **headers}.items() if value is not None}


def _current_context(kubeconfig: Path) -> tuple[Object, Object]:
    def named(kind: str, name: str) -> Json:
        return {entry["name"]: entry[kind] for entry in config[f"{kind}s"]}[name]

    try:
        config = yaml.safe_load(kubeconfig.read_bytes())
        context = named("context", config["current-context"])
        return named("cluster", context["cluster"]), named("user", context["user"])
    except yaml.YAMLError, KeyError, TypeError:
        # The parser's message quotes the file, which contains credentials.
        raise ValueError(f"{kubeconfig} is not a kubeconfig with a current context") from None


def _tls_context(settings: Object, directory: Path) -> ssl.SSLContext:
    def pem(name: str) -> bytes:
        if f"{name}-data" in settings:
            return base64.b64decode(settings[f"{name}-data"])
        return Path(directory, settings[name]).read_bytes() if name in settings else b""

    context = ssl.create_default_context(cadata=pem("certificate-authority").decode() or None)
    # Python 3.13 turns this on; Kubernetes clients do not make its extra checks.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if certificate := pem("client-certificate"):
        with tempfile.NamedTemporaryFile(buffering=0) as file:
            file.write(certificate + b"\n" + pem("client-key"))
            context.load_cert_chain(file.name)
    return context
