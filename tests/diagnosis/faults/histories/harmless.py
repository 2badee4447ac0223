"""Changes that cannot break an application, since no program reads what they add."""

import copy
from collections.abc import Callable
from random import Random

from faults.installation import Installation
from replay.values import Object

type Edit = Callable[[Object], None]


def apply(installation: Installation, position: int, edit: Edit) -> None:
    """Edits the healthy manifest too, so that the change neither repairs a fault nor is undone with it."""
    healthy = copy.deepcopy(installation.manifests[position])
    applied = copy.deepcopy(installation.applied[position])
    if applied:
        edit(healthy)
        edit(applied)
        installation.manifests[position] = healthy
        installation.apply(position, applied, restart=False)


def of_template(random: Random) -> Edit:
    """An edit that rolls a workload out."""
    release = f"1.{random.randrange(100)}.{random.randrange(100)}"

    def add_to(key: str, entry: Object) -> Edit:
        return lambda workload: workload["spec"]["template"]["metadata"].setdefault(key, {}).update(entry)

    def request_storage(workload: Object) -> None:
        _container(workload).setdefault("resources", {}).setdefault("requests", {})["ephemeral-storage"] = size

    size = f"{random.randrange(100, 999)}Ki"
    return random.choice(
        [
            set_variable("RELEASE", release),
            set_variable("TRACE_SAMPLE_RATE", f"0.{random.randrange(1000)}"),
            add_to("labels", {"version": release}),
            add_to("annotations", {"example.com/release": release}),
            request_storage,
        ]
    )


def without_rollout(random: Random) -> Edit:
    """An edit of any object that restarts nothing."""
    value = f"team-{random.randrange(100)}"

    def edit(manifest: Object) -> None:
        if manifest["kind"] == "ConfigMap":
            manifest["data"] = manifest.get("data", {}) | {"OWNER": value}
        else:
            manifest["metadata"].setdefault("labels", {})["owner"] = value

    return edit


def set_variable(name: str, value: str) -> Edit:
    def edit(workload: Object) -> None:
        container = _container(workload)
        others = [it for it in container.get("env", []) if it["name"] != name]
        container["env"] = [*others, {"name": name, "value": value}]

    return edit


def _container(workload: Object) -> Object:
    container: Object = workload["spec"]["template"]["spec"]["containers"][0]
    return container
