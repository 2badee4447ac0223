"""Records a snapshot that reaches back to the application's installation."""

from datetime import UTC, datetime

from faults.application import WORKLOAD_KINDS
from faults.snapshot import Recorder
from replay.values import Json, Object

# Every application has these kinds, for its programs and its check.
CONFIGURED = {"v1": ["ConfigMap", "ServiceAccount"], "apps/v1": ["Deployment"]}
DERIVED = {"apps/v1": ["ReplicaSet"], "discovery.k8s.io/v1": ["EndpointSlice"], "v1": ["Pod", "Event", "Node"]}
STATUSES = 200


class HistoryRecorder(Recorder):
    HAS_COMPLETE_LOGS = True

    def snapshot(self) -> Object:
        # The recorder may have lagged behind the last snapshot, so only the versions stay cached.
        self._histories.clear()
        snapshot = super().snapshot()
        objects = snapshot["objects"]
        owners = {
            owner["uid"] for it in objects if it["kind"] == "Pod" for owner in it["metadata"].get("ownerReferences", [])
        }
        snapshot["objects"] = [
            it
            for it in objects
            if it["kind"] != "ReplicaSet" or it["spec"]["replicas"] or it["metadata"]["uid"] in owners
        ]
        workloads = [key for key in snapshot["histories"] if key.partition("/")[0] in WORKLOAD_KINDS]
        return snapshot | {"statuses": {key: self._statuses(key) for key in workloads}}

    def _read_objects(self) -> tuple[datetime, list[Object], list[Object]]:
        configured = self._configured(CONFIGURED)
        derived = self._derived(DERIVED)
        return datetime.now(UTC), configured, derived

    def _is_relevant(self, item: Object, now: datetime) -> bool:
        return item["kind"] in ("Event", "ReplicaSet") or super()._is_relevant(item, now)

    def _statuses(self, key: str) -> Json:
        kind, name = key.split("/")
        path = self._history_path({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}})
        return [it | {"diff": "", "traceId": ""} for it in self._namespace.get(f"{path}?limit={STATUSES}")["changes"]]
