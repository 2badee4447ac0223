"""The lifecycle of a simulated Pod. Sends no requests."""

import time
from dataclasses import dataclass, field

from replay.situations.nodes import timestamp
from replay.values import Object

WAITING_REASONS = {"never": "ContainerCreating", "pull": "ImagePullBackOff"}
EXIT_CODES = {"succeed": 0, "crash": 1, "evicted": 137}
SIGTERM_EXIT_CODE = 143
DEFAULT_RUN_TIME = 0.3
RESTART_DELAY = 0.5
MAX_CRASHES = 3
# A Pod that lingers this long is meant to outlast its situation, however slowly that runs.
LINGER_FOREVER = 60


@dataclass(frozen=True)
class Status:
    phase: str
    container_state: Object
    ready: bool = False
    evicted: bool = False


@dataclass(frozen=True)
class Action:
    report: Status | None = None
    requeue_after: float | None = None
    delete: bool = False


@dataclass
class SimulatedPod:
    address: str
    start_time: str = field(default_factory=timestamp)
    running_since: float = field(default_factory=time.monotonic)
    restarts: int = 0
    # The `running_since` of the last run that `restarts` includes.
    counted_run: float | None = None
    terminating_since: float | None = None
    last_report: str = ""

    def advance(self, pod: Object, outcome_override: str | None) -> Action:
        finished = pod["status"].get("phase") in ("Succeeded", "Failed")
        if pod["metadata"].get("deletionTimestamp"):
            return self._terminate(pod, finished)
        if finished:
            return Action()
        outcome, *numbers = (outcome_override or _annotated_outcome(pod["metadata"])).split()
        if outcome in WAITING_REASONS:
            return Action(Status("Pending", {"waiting": {"reason": WAITING_REASONS[outcome]}}))
        running = Status("Running", {"running": {"startedAt": self.start_time}}, ready=outcome != "unready")
        if outcome in ("run", "unready"):
            return Action(running)
        remaining = self.running_since + (float(numbers[-1]) if numbers else DEFAULT_RUN_TIME) - time.monotonic()
        if remaining > 0:
            return Action(running, remaining)
        code = int(numbers[0]) if outcome == "fail" else EXIT_CODES[outcome]
        policy = pod["spec"].get("restartPolicy", "Always")
        if outcome == "evicted" or policy == "Never" or (code == 0 and policy == "OnFailure"):
            return Action(Status("Failed" if code else "Succeeded", _terminated(code), evicted=outcome == "evicted"))
        return self._back_off(outcome, remaining + RESTART_DELAY)

    def _terminate(self, pod: Object, finished: bool) -> Action:
        self.terminating_since = self.terminating_since or time.monotonic()
        linger = float(pod["metadata"].get("annotations", {}).get("situation/linger", 0))
        if linger >= LINGER_FOREVER:
            return Action()
        remaining = self.terminating_since + linger - time.monotonic()
        if remaining > 0:
            return Action(requeue_after=remaining)
        return Action(None if finished else Status("Failed", _terminated(SIGTERM_EXIT_CODE)), delete=True)

    def _back_off(self, outcome: str, restart_in: float) -> Action:
        if self.counted_run != self.running_since:
            self.counted_run = self.running_since
            self.restarts += 1
        waiting = {"reason": "CrashLoopBackOff", "message": "back-off restarting failed container"}
        status = Status("Running", {"waiting": waiting})
        if outcome == "crash" and self.restarts >= MAX_CRASHES:
            return Action(status)
        if restart_in <= 0:
            self.running_since = time.monotonic()
        return Action(status, max(0, restart_in))

    def render(self, pod: Object, status: Status, host_address: str) -> Object:
        """The Pod's status as a strategic merge patch."""
        spec, state = pod["spec"], status.container_state
        rendered = {
            "phase": status.phase,
            "reason": "Evicted" if status.evicted else None,
            "conditions": _conditions(spec, status),
            "hostIP": host_address,
            "hostIPs": [{"ip": host_address}],
            "startTime": self.start_time,
            "observedGeneration": pod["metadata"].get("generation"),
            "containerStatuses": [self._container(container, state, status.ready) for container in spec["containers"]],
            "initContainerStatuses": [
                self._container(init, state if init.get("restartPolicy") == "Always" else _terminated(0), ready=True)
                for init in spec.get("initContainers", [])
            ],
        }
        if status.phase != "Pending":
            rendered |= {"podIP": self.address, "podIPs": [{"ip": self.address}]}
        return rendered

    def _container(self, container: Object, state: Object, ready: bool) -> Object:
        return {
            "name": container["name"],
            "image": container["image"],
            "imageID": "sha256:" + "1" * 64,
            "containerID": "" if "waiting" in state else f"containerd://{self.address}",
            "ready": ready,
            "started": "running" in state,
            "restartCount": self.restarts,
            "state": state,
            "lastState": {},
        }


def _annotated_outcome(metadata: Object) -> str:
    annotations, labels = metadata.get("annotations", {}), metadata.get("labels", {})
    index = labels.get("batch.kubernetes.io/job-completion-index", labels.get("apps.kubernetes.io/pod-index"))
    return annotations.get(f"situation/outcome-{index}") or annotations.get("situation/outcome") or "run"


def _terminated(code: int) -> Object:
    reason = "Error" if code else "Completed"
    return {"terminated": {"exitCode": code, "reason": reason, "startedAt": timestamp(), "finishedAt": timestamp()}}


def _conditions(spec: Object, status: Status) -> list[Object]:
    reason, message = {"Succeeded": "PodCompleted", "Failed": "PodFailed"}.get(status.phase), None
    if not status.ready and not reason:
        names = " ".join(container["name"] for container in spec["containers"])
        reason, message = "ContainersNotReady", f"containers with unready status: [{names}]"
    rows = [
        ("PodReadyToStartContainers", status.phase == "Running", None, None),
        ("Initialized", True, None, None),
        ("Ready", status.ready, reason, message),
        ("ContainersReady", status.ready, reason, message),
        ("PodScheduled", True, None, None),
    ]
    if status.evicted:
        rows.append(("DisruptionTarget", True, "TerminationByKubelet", "The node was low on resource: memory."))
    return [
        {"type": kind, "status": str(value), "reason": reason, "message": message, "lastTransitionTime": timestamp()}
        for kind, value, reason, message in rows
    ]
