"""Waits until the control plane has caught up, which silence alone does not show on a busy machine."""

import json
import threading
import time
from http import HTTPStatus

from replay.api import TIMEOUT, Client
from replay.situations.kubelets import Kubelets
from replay.situations.queues import WorkerQueues
from replay.situations.resources import url
from replay.values import Object

NAMESPACE = "replay-barrier"
# No node has this label, so the scheduler responds with an event.
SENTINEL = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"generateName": "sentinel-"},
    "spec": {
        "nodeSelector": {"situation": NAMESPACE},
        "automountServiceAccountToken": False,
        "containers": [{"name": "sentinel", "image": "sentinel"}],
    },
}
# The shortest time between two rounds, which limits the load that they cause.
ROUND_INTERVAL = 0.5


class Barrier:
    """Concurrent callers share a round."""

    def __init__(self, client: Client, kubelets: Kubelets, metrics_addresses: list[str]) -> None:
        self._client = client
        self._kubelets = kubelets
        self._workers = [WorkerQueues(address) for address in metrics_addresses]
        self._lock = threading.Lock()
        # When the latest successful round began.
        self._caught_up_to = 0.0
        client.call("POST", url("Namespace"), {"metadata": {"name": NAMESPACE}})
        client.call("POST", url("ServiceAccount", NAMESPACE), {"metadata": {"name": "default"}})

    def wait(self) -> None:
        """Return once the scheduler, the controllers and the kubelets have handled the work that they have now."""
        called_at = time.monotonic()
        while True:
            # A caller whose round has ended must not queue behind the next one.
            if self._caught_up_to > called_at:
                return
            if self._lock.acquire(timeout=0.05):
                try:
                    if self._caught_up_to <= called_at:
                        self._run_round()
                finally:
                    self._lock.release()

    def _run_round(self) -> None:
        time.sleep(max(0, self._caught_up_to + ROUND_INTERVAL - time.monotonic()))
        started = time.monotonic()
        response = self._client.call("POST", url("Pod", NAMESPACE), SENTINEL)
        if response.status != HTTPStatus.CREATED:
            raise RuntimeError(f"failed to create the sentinel Pod: status {response.status}: {response.body!r}")
        sentinel = response.json()["metadata"]
        try:
            self._wait_for_event(sentinel)
            for worker in self._workers:
                worker.drain()
            self._kubelets.flush(sentinel["uid"])
        finally:
            self._client.call("DELETE", url("Pod", NAMESPACE, sentinel["name"]))
        self._caught_up_to = started

    def _wait_for_event(self, sentinel: Object) -> None:
        selector = f"involvedObject.name%3D{sentinel['name']}"
        query = f"watch=1&timeoutSeconds={TIMEOUT}&resourceVersion={sentinel['resourceVersion']}"
        with self._client.stream(f"{url('Event', NAMESPACE)}?{query}&fieldSelector={selector}", {}) as stream:
            line = stream.readline()
        if not line or json.loads(line).get("type") != "ADDED":
            raise RuntimeError(f"the scheduler reported no event for the sentinel Pod: {line!r}")
