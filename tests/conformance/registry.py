"""Serve the images of build-images.sh as a read-only OCI registry mirror."""

import argparse
import contextlib
import json
import re
import shutil
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlparse

from oci import MANIFEST_TYPE


class Registry(ThreadingHTTPServer):
    def __init__(self, address: tuple[str, int], layout: Path) -> None:
        self._layout = layout
        self._manifests = json.loads((layout / "names.json").read_text())
        super().__init__(address, Handler)

    def find(self, repository: str, reference: str) -> Path | None:
        """The blob for a tag or a digest."""
        if manifest := self._manifests.get(f"{repository}:{reference}"):
            reference = manifest["digest"]
        if not (digest := re.fullmatch("sha256:([0-9a-f]{64})", reference)):
            return None
        blob = self._layout / "blobs/sha256" / digest[1]
        return blob if blob.exists() else None


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Registry

    def do_HEAD(self) -> None:
        self._send_headers()

    def do_GET(self) -> None:
        if blob := self._send_headers():
            # A node drops the connection when the Pod that needs the image is deleted.
            with blob.open("rb") as content, contextlib.suppress(ConnectionError):
                shutil.copyfileobj(content, self.wfile)

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        """Suppress the access log."""

    def _send_headers(self) -> Path | None:
        url = urlparse(self.path)
        # containerd passes the name of the mirrored registry as `ns`.
        host = parse_qs(url.query).get("ns", ["registry.k8s.io"])[0]
        route = re.fullmatch("/v2/(.+)/(manifests|blobs)/([^/]+)", url.path)
        blob = self.server.find(f"{host}/{route[1]}", route[3]) if route else None
        self.send_response(HTTPStatus.OK if blob or url.path == "/v2/" else HTTPStatus.NOT_FOUND)
        self.send_header("Content-Length", str(blob.stat().st_size if blob else 0))
        if route and blob:
            self.send_header("Content-Type", MANIFEST_TYPE if route[2] == "manifests" else "application/octet-stream")
            self.send_header("Docker-Content-Digest", f"sha256:{blob.name}")
        self.end_headers()
        return blob


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kit", type=Path, help="the output directory of build-images.sh")
    parser.add_argument("address")
    parser.add_argument("port", type=int)
    arguments = parser.parse_args()
    Registry((arguments.address, arguments.port), arguments.kit / "img/oci").serve_forever()


if __name__ == "__main__":
    main()
