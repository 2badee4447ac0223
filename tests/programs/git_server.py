"""A Git repository that Pods clone over HTTP."""

import subprocess
import threading
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path


def git(repository: Path, *arguments: str, stdin: bytes = b"") -> bytes:
    identity = ["-c", "user.name=Trireme", "-c", "user.email=programs@trireme.test", "-c", "commit.gpgSign=false"]
    command = ["git", "-C", str(repository), *identity, *arguments]
    return subprocess.run(command, input=stdin, stdout=subprocess.PIPE, check=True).stdout


def commit(repository: Path, files: dict[str, str]) -> str:
    """Replaces all files of the branch `main`, and returns the commit's ID."""
    if not repository.exists():
        repository.mkdir()
        git(repository, "init", "--quiet", "--initial-branch=main")
    git(repository, "rm", "--quiet", "--ignore-unmatch", "*")
    for name, content in files.items():
        (repository / name).write_text(content)

    git(repository, "add", "--all")
    git(repository, "commit", "--quiet", "--message=Change the manifests")
    return git(repository, "rev-parse", "HEAD").decode().strip()


def serve(repository: Path, address: str) -> str:
    """Serves the repository until the process exits, and returns its URL."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            references = git(repository, "upload-pack", "--stateless-rpc", "--advertise-refs", ".")
            self._respond("advertisement", b"001e# service=git-upload-pack\n0000" + references)

        def do_POST(self) -> None:
            request = self.rfile.read(int(self.headers["Content-Length"]))
            self._respond("result", git(repository, "upload-pack", "--stateless-rpc", ".", stdin=request))

        def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
            """Suppress the access log."""

        def _respond(self, kind: str, body: bytes) -> None:
            self.send_response(HTTPStatus.OK)
            self.send_header("Content-Type", f"application/x-git-upload-pack-{kind}")
            self.end_headers()
            self.wfile.write(body)

    server = ThreadingHTTPServer((address, 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://{address}:{server.server_port}/repository"
