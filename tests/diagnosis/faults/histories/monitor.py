"""Waits for an application to become healthy or to stay broken, with few requests."""

import time

from faults import health
from faults.application import CHECK, WORKLOAD_KINDS
from faults.cluster import Namespace
from faults.health import Health
from replay.values import Object

POLL_INTERVAL = 3
# How many rounds of the check must agree.
ROUNDS = 2
# How long after its timeout an application is given while its Pods are still being set up.
SETUP_TIMEOUT = 150


class Monitor:
    def __init__(self, namespace: Namespace, manifests: list[Object]) -> None:
        self._namespace = namespace
        self._kinds = {it["kind"] for it in manifests if it["kind"] in WORKLOAD_KINDS}
        self._check_pod: str | None = None
        # How many seconds a healthy Pod spends before it listens.
        self.warmup = 0

    def wait(self, timeout: float, passes: int = ROUNDS) -> Health:
        """Returns as soon as the application is healthy, or after the timeout once it is clearly broken."""
        stable_since = time.time()
        deadline = stable_since + timeout
        while True:
            time.sleep(POLL_INTERVAL)
            workloads = [it for kind in sorted(self._kinds) for it in self._namespace.items("apps/v1", kind)]
            stuck = health.unfinished(workloads)
            now = time.time()
            # A terminating Pod may still do the work that its replacement fails to do.
            if stuck or any(it["status"].get("terminatingReplicas") for it in workloads):
                stable_since = now
                if now < deadline:
                    continue
            rounds = self._rounds()
            recent = [passed for at, passed in rounds if at > stable_since]
            if len(recent) >= passes and all(recent[-passes:]):
                return Health([], True)
            is_broken = bool(stuck) or (len(recent) == ROUNDS and not any(recent))
            if now > deadline + SETUP_TIMEOUT or (now > deadline and is_broken and self._is_set_up(workloads)):
                return Health(stuck, bool(stuck and rounds) and rounds[-1][1])

    def _is_set_up(self, workloads: list[Object]) -> bool:
        is_observed = all(it["status"].get("observedGeneration") == it["metadata"]["generation"] for it in workloads)
        return is_observed and not health.is_setting_up(self._namespace, health.START_TIMEOUT + self.warmup)

    def _rounds(self) -> list[tuple[float, bool]]:
        if not self._check_pod:
            pods = self._namespace.get(f"/api/v1/namespaces/{self._namespace.name}/pods?labelSelector=app%3D{CHECK}")
            self._check_pod = next((pod["metadata"]["name"] for pod in pods["items"]), None)
        query = f"timestamps=true&tailLines={ROUNDS}"
        log = self._namespace.log(self._check_pod, CHECK, query) if self._check_pod else None
        if log is None:
            self._check_pod = None
        return health.parse_rounds(log)
