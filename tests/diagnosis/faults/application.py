"""Loads an application from its directory, and installs it in a namespace."""

import base64
import json
import subprocess
import time
from pathlib import Path

import yaml

from faults.cluster import ApiError, Namespace
from replay.values import Object

IMAGE = "trireme.test/debian-stack:1"
CHECK = "check"
WORKLOAD_KINDS = ("Deployment", "StatefulSet", "DaemonSet")
# How long a new CustomResourceDefinition may take to be served.
DEFINITION_TIMEOUT = 30


class Application:
    """See tests/diagnosis/README.md for the files of its directory."""

    def __init__(self, directory: Path) -> None:
        self.name = directory.name
        self._directory = directory
        self._settings = yaml.safe_load((directory / "application.yaml").read_bytes())
        self.entry: str = self._settings["entry"]
        self.warms_up: str | None = self._settings.get("warmsUp")
        self.incidents: list[Object] = self._settings.get("incidents", [])
        self.fixtures = self._read("fixtures.yaml")

    def install(self, namespace: Namespace) -> list[Object]:
        """Returns the manifests whose fields are mutated."""
        namespace.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace.name}})
        for manifest in [*self.fixtures, *self._programs()]:
            _create_when_served(namespace, manifest)
        manifests = self._install_chart(namespace) if "chart" in self._settings else self._read("objects.yaml")
        for manifest in [*manifests, *self._check()]:
            namespace.create(with_short_grace_period(manifest))
        unchecked = self._settings.get("unchecked", [])
        return [manifest for manifest in manifests if manifest["kind"] not in unchecked]

    def _read(self, name: str) -> list[Object]:
        file = self._directory / name
        return _parse(file.read_text()) if file.exists() else []

    def _programs(self) -> list[Object]:
        files = {file.name: file.read_text() for file in self._directory.iterdir() if file.suffix in (".py", ".sh")}
        return [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "programs"}, "data": files}]

    def _check(self) -> list[Object]:
        script = f"while :; do {self._settings['check']}; sleep {self._settings.get('interval', 2)}; done"
        labels = {"app": CHECK}
        pod = {
            "serviceAccountName": CHECK,
            "containers": [{"name": CHECK, "image": IMAGE, "command": ["sh", "-c", script]}],
        }
        spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
        return [
            {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": CHECK}},
            {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": CHECK}, "spec": spec},
        ]

    def _install_chart(self, namespace: Namespace) -> list[Object]:
        def helm(*arguments: str) -> str:
            command = ["helm", *arguments, f"--namespace={namespace.name}"]
            values = json.dumps(self._settings["values"])
            return subprocess.run(command, input=values, capture_output=True, text=True, check=True).stdout

        helm("install", self.name, str(self._directory / self._settings["chart"]), "--values=-", "--timeout=10m")
        return _parse(helm("get", "manifest", self.name))


def with_short_grace_period(manifest: Object) -> Object:
    """Programs that ignore SIGTERM would make every rollout take 30 seconds."""
    copy: Object = json.loads(json.dumps(manifest))
    if manifest["kind"] in WORKLOAD_KINDS:
        copy["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = 1
    return copy


def _parse(text: str) -> list[Object]:
    manifests = [manifest for manifest in yaml.safe_load_all(text) if manifest]
    for secret in manifests:
        if "stringData" in secret:
            values = secret.pop("stringData")
            secret["data"] = {key: base64.b64encode(value.encode()).decode() for key, value in values.items()}
    return manifests


def _create_when_served(namespace: Namespace, manifest: Object) -> None:
    deadline = time.monotonic() + DEFINITION_TIMEOUT
    while True:
        try:
            return namespace.create(manifest)
        except ApiError:
            if time.monotonic() > deadline:
                raise
            time.sleep(1)
