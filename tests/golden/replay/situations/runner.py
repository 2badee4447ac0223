"""Runs the steps of one situation and compares the final state."""

import json
import random
import string
import time
from http import HTTPStatus

from replay.api import Client, Response
from replay.situations.barrier import Barrier
from replay.situations.kubelets import Kubelets
from replay.situations.observer import Observer, Reference
from replay.situations.resources import CLUSTER_SCOPED, url
from replay.values import Difference, Json, Object, compare, lookup, substitute
from replay.waiting import poll

# In addition to a step's `within`.
WAIT_TIMEOUT = 120
# How long the state may take to stop changing, and the final state to become the expected one.
SETTLE_TIMEOUT = 40
# Replaces both timeouts for a situation that is known to fail.
KNOWN_FAILURE_TIMEOUT = 5
# Gives the controllers' timers, which no barrier covers, a chance to change the final state.
FINAL_QUIET_PERIOD = 1
# A situation with a CronJob that runs every minute needs this long to set it up before its first run.
CRON_SETUP_TIME = 15
# A preemptor gets this event if its victim is still terminating after one second, which a busy machine can cause.
# It is required where the recording has it, and tolerated elsewhere.
SLOW_VICTIM_EVENT = "preemption: not eligible due to a terminating pod on the nominated node."
# A controller that keeps retrying gets its failures combined, which is only a matter of time.
COMBINED_PREFIX = "(combined from similar events): "


class StepError(Exception):
    """A request was rejected or a wait timed out."""


def run(
    client: Client, kubelets: Kubelets, barrier: Barrier, known_failures: set[str], case: Object, *, record: bool
) -> list[Difference]:
    situation = Situation(client, kubelets, barrier, case, is_known_failure=case["id"] in known_failures)
    try:
        actual = situation.play(None if record else case["expected"])
        if record:
            case["expected"] = actual
        return _compare(case["expected"], actual)
    except StepError as error:
        return [Difference("error", None, str(error)), *_compare(case.get("expected", {}), situation.observe())]
    finally:
        situation.clean_up()


