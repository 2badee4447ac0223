"""Changes the objects of one installed copy of an application."""

import json
from datetime import UTC, datetime

from faults import mutations
from faults.application import WORKLOAD_KINDS, Application, with_short_grace_period
from faults.cluster import ApiError, Namespace
from replay.values import Object


class Installation:
    def __init__(self, application: Application, namespace: Namespace) -> None:
        self._namespace = namespace
        # The healthy manifests, and those that were last applied. None stands for a deleted object.
        self.manifests = application.install(namespace)
        self.applied: list[Object | None] = list(self.manifests)
        self._deleted: dict[int, Object] = {}

    def is_effective(self, healthy: Object, mutated: Object) -> bool:
        try:
            patch = mutations.merge_patch(healthy, mutated)
            after = self._namespace.patch(healthy, patch, dry_run=True)
            before = self._namespace.patch(healthy, mutations.merge_patch(mutated, healthy), dry_run=True)
        except ApiError:
            return False
        return bool(before | {"metadata": None} != after | {"metadata": None})

    def apply(self, position: int, manifest: Object | None, restart: bool = True) -> None:
        """`restart` does what a chart's checksum annotation does, since programs read their configuration only once."""
        healthy = self.manifests[position]
        applied = self.applied[position]
        self.applied[position] = manifest
        if manifest is None:
            self._deleted[position] = self._namespace.find(healthy) or {}
            self._namespace.delete(healthy)
        elif applied is None and self._namespace.find(healthy):
            return  # The remedy has created it.
        elif applied is None:
            # nginx and HAProxy resolve a name only once.
            address = self._deleted[position].get("spec", {}).get("clusterIP")
            pinned = {"spec": manifest["spec"] | {"clusterIP": address}} if address else {}
            self._namespace.create(with_short_grace_period(manifest | pinned))
        else:
            self._namespace.patch(healthy, mutations.merge_patch(applied, manifest))
        if restart and healthy["kind"] in ("ConfigMap", "Secret", "ServiceAccount"):
            for workload in self.users(healthy):
                self.restart(workload)

    def users(self, source: Object) -> list[Object]:
        """The workloads that refer to a ConfigMap, a Secret or a ServiceAccount."""
        kind = source["kind"][0].lower() + source["kind"][1:]
        return [
            workload
            for workload in filter(None, self.applied)
            if workload["kind"] in WORKLOAD_KINDS
            and any(
                f'"{source["metadata"]["name"]}"' in json.dumps(value)
                for path, value in mutations.walk(workload["spec"], ())
                if str(path[-1]).startswith(kind)
            )
        ]

    def restart(self, workload: Object) -> None:
        restart = {"kubectl.kubernetes.io/restartedAt": datetime.now(UTC).isoformat()}
        self._namespace.patch(workload, {"spec": {"template": {"metadata": {"annotations": restart}}}})

    def delete_unready_pods(self) -> None:
        """A StatefulSet does not replace a broken Pod, and a crash loop's backoff would only take time."""
        for pod in self._namespace.items("v1", "Pod"):
            is_ready = any(
                it["type"] == "Ready" and it["status"] == "True" for it in pod["status"].get("conditions", [])
            )
            age = datetime.now(UTC) - datetime.fromisoformat(pod["metadata"]["creationTimestamp"])
            if not is_ready and age.total_seconds() > 5:
                self._namespace.delete(pod)
