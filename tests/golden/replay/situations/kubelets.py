"""Simulates the kubelets of all situations: registers nodes, renews their leases and reports Pod statuses."""

import heapq
import itertools
import json
import re
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http import HTTPStatus

from replay.api import TIMEOUT, Client
from replay.situations import nodes
from replay.situations.pods import SimulatedPod
from replay.situations.resources import url
from replay.values import Object
from replay.waiting import poll

LEASE_NAMESPACE = "kube-node-lease"
CONCURRENT_RENEWALS = 16
RENEWAL_INTERVAL = 3
TIMESTAMP = re.compile(r'"\d{4}-\d\d-\d\dT[^"]*"')


class DelayQueue:
    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._heap: list[tuple[float, str]] = []

    def put(self, key: str, delay: float = 0) -> None:
        with self._changed:
            heapq.heappush(self._heap, (time.monotonic() + delay, key))
            self._changed.notify()

    def get(self) -> str:
        with self._changed:
            while not self._heap or self._heap[0][0] > time.monotonic():
                self._changed.wait(self._heap[0][0] - time.monotonic() if self._heap else None)
            return heapq.heappop(self._heap)[1]


class Kubelets:
    def __init__(self, client: Client) -> None:
        self._client = client
        self._serial = itertools.count(1)
        # Keyed by node name.
        self._addresses: dict[str, str] = {}
        self._stopped: set[str] = set()
        # Keyed by Pod UID.
        self._pods: dict[str, Object] = {}
        self._simulated: dict[str, SimulatedPod] = {}
        self._outcomes: dict[str, str] = {}
        self._queue = DelayQueue()
        # The markers that `flush` has put in the queue.
        self._markers: dict[str, threading.Event] = {}
        self._renewals = ThreadPoolExecutor(CONCURRENT_RENEWALS)
        for task in (self._watch_pods, self._sync_next_pod, self._renew_leases):
            threading.Thread(target=_repeat, args=[task], daemon=True).start()

    def register(self, name: str, namespace: str, options: Object) -> None:
        address = self._addresses[name] = self._allocate("10.200")
        self._client.call("POST", url("Node"), nodes.node(name, address, namespace, options))
        self._client.call("POST", url("Lease", LEASE_NAMESPACE), nodes.lease(name))

    def remove(self, name: str) -> None:
        self._addresses.pop(name, None)
        self._stopped.discard(name)
        self._client.call("DELETE", url("Node", name=name))
        self._client.call("DELETE", url("Lease", LEASE_NAMESPACE, name))

    def stop(self, name: str) -> None:
        self._stopped.add(name)

    def resume(self, name: str) -> None:
        self._stopped.discard(name)
        self._renew_lease(name)
        status = {"status": {"conditions": nodes.healthy_conditions()}}
        self._client.patch(url("Node", name=name, subresource="status"), status, "strategic")
        for uid, pod in self._pods.copy().items():
            if pod["spec"].get("nodeName") == name:
                if simulated := self._simulated.get(uid):
                    simulated.last_report = ""
                self._queue.put(uid)

    def set_outcome(self, uid: str, outcome: str) -> None:
        if simulated := self._simulated.get(uid):
            simulated.running_since = time.monotonic()
        self._outcomes[uid] = outcome
        self._queue.put(uid)

    def flush(self, uid: str) -> None:
        """Wait until every Pod change up to the creation of this Pod has been handled."""
        if not poll(lambda: uid in self._pods, TIMEOUT):
            raise TimeoutError(f"the simulated kubelets did not see the Pod {uid}")
        reached = self._markers[f"flush-{uid}"] = threading.Event()
        self._queue.put(f"flush-{uid}")
        if not reached.wait(TIMEOUT):
            raise TimeoutError("the simulated kubelets did not drain their queue")

    def _allocate(self, network: str) -> str:
        high, low = divmod(next(self._serial), 250)
        return f"{network}.{high % 250}.{low + 1}"

    def _renew_lease(self, name: str) -> None:
        patch = {"spec": {"renewTime": nodes.timestamp("microseconds")}}
        self._client.patch(url("Lease", LEASE_NAMESPACE, name), patch)

    def _renew_leases(self) -> None:
        # Concurrently, or a slow API server would make the last nodes miss the grace period.
        list(self._renewals.map(self._renew_lease, set(self._addresses) - self._stopped))
        time.sleep(RENEWAL_INTERVAL)

    def _watch_pods(self) -> None:
        listed = self._client.call("GET", url("Pod")).json()
        self._pods = {pod["metadata"]["uid"]: pod for pod in listed["items"]}
        for uid in self._pods:
            self._queue.put(uid)
        path = f"{url('Pod')}?watch=1&resourceVersion={listed['metadata']['resourceVersion']}"
        with suppress(TimeoutError), self._client.stream(path, {}) as stream:
            for event in map(json.loads, stream):
                if event["type"] == "ERROR":
                    return
                uid = event["object"]["metadata"]["uid"]
                if event["type"] == "DELETED":
                    self._pods.pop(uid, None)
                    self._simulated.pop(uid, None)
                else:
                    self._pods[uid] = event["object"]
                    self._queue.put(uid)

    def _sync_next_pod(self) -> None:
        uid = self._queue.get()
        if reached := self._markers.pop(uid, None):
            reached.set()
        if not (pod := self._pods.get(uid)):
            return
        node = pod["spec"].get("nodeName")
        if node in self._stopped or not (host_address := self._addresses.get(node)):
            return
        if not (simulated := self._simulated.get(uid)):
            simulated = self._simulated[uid] = SimulatedPod(self._allocate("10.244"))
        action = simulated.advance(pod, self._outcomes.get(uid))
        path = url("Pod", pod["metadata"]["namespace"], pod["metadata"]["name"])
        if action.requeue_after is not None:
            self._queue.put(uid, action.requeue_after)
        if action.report:
            self._report(path, uid, simulated, simulated.render(pod, action.report, host_address))
        if action.delete:
            self._client.call("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}})

    def _report(self, path: str, uid: str, simulated: SimulatedPod, status: Object) -> None:
        fingerprint = TIMESTAMP.sub("", json.dumps(status))
        if fingerprint == simulated.last_report:
            return
        response = self._client.patch(f"{path}/status", {"metadata": {"uid": uid}, "status": status}, "strategic")
        if response.status in (HTTPStatus.OK, HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
            simulated.last_report = fingerprint
        else:
            self._queue.put(uid, 1)


def _repeat(task: Callable[[], None]) -> None:
    while True:
        try:
            task()
        except Exception as error:  # Other situations depend on this thread.
            print(f"simulated kubelet: {error!r}", file=sys.stderr)
            time.sleep(0.5)
