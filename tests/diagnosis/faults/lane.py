"""Applies mutations one after another to one copy of an application, and restores it after each."""

import time
from functools import partial

from faults import advice, health, mutations
from faults.application import Application
from faults.cluster import Namespace
from faults.installation import Installation
from faults.mutations import Mutation
from faults.snapshot import Recorder
from replay.values import Object

INSTALL_TIMEOUT = 300
# An application that is not healthy this long after a mutation is broken.
FAULT_TIMEOUT = 14
RECOVERY_TIMEOUT = 40


class NotHealthyError(Exception):
    """The application did not become healthy, so this copy cannot be used for further cases."""


class Lane:
    def __init__(self, application: Application, namespace: Namespace, trireme: str | None) -> None:
        """With `trireme`, the remedy of its `why` is tried on each fault."""
        self._application = application
        self._namespace = namespace
        self._trireme = trireme
        self._installation = Installation(application, namespace)
        self.manifests = self._installation.manifests
        self._recorder = Recorder(namespace, self.manifests)
        # The last mutation, if it was harmless. Undoing it is the harmless change that accompanies the next one.
        self._decoy: Mutation | None = None
        self._require_health(INSTALL_TIMEOUT)

    def run(self, mutation: Mutation) -> Object | None:
        """Returns the case, or None if the API server rejects the mutation or it changes nothing."""
        healthy = self.manifests[mutation.position]
        if mutation.manifest and not self._installation.is_effective(healthy, mutation.manifest):
            return None
        decoy = self._decoy
        self._decoy = None
        self._installation.apply(mutation.position, mutation.manifest)
        if decoy and decoy.position != mutation.position:
            self._installation.apply(decoy.position, self.manifests[decoy.position])
        state = health.wait(self._namespace, FAULT_TIMEOUT)
        snapshot = self._recorder.snapshot()
        if health.current(self._namespace).is_healthy != state.is_healthy:
            state = health.wait(self._namespace, FAULT_TIMEOUT)
            snapshot = self._recorder.snapshot()
        case = {
            "mutation": mutation.description,
            "decoy": decoy and decoy.description,
            "healthy": healthy | {"data": None} if healthy["kind"] == "Secret" else healthy,
            "fields": mutations.changed_fields(healthy, mutation.manifest),
            "checkPasses": state.check_passes,
            "stuck": state.stuck,
            "subject": state.stuck[0] if state.check_passes and state.stuck else self._application.entry,
            **snapshot,
        }
        if state.is_healthy:
            self._decoy = mutation
            return case
        if self._trireme:
            report = advice.ask(self._trireme, self._namespace, case["subject"])
            case["advice"] = {"report": report}
            if report["remedy"]:
                wait = partial(health.wait, self._namespace, RECOVERY_TIMEOUT)
                case["advice"] |= advice.follow(self._namespace, report["remedy"], state.check_passes, wait)
        # That the application recovers confirms the mutation as the cause.
        try:
            self._restore(mutation, decoy)
        except NotHealthyError as error:
            raise NotHealthyError(*error.args, case.get("advice")) from None
        return case

    def _restore(self, mutation: Mutation, decoy: Mutation | None) -> None:
        self._installation.apply(mutation.position, self.manifests[mutation.position])
        if self._trireme and decoy:
            # The remedy may have undone more than the mutation.
            self._installation.applied[decoy.position] = decoy.manifest
            self._installation.apply(decoy.position, self.manifests[decoy.position])
        # The controllers must see the restored template before they replace a Pod.
        time.sleep(0.5)
        self._installation.delete_unready_pods()
        if not health.wait(self._namespace, FAULT_TIMEOUT, passes=2).is_healthy:
            self._installation.delete_unready_pods()
            self._require_health(RECOVERY_TIMEOUT)

    def _require_health(self, timeout: float) -> None:
        state = health.wait(self._namespace, timeout, passes=2)
        if not state.is_healthy:
            raise NotHealthyError(state)
