"""Restores an application after its faults, and after whatever a remedy has done to it."""

import time

from faults.application import CHECK, with_short_grace_period
from faults.cluster import Namespace
from faults.histories.monitor import Monitor
from faults.installation import Installation
from replay.values import Object

RECOVERY_TIMEOUT = 20


def repair(namespace: Namespace, installation: Installation, monitor: Monitor, has_bad_state: bool = False) -> bool:
    """Returns whether the application is healthy again. Replacing the Pods discards bad state."""
    for position, healthy in enumerate(installation.manifests):
        _restore(namespace, installation, position, healthy)
    # The controllers must see the restored template before they replace a Pod.
    time.sleep(1)
    if not has_bad_state:
        installation.delete_unready_pods()
        if monitor.wait(RECOVERY_TIMEOUT).is_healthy:
            return True
    delete_pods(namespace, f"app!={CHECK}")
    if monitor.wait(RECOVERY_TIMEOUT).is_healthy:
        return True
    installation.delete_unready_pods()
    return monitor.wait(RECOVERY_TIMEOUT).is_healthy


def delete_pods(namespace: Namespace, selector: str) -> None:
    for pod in namespace.get(f"{namespace.collection('v1', 'Pod')}?labelSelector={selector}")["items"]:
        namespace.delete({"apiVersion": "v1", "kind": "Pod", "metadata": pod["metadata"]})


def _restore(namespace: Namespace, installation: Installation, position: int, healthy: Object) -> None:
    applied = installation.applied[position]
    if namespace.find(healthy) is None:
        if applied:
            namespace.create(with_short_grace_period(applied))
    elif applied is None:
        installation.applied[position] = healthy
    if applied != healthy:
        installation.apply(position, healthy)
    # This changes nothing, unless a remedy has changed further fields.
    namespace.patch(healthy, healthy)
