"""Decides whether an application is healthy, from its rollouts and its own end-to-end check."""

import time
from datetime import datetime
from typing import NamedTuple

from faults.application import CHECK, WORKLOAD_KINDS
from faults.cluster import Namespace
from replay.values import Object

POLL_INTERVAL = 2
# How many rounds of the check must pass in a row, after the rollouts have finished.
PASSES = 3
# A rollout is given longer while its Pods are still being set up, which a busy machine may delay.
SETUP_TIMEOUT = 60
START_TIMEOUT = 12


class Health(NamedTuple):
    # The workloads whose rollout has not finished, as in `deployment/web`.
    stuck: list[str]
    check_passes: bool

    @property
    def is_healthy(self) -> bool:
        return self.check_passes and not self.stuck


def wait(namespace: Namespace, timeout: float, passes: int = PASSES) -> Health:
    """Returns as soon as the application is healthy, or its state after the timeout."""
    started = stable_since = time.time()
    while True:
        time.sleep(POLL_INTERVAL)
        stuck = _stuck(namespace)
        rounds = check_rounds(namespace, passes)
        if stuck:
            stable_since = time.time()
        health = Health(stuck, len(rounds) == passes and all(passed for _, passed in rounds))
        if health.is_healthy and rounds[0][0] > stable_since:
            return health
        elapsed = time.time() - started
        # A round that began before the rollout finished may hang on a lookup.
        may_recover = not stuck and bool(rounds) and (rounds[-1][1] or rounds[-1][0] < stable_since + START_TIMEOUT)
        if elapsed > timeout and (elapsed > SETUP_TIMEOUT or not (may_recover or is_setting_up(namespace))):
            return health


def current(namespace: Namespace) -> Health:
    return Health(_stuck(namespace), all(passed for _, passed in check_rounds(namespace, 2)))


def check_rounds(namespace: Namespace, lines: int) -> list[tuple[float, bool]]:
    """The time of each of the check's last lines, and whether it is `ok`."""
    pods = namespace.get(f"/api/v1/namespaces/{namespace.name}/pods?labelSelector=app%3D{CHECK}")["items"]
    log = pods and namespace.log(pods[0]["metadata"]["name"], CHECK, f"timestamps=true&tailLines={lines}")
    return parse_rounds(log or None)


def parse_rounds(log: str | None) -> list[tuple[float, bool]]:
    entries = [line.partition(" ") for line in (log or "").splitlines()]
    return [(datetime.fromisoformat(at).timestamp(), text == "ok") for at, _, text in entries]


def _stuck(namespace: Namespace) -> list[str]:
    return unfinished([workload for kind in WORKLOAD_KINDS for workload in namespace.items("apps/v1", kind)])


def unfinished(workloads: list[Object]) -> list[str]:
    return [f"{it['kind'].lower()}/{it['metadata']['name']}" for it in workloads if not _is_rolled_out(it)]


def _is_rolled_out(workload: Object) -> bool:
    status = workload.get("status", {})
    if workload["kind"] == "DaemonSet":
        desired = status.get("desiredNumberScheduled")
        counts = ["updatedNumberScheduled", "numberReady"]
    else:
        desired = workload["spec"]["replicas"]
        counts = ["replicas", "updatedReplicas", "readyReplicas"]
    is_observed = status.get("observedGeneration") == workload["metadata"]["generation"]
    return is_observed and all(status.get(count, 0) == desired for count in counts)


def is_setting_up(namespace: Namespace, start_timeout: float = START_TIMEOUT) -> bool:
    """Whether a Pod is stopping, has only just started, or is being created without an error."""
    warnings = namespace.get(f"/api/v1/namespaces/{namespace.name}/events?fieldSelector=type%3DWarning")["items"]
    failing = {event["involvedObject"].get("uid") for event in warnings}

    def is_in_progress(pod: Object) -> bool:
        statuses = pod["status"].get("initContainerStatuses", []) + pod["status"].get("containerStatuses", [])
        running = [status for status in statuses if "running" in status["state"]]
        starts = [
            datetime.fromisoformat(it["state"]["running"]["startedAt"]) for it in running if not it["restartCount"]
        ]
        is_created = pod["status"]["phase"] != "Pending" or running or pod["metadata"]["uid"] in failing
        is_new = any(time.time() - start.timestamp() < start_timeout for start in starts)
        return is_new or not is_created or "deletionTimestamp" in pod["metadata"]

    return any(is_in_progress(pod) for pod in namespace.items("v1", "Pod"))
