"""A cluster, and what the checks do with it."""

import contextlib
import json
import os
import shlex
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

# It only ends a check that hangs, so it must hold on a busy machine.
TIMEOUT_SECONDS = 180
# Every node has this image. It responds on port 8080 with its Pod's name and the request.
ECHO_IMAGE = "trireme.local/echo:1"


class CheckError(Exception):
    """The program or the cluster did not do what the check expects."""


def expect(condition: object, message: str) -> None:
    if not condition:
        raise CheckError(message)


def eventually[T](attempt: Callable[[], T], timeout: float = TIMEOUT_SECONDS) -> T:
    """Repeats `attempt` until it succeeds. At the deadline, raises its last error."""
    deadline = time.monotonic() + timeout
    while True:
        try:
            return attempt()
        except CheckError:
            if time.monotonic() > deadline:
                raise
            time.sleep(1)


def http_get(url: str) -> str:
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=10) as response:
            return str(response.read().decode())
    except OSError as error:
        raise CheckError(f"GET {url}: {error}") from error


class Cluster:
    """Its methods take kubectl's arguments as they are typed in a shell. A `resource` may include `-n NAMESPACE`."""

    def __init__(self, directory: Path, logs: Path) -> None:
        self.directory = directory
        self.logs = logs
        self.environment = os.environ | {
            "KUBECONFIG": str(directory / "state/kubeconfig"),
            "KUBECACHEDIR": str(directory / "kubectl"),
        }

    @contextlib.contextmanager
    def running(self, trireme: Path, options: Sequence[str]) -> Iterator[None]:
        state = f"--state-dir={self.directory / 'state'}"
        try:
            self.run(trireme, "up", state, "--no-examples", "--no-console", "--no-recorder", *options)
            yield
        finally:
            self.run(trireme, "down", state)

    def run(self, *command: str | Path, stdin: str = "") -> str:
        result = subprocess.run(command, input=stdin, env=self.environment, capture_output=True, text=True, check=False)
        expect(result.returncode == 0, f"{shlex.join(map(str, command))}: {result.stderr.strip()}")
        return result.stdout

    def kubectl(self, arguments: str, stdin: str = "") -> str:
        return self.run("kubectl", *shlex.split(arguments), stdin=stdin)

    def apply(self, manifest: str | Path, options: str = "") -> None:
        self.kubectl(f"apply {options} -f -", manifest.read_text() if isinstance(manifest, Path) else manifest)

    def patch(self, resource: str, patch: object, kind: str = "merge") -> None:
        self.kubectl(f"patch {resource} --type={kind} --patch {shlex.quote(json.dumps(patch))}")

    def get(self, resource: str, jsonpath: str) -> str:
        return self.kubectl(f"get {resource} -o {shlex.quote(f'jsonpath={jsonpath}')}")

    def node_address(self) -> str:
        return self.get("nodes", '{.items[0].status.addresses[?(@.type=="InternalIP")].address}')

    def wait_for(self, resource: str, jsonpath: str, expected: str, timeout: float = TIMEOUT_SECONDS) -> None:
        def compare() -> None:
            actual = self.get(resource, jsonpath)
            expect(actual == expected, f"{resource} has {jsonpath} = {actual!r}, expected {expected!r}")

        eventually(compare, timeout)

    def wait_for_condition(self, resource: str, condition: str, status: str = "True") -> None:
        self.wait_for(resource, f'{{.status.conditions[?(@.type=="{condition}")].status}}', status)

    def wait_for_deployments(self, namespace: str) -> None:
        self.kubectl(f"-n {namespace} rollout status deployment --timeout={TIMEOUT_SECONDS}s")

    def wait_until_gone(self, resource: str) -> None:
        eventually(lambda: expect(not self.kubectl(f"get {resource} --ignore-not-found"), f"{resource} still exists"))

    def expect_rejection(self, arguments: str, message: str, stdin: str = "") -> None:
        try:
            self.kubectl(arguments, stdin)
        except CheckError as error:
            expect(message in str(error), f"expected {message!r} from {error}")
        else:
            raise CheckError(f"kubectl {arguments} succeeded, expected {message!r}")

    def save_logs(self) -> None:
        """Saves the Pods, their logs and the Events. What the cluster fails to return is saved as an error."""

        def save(name: str, arguments: str) -> None:
            with (self.logs / name).open("w") as file:
                command = ["kubectl", "--request-timeout=20s", *shlex.split(arguments)]
                subprocess.run(command, env=self.environment, stdout=file, stderr=file, check=False)

        save("pods.txt", "get pods --all-namespaces --no-headers -o wide")
        save("events.txt", "events --all-namespaces")
        for line in (self.logs / "pods.txt").read_text().splitlines():
            namespace, pod, *_ = line.split()
            save(f"{namespace}_{pod}.log", f"-n {namespace} logs {pod} --all-containers --ignore-errors")
            if "ago)" in line:  # It has restarted.
                save(f"{namespace}_{pod}.previous.log", f"-n {namespace} logs {pod} --previous")
