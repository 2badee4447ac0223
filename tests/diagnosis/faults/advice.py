"""Runs `trireme why`, applies its remedy, and observes what that does to the application."""

import json
import subprocess
import time
from collections.abc import Callable
from itertools import groupby

from faults import health
from faults.cluster import ApiError, Namespace, checked
from faults.health import Health
from replay.values import Object

# A rollout may drop a request. More failed lines in a row are an outage.
TOLERATED_FAILURES = 3


def ask(trireme: str, namespace: Namespace, subject: str) -> Object:
    command = [trireme, "why", subject, f"--namespace={namespace.name}", "--output=json"]
    report: Object = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)
    return report


def follow(namespace: Namespace, remedy: list[Object], was_available: bool, wait: Callable[[], Health]) -> Object:
    started = time.time()
    try:
        for step in remedy:
            _execute(namespace, step)
    except ApiError as error:
        return {"healed": False, "outage": False, "error": str(error)}
    healed = wait().is_healthy
    results = [passed for at, passed in health.check_rounds(namespace, 200) if at > started]
    longest = max((len(list(run)) for passed, run in groupby(results) if not passed), default=0)
    return {"healed": healed, "outage": was_available and longest > TOLERATED_FAILURES}


def _execute(namespace: Namespace, step: Object) -> None:
    target = {"apiVersion": step["apiVersion"], "kind": step["kind"], "metadata": {"name": step["name"]}}
    if step["action"] == "patch":
        checked(namespace.client.patch(namespace.path(target), step["patch"], step["patchType"]))
    elif step["action"] == "create":
        namespace.create(step["object"])
    else:
        namespace.delete(target)