class Situation:
    def __init__(
        self, client: Client, kubelets: Kubelets, barrier: Barrier, case: Object, *, is_known_failure: bool
    ) -> None:
        self._client = client
        self._kubelets = kubelets
        self._barrier = barrier
        self._wait_timeout = KNOWN_FAILURE_TIMEOUT if is_known_failure else WAIT_TIMEOUT
        self._settle_timeout = KNOWN_FAILURE_TIMEOUT if is_known_failure else SETTLE_TIMEOUT
        # Vowels keep the name from looking like a generated suffix.
        syllables = (random.choice("aeiou") + random.choice(string.ascii_lowercase) for _ in range(4))
        self._namespace = "s" + "".join(syllables)
        self._case = substitute(case, {"ns": self._namespace})
        self._observer = Observer(client, self._namespace)
        self._variables: dict[str, str] = {}
        self._responses: Object = {}
        # The revision of the latest object that this situation created.
        self._revision = ""
        self._nodes: set[str] = set()
        self._namespaces: list[str] = []
        # The paths of objects that deleting the namespaces would leave behind.
        self._leftovers: list[str] = []

    def play(self, expected: Object | None) -> Object:
        """Run the steps and return the final state."""
        self._create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self._namespace}}, {})
        self._add_nodes(self._case.get("nodes", []))
        self._wait({"wait": "ServiceAccount/default"})
        if self._nodes:
            # The scheduler's cache cannot be observed.
            self._barrier.wait()
        if '"schedule": "* * * * *"' in json.dumps(self._case["steps"]):
            poll(lambda: 1 < time.time() % 60 < 60 - CRON_SETUP_TIME, WAIT_TIMEOUT)
        steps, quiet_period = list(self._case["steps"]), FINAL_QUIET_PERIOD
        if steps and "settle" in steps[-1]:
            quiet_period += steps.pop()["settle"]
        for index, step in enumerate(steps):
            self._step(index, substitute(step, self._variables))
        return self._settle(quiet_period, expected)

    def observe(self) -> Object:
        return self._observer.observe(self._case["observe"], self._responses)

    def clean_up(self) -> None:
        for namespace in self._namespaces:
            self._client.call("DELETE", url("Namespace", name=namespace))
            self._client.call("DELETE", url("Pod", namespace), {"gracePeriodSeconds": 0})
        for path in self._leftovers:
            self._client.call("DELETE", path)
            self._client.patch(path, {"metadata": {"finalizers": None}})
        for name in self._nodes | {node["metadata"]["name"] for node in self._observer.find("Node")}:
            self._kubelets.remove(name)

    def _settle(self, quiet_period: float, expected: Object | None = None) -> Object:
        """Wait for a state that lasts from one barrier, through the quiet period, to the next barrier.

        Until the timeout, only the expected state counts, if there is one. Passing through it is not enough.
        """
        deadline = time.monotonic() + self._settle_timeout
        self._barrier.wait()
        state = self.observe()
        while True:
            time.sleep(quiet_period)
            self._barrier.wait()
            previous, state = state, self.observe()
            is_expected = expected is None or not _compare(expected, state)
            if is_expected and state == previous:
                return state
            # A state that has only just become the expected one gets one more round to prove that it lasts.
            if time.monotonic() > deadline and (expected is None or not is_expected):
                return state
            if time.monotonic() > deadline + WAIT_TIMEOUT:
                raise StepError("timed out waiting for the state to stop changing")

    def _step(self, index: int, step: Object) -> None:
        match step:
            case {"node": options}:
                self._add_nodes([options])
            case {"unnode": name}:
                self._nodes.discard(self._node_name(name))
                self._observer.set_node_count(len(self._nodes))
                self._kubelets.remove(self._node_name(name))
            case {"silence": name}:
                self._kubelets.stop(self._node_name(name))
            case {"return": name}:
                self._kubelets.resume(self._node_name(name))
            case {"become": reference, "outcome": outcome}:
                for pod in self._observer.find(reference):
                    self._kubelets.set_outcome(pod["metadata"]["uid"], outcome)
            case {"settle": seconds}:
                self._settle(seconds)
            case {"wait": _}:
                self._wait(step)
            case _:
                for response in self._write(step):
                    self._check(index, step, response)

    def _write(self, step: Object) -> list[Response]:
        client, path = self._client, self._observer.path
        match step:
            case {"create": list(manifests)}:
                return [self._create(manifest, step) for manifest in manifests]
            case {"create": manifest}:
                return [self._create(manifest, step)]
            case {"patch": reference, "with": patch}:
                return [client.patch(path(reference, step.get("sub", "")), patch, step.get("type", "merge"))]
            case {"scale": reference, "replicas": replicas}:
                return [client.patch(path(reference, "scale"), {"spec": {"replicas": replicas}})]
            case {"delete": reference} if Reference(reference).selector:
                names = [item["metadata"]["name"] for item in self._observer.find(reference)]
                return [client.call("DELETE", f"{path(reference)}/{name}", step.get("options")) for name in names]
            case {"delete": reference}:
                return [client.call("DELETE", path(reference), step.get("options"))]
            case {"evict": reference}:
                body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": Reference(reference).name}}
                return [client.call("POST", path(reference, "eviction"), body)]
        raise StepError(f"unknown step: {json.dumps(step)}")

    def _check(self, index: int, step: Object, response: Response) -> None:
        rejected = response.status >= HTTPStatus.BAD_REQUEST
        status = (response.json() or {}) if rejected else {}
        if step.get("answer"):
            details = {key: status[key] for key in ("reason", "message", "details") if key in status}
            self._responses[str(index)] = {"code": response.status, **details}
        elif rejected:
            raise StepError(f"step {index}: {response.status}: {status.get('message')}")

    def _create(self, manifest: Object, step: Object) -> Response:
        _pin_to_nodes(manifest, self._namespace)
        kind, namespace = manifest["kind"], manifest["metadata"].get("namespace", self._namespace)
        headers = {"Impersonate-User": step["as"], "Impersonate-Group": "system:nodes"} if step.get("as") else {}
        response = self._client.call("POST", url(kind, namespace), manifest, headers)
        if response.status == HTTPStatus.CREATED:
            created = response.json()
            self._revision = created["metadata"].get("resourceVersion", self._revision)
            self._variables |= {name: lookup(created, path) for name, path in step.get("keep", {}).items()}
            if kind == "Namespace":
                self._namespaces.append(created["metadata"]["name"])
            if "finalizers" in manifest["metadata"] or kind in CLUSTER_SCOPED - {"Namespace"}:
                self._leftovers.append(url(kind, namespace, created["metadata"]["name"]))
        return response

    def _wait(self, step: Object) -> None:
        timeout = self._wait_timeout + step.get("within", 0)
        if not poll(lambda: self._observer.is_satisfied(step, self._revision), timeout):
            raise StepError(f"timed out: {json.dumps(step).replace(self._namespace, '${ns}')}")

    def _node_name(self, name: str) -> str:
        return f"{self._namespace}-{name}"

    def _add_nodes(self, nodes: list[Object]) -> None:
        self._nodes.update(self._node_name(options["name"]) for options in nodes)
        self._observer.set_node_count(len(self._nodes))
        for options in nodes:
            self._kubelets.register(self._node_name(options["name"]), self._namespace, options)
        if not poll(lambda: self._nodes <= self._ready_nodes(), WAIT_TIMEOUT):
            raise StepError("timed out waiting for the nodes to lose the not-ready taint")

    def _ready_nodes(self) -> set[str]:
        return {
            node["metadata"]["name"]
            for node in self._observer.find("Node")
            if not any(taint["key"].endswith("/not-ready") for taint in node["spec"].get("taints", []))
        }


def _pin_to_nodes(value: Json, namespace: str) -> None:
    """Restrict every Pod spec within `value` to the situation's nodes."""
    if isinstance(value, dict):
        if isinstance(value.get("containers"), list):
            value.setdefault("nodeSelector", {})["situation"] = namespace
            toleration = {"key": "situation", "operator": "Equal", "value": namespace, "effect": "NoSchedule"}
            value.setdefault("tolerations", []).append(toleration)
        _pin_to_nodes(list(value.values()), namespace)
    elif isinstance(value, list):
        for item in value:
            _pin_to_nodes(item, namespace)


def _compare(expected: Object, actual: Object) -> list[Difference]:
    recorded = expected.get("events", [])

    def is_due_to_slowness(event: str) -> bool:
        is_repeated = event.startswith("Warning FailedCreate") and event.replace(COMBINED_PREFIX, "") in recorded
        return event not in recorded and (is_repeated or SLOW_VICTIM_EVENT in event)

    def with_event_set(state: Object) -> Object:
        events = [event for event in state.get("events", []) if not is_due_to_slowness(event)]
        return state | {"events": dict.fromkeys(events, "(present)")}

    return list(compare(with_event_set(expected), with_event_set(actual)))
