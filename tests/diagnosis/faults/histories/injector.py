"""Breaks a healthy application in one of four ways, and notes the causes."""

import subprocess
import time
from datetime import UTC, datetime
from random import Random
from typing import NamedTuple

from faults import mutations
from faults.application import Application
from faults.cluster import Namespace
from faults.histories import harmless
from faults.histories.candidates import Candidates
from faults.histories.monitor import Monitor
from faults.histories.repair import delete_pods, repair
from faults.installation import Installation
from faults.mutations import Mutation
from replay.values import Object

# An application that is not healthy this long after a fault is broken.
FAULT_TIMEOUT = 18
ATTEMPTS = 6


class UnconfirmedError(Exception):
    """The history's labels would not be certain."""


class Findings(NamedTuple):
    """A mutation of a shared Secret may be harmless if all its users restart, and a fault if only one does."""

    immediate: Candidates
    latent: Candidates


class Injector:
    def __init__(
        self, namespace: Namespace, installation: Installation, monitor: Monitor, findings: Findings, random: Random
    ) -> None:
        self._namespace = namespace
        self._installation = installation
        self._monitor = monitor
        self._findings = findings
        self._random = random
        # What harmless changes add later is not worth mutating.
        self._original = {it.description for it in mutations.generate(installation.manifests)}
        self.faults: list[tuple[Mutation, Object]] = []
        # When the last fault was applied or triggered.
        self.broken_at = 0.0

    def single(self) -> None:
        self._find_fault(is_latent=False)

    def latent(self) -> None:
        self._find_fault(is_latent=True)

    def double(self) -> None:
        """The first fault hides the effect of the second, which must therefore be known to be a fault on its own."""
        known = self._findings.immediate.known_faults(self._mutations())
        if not known:
            self._find_fault(is_latent=False)
            known = [self.faults[0][0]]
            self._undo()
        second = self._random.choice(known)
        self._find_fault(is_latent=False, excluded=second.position)
        self._apply(second, restart=True)
        self._require_failure()

    def uncaused(self, application: Application) -> None:
        incident = self._random.choice(application.incidents)
        command = ["kubectl", "exec", f"--namespace={self._namespace.name}", incident["in"], "--", "sh", "-c"]
        subprocess.run([*command, incident["run"]], capture_output=True, check=True, timeout=60)
        self.broken_at = time.time()
        self._require_failure()

    def _find_fault(self, is_latent: bool, excluded: int | None = None) -> None:
        candidates = self._findings.latent if is_latent else self._findings.immediate
        for attempt in range(ATTEMPTS):
            mutation = self._choose(candidates, attempt, is_latent, excluded)
            self._apply(mutation, restart=not is_latent)
            if is_latent:
                self._trigger(self._installation.manifests[mutation.position])
            is_fault = not self._monitor.wait(FAULT_TIMEOUT).is_healthy
            candidates.note(mutation, is_fault)
            if is_fault:
                return
            # If it stayed, it could break the next restart or hide the next mutation.
            self._undo()
        raise UnconfirmedError(f"{ATTEMPTS} mutations were harmless")

    def _choose(self, candidates: Candidates, attempt: int, is_latent: bool, excluded: int | None) -> Mutation:
        manifests = self._installation.manifests
        positions = [at for at, it in enumerate(manifests) if not is_latent or it["kind"] in ("ConfigMap", "Secret")]
        choices = [it for it in self._mutations() if it.position in positions and it.position != excluded]
        while True:
            mutation = candidates.choose(choices, attempt, self._random)
            if not mutation.manifest or self._installation.is_effective(
                manifests[mutation.position], mutation.manifest
            ):
                return mutation
            candidates.note(mutation, is_fault=False)
            choices.remove(mutation)

    def _mutations(self) -> list[Mutation]:
        return [it for it in mutations.generate(self._installation.manifests) if it.description in self._original]

    def _apply(self, mutation: Mutation, restart: bool) -> None:
        healthy = self._installation.manifests[mutation.position]
        cause = {
            "kind": healthy["kind"],
            "name": healthy["metadata"]["name"],
            "fields": mutations.changed_fields(healthy, mutation.manifest) if mutation.manifest else [],
            "time": datetime.now(UTC).isoformat(),
        }
        self._installation.apply(mutation.position, mutation.manifest, restart)
        self.faults.append((mutation, cause))
        self.broken_at = time.time()

    def _trigger(self, source: Object) -> None:
        """Restarts one user of the broken configuration, after the application has gone on working for a while."""
        time.sleep(self._random.choice([3, 10, 30]))
        if not self._monitor.wait(FAULT_TIMEOUT, passes=1).is_healthy:
            raise UnconfirmedError("the application failed before the restart")
        workload = self._random.choice(self._installation.users(source))
        trigger = self._random.choice(["deletion", "restart", "template"])
        if trigger == "deletion":
            delete_pods(self._namespace, f"app={workload['spec']['selector']['matchLabels']['app']}")
        elif trigger == "restart":
            self._installation.restart(workload)
        else:
            position = self._installation.applied.index(workload)
            harmless.apply(self._installation, position, harmless.of_template(self._random))
        self.broken_at = time.time()

    def _undo(self) -> None:
        mutation, _ = self.faults.pop()
        if not repair(self._namespace, self._installation, self._monitor):
            raise UnconfirmedError(f"no recovery from {mutation.description}")

    def _require_failure(self) -> None:
        if self._monitor.wait(FAULT_TIMEOUT).is_healthy:
            raise UnconfirmedError("the application is still healthy")
