"""Takes one copy of an application through the stages of a history."""

import subprocess
import time
from functools import partial
from random import Random
from typing import NamedTuple

from faults import advice, health
from faults.application import CHECK, WORKLOAD_KINDS, Application
from faults.cluster import Namespace
from faults.histories import harmless
from faults.histories.evidence import HistoryRecorder
from faults.histories.injector import Findings, Injector, UnconfirmedError
from faults.histories.monitor import ROUNDS, Monitor
from faults.histories.repair import repair
from faults.installation import Installation
from replay.values import Object

HEALTH_TIMEOUT = 60
REMEDY_TIMEOUT = 30
SLOW_START_SHARE = 0.3
FURTHER_CHANGE_SHARE = 0.6


class Plan(NamedTuple):
    name: str
    kind: str
    application: Application


class History:
    def __init__(self, plan: Plan, namespace: Namespace, findings: Findings) -> None:
        self._plan = plan
        self._namespace = namespace
        self._random = Random(plan.name)
        self._installation = Installation(plan.application, namespace)
        self._monitor = Monitor(namespace, self._installation.manifests)
        self._recorder = HistoryRecorder(namespace, self._installation.manifests)
        self._injector = Injector(namespace, self._installation, self._monitor, findings, self._random)
        self._questions: list[Object] = []
        self._advice: Object | None = None
        self._notes: list[str] = []

    def run(self, age: float, trireme: str | None) -> Object:
        self._require_health("the installation")
        self._roll_out()
        self._require_health("the harmless rollout")
        if self._random.random() < FURTHER_CHANGE_SHARE:
            self._change_harmlessly(may_roll_out=False)
        time.sleep(self._random.choice([0, 0, 10, 35]))
        self._inject()
        self._ask_about_fault("fault")
        if self._random.random() < FURTHER_CHANGE_SHARE:
            # A new Pod would not have the state that an uncaused fault depends on.
            self._change_harmlessly(may_roll_out=self._plan.kind != "uncaused")
        time.sleep(max(0, self._injector.broken_at + age - time.time()))
        later = self._ask_about_fault("later")
        if trireme:
            self._follow_advice(trireme, later)
        self._recover(later["subject"])
        causes = [cause for _, cause in self._injector.faults]
        labels = {"name": self._plan.name, "kind": self._plan.kind, "causes": causes}
        return labels | {"advice": self._advice, "questions": self._questions}

    def summary(self) -> str:
        return "; ".join([mutation.description for mutation, _ in self._injector.faults] + self._notes)

    def _roll_out(self) -> None:
        manifests = self._installation.manifests
        workloads = {it["metadata"]["name"]: at for at, it in enumerate(manifests) if it["kind"] in WORKLOAD_KINDS}
        name = self._plan.application.warms_up
        if name and self._random.random() < SLOW_START_SHARE:
            self._monitor.warmup = self._random.randint(15, 22)
            self._notes.append("slow start")
            edit = harmless.set_variable("WARMUP_SECONDS", str(self._monitor.warmup))
            delay = self._random.uniform(8, self._monitor.warmup)
        else:
            name = self._random.choice(list(workloads))
            edit = harmless.of_template(self._random)
            delay = self._random.uniform(0.1, 1)
        harmless.apply(self._installation, workloads[name], edit)
        time.sleep(delay)
        subject = f"{manifests[workloads[name]]['kind'].lower()}/{name}"
        question, _ = self._snapshot()
        self._questions.append(
            {"stage": "rollout", "subject": subject, "isRollingOut": subject in question["stuck"], **question}
        )

    def _change_harmlessly(self, may_roll_out: bool) -> None:
        position, manifest = self._random.choice([it for it in enumerate(self._installation.applied) if it[1]])
        rolls_out = may_roll_out and manifest and manifest["kind"] in WORKLOAD_KINDS
        edit = harmless.of_template if rolls_out else harmless.without_rollout
        harmless.apply(self._installation, position, edit(self._random))

    def _inject(self) -> None:
        injector = self._injector
        uncaused = partial(injector.uncaused, self._plan.application)
        {"single": injector.single, "double": injector.double, "latent": injector.latent}.get(
            self._plan.kind, uncaused
        )()

    def _ask_about_fault(self, stage: str) -> Object:
        question, rounds = self._snapshot()
        if not question["stuck"] and any(rounds):
            raise UnconfirmedError(f"the application works at the stage {stage}")
        subject = question["stuck"][0] if question["checkPasses"] else self._plan.application.entry
        self._questions.append({"stage": stage, "subject": subject, **question})
        return self._questions[-1]

    def _follow_advice(self, trireme: str, question: Object) -> None:
        try:
            report = advice.ask(trireme, self._namespace, question["subject"])
        except subprocess.CalledProcessError as error:
            self._notes.append(f"why failed: {error.stderr!r}")
            return
        if report.get("remedy"):
            wait = partial(self._monitor.wait, REMEDY_TIMEOUT)
            outcome = advice.follow(self._namespace, report["remedy"], question["checkPasses"], wait)
            self._notes.append(str(outcome))
            self._advice = {"report": report, "wasAvailable": question["checkPasses"], **outcome}

    def _recover(self, subject: str) -> None:
        is_healed = self._advice and self._advice["healed"]
        has_bad_state = self._plan.kind == "uncaused"
        if not is_healed and not repair(self._namespace, self._installation, self._monitor, has_bad_state):
            raise UnconfirmedError("no recovery after the repair")
        question, _ = self._snapshot()
        if question["stuck"] or not question["checkPasses"]:
            self._require_health("the repair")
            question, _ = self._snapshot()
        self._questions.append({"stage": "remedy", "subject": subject, **question})

    def _snapshot(self) -> tuple[Object, list[bool]]:
        """The evidence with the health that it shows, and the results of the check's last rounds."""
        snapshot = self._recorder.snapshot()
        logs = [pod["logs"].get(f"{CHECK} false") for pod in snapshot["pods"].values()]
        rounds = [passed for log in logs for _, passed in health.parse_rounds(log)][-ROUNDS:]
        if not rounds:
            raise UnconfirmedError("failed to read the check's log")
        stuck = health.unfinished([it for it in snapshot["objects"] if it["kind"] in WORKLOAD_KINDS])
        return {"checkPasses": rounds[-1], "stuck": stuck, **snapshot}, rounds

    def _require_health(self, after: str) -> None:
        state = self._monitor.wait(HEALTH_TIMEOUT)
        if not state.is_healthy:
            raise UnconfirmedError(f"not healthy after {after}: {state}")
