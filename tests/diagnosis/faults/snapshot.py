"""Records everything about a namespace that `why` could read, whether or not its rules use it today."""

import re
from datetime import UTC, datetime, timedelta
from urllib.parse import quote

from faults.cluster import RECORDER, ApiError, Namespace, resource
from replay.values import Json, Object

# The kinds whose history is recorded too.
CONFIGURED = {
    "v1": ["ConfigMap", "PersistentVolumeClaim", "Secret", "Service", "ServiceAccount"],
    "apps/v1": ["DaemonSet", "Deployment", "StatefulSet"],
    "autoscaling/v2": ["HorizontalPodAutoscaler"],
    "batch/v1": ["CronJob", "Job"],
    "networking.k8s.io/v1": ["Ingress", "NetworkPolicy"],
    "rbac.authorization.k8s.io/v1": ["Role", "RoleBinding"],
}
DERIVED = {
    "v1": ["Event", "Node", "PersistentVolume", "Pod"],
    "apps/v1": ["ReplicaSet"],
    "discovery.k8s.io/v1": ["EndpointSlice"],
    "storage.k8s.io/v1": ["StorageClass"],
}
LOG_LINES = 60
CHANGES = 20
# Older Events and audit records belong to earlier cases.
RECENT = timedelta(minutes=2)


class Recorder:
    """Caches the histories of one namespace, since each case changes few of its objects."""

    HAS_COMPLETE_LOGS = False

    def __init__(self, namespace: Namespace, manifests: list[Object]) -> None:
        self._namespace = namespace
        self._manifests = manifests
        self._histories: dict[str, tuple[Json, Object]] = {}
        self._versions: dict[int, Json] = {}

    def snapshot(self) -> Object:
        namespace = self._namespace
        now, configured, derived = self._read_objects()
        pods = [it for it in derived if it["kind"] == "Pod"]
        accounts = {pod["spec"]["serviceAccountName"] for pod in pods}
        # A manifest stands for its object if that was deleted.
        known = {_key(it): it for it in self._manifests + configured}
        return {
            "now": now.isoformat(),
            "namespace": namespace.name,
            "objects": [_reduced(it) for it in configured + derived if self._is_relevant(it, now)],
            "pods": {pod["metadata"]["name"]: self._pod(pod) for pod in pods},
            "requests": {account: self._requests(account, now) for account in accounts},
            "histories": {key: self._history(it) for key, it in known.items()},
        }

    def _read_objects(self) -> tuple[datetime, list[Object], list[Object]]:
        return datetime.now(UTC), self._configured(CONFIGURED), self._derived(DERIVED)

    def _configured(self, further: dict[str, list[str]]) -> list[Object]:
        kinds = {(version, kind) for version, names in further.items() for kind in names}
        kinds |= {(it["apiVersion"], it["kind"]) for it in self._manifests}
        return [it for version, kind in sorted(kinds) for it in self._namespace.items(version, kind)]

    def _derived(self, kinds: dict[str, list[str]]) -> list[Object]:
        namespace = self._namespace
        derived = [it for version, names in kinds.items() for kind in names for it in namespace.items(version, kind)]
        return [*derived, namespace.get(f"/api/v1/namespaces/{namespace.name}")]

    def _is_relevant(self, item: Object, now: datetime) -> bool:
        if item["kind"] == "Event":
            times = [(item.get("series") or {}).get("lastObservedTime"), item["lastTimestamp"], item["eventTime"]]
            return any(now - datetime.fromisoformat(at) < RECENT for at in times if at)
        if item["kind"] == "ReplicaSet":
            return bool(item["spec"]["replicas"] or item["status"]["replicas"])
        if item["kind"] == "PersistentVolume":
            return bool(item["spec"].get("claimRef", {}).get("namespace") == self._namespace.name)
        return bool(item["metadata"]["name"] != "kube-root-ca.crt")

    def _pod(self, pod: Object) -> Object:
        name = pod["metadata"]["name"]
        evidence: Object = {"logs": {}}
        for status in pod["status"].get("initContainerStatuses", []) + pod["status"].get("containerStatuses", []):
            for previous in ["false", "true"] if status["restartCount"] else ["false"]:
                tail = "" if self.HAS_COMPLETE_LOGS and previous == "false" else f"&tailLines={LOG_LINES}"
                query = f"previous={previous}&timestamps=true{tail}"
                log = self._namespace.log(name, status["name"], query)
                # Nanoseconds do not compress.
                evidence["logs"][f"{status['name']} {previous}"] = log and re.sub(r"(?m)^(\S{23})\d+Z", r"\1Z", log)
        for endpoint in ("sockets", "connections") if "nodeName" in pod["spec"] else ():
            path = f"/api/v1/nodes/{pod['spec']['nodeName']}/proxy/{endpoint}/{self._namespace.name}/{name}"
            evidence[endpoint] = self._namespace.client.call("GET", path).json()
        return evidence

    def _requests(self, account: str, now: datetime) -> Json:
        user = quote(f"system:serviceaccount:{self._namespace.name}:{account}")
        query = f"user={user}&limit=30&since={quote((now - RECENT).isoformat())}"
        records = self._namespace.get(f"{RECORDER}/auditlogs/apiserver?{query}")["records"]
        return [{key: value for key, value in it.items() if key not in ("auditID", "traceId")} for it in records]

    def _history(self, item: Object) -> Object:
        version = item["metadata"].get("resourceVersion")
        cached = self._histories.get(_key(item))
        if version and cached and cached[0] == version:
            return cached[1]
        path = self._history_path(item)
        history: Object = self._namespace.get(f"{path}?skipStatus=true&limit={CHANGES}")
        history.pop("events", None)
        for change in history["changes"]:
            if change["revision"] not in self._versions:
                self._versions[change["revision"]] = self._version(path, change["time"])
            change.update(diff="", traceId="", object=self._versions[change["revision"]])
        self._histories[_key(item)] = (version, history)
        return history

    def _history_path(self, item: Object) -> str:
        name = resource(self._namespace.client, item["apiVersion"], item["kind"]).qualified_name
        return f"{RECORDER}/namespaces/{self._namespace.name}/histories/{name}:{item['metadata']['name']}"

    def _version(self, path: str, at: str) -> Json:
        try:
            found = self._namespace.get(f"{path}?at={quote(at)}").get("object")
        except ApiError:
            return None
        return found and {key: value for key, value in found.items() if key != "status"}


def _key(item: Object) -> str:
    return f"{item['kind']}/{item['metadata']['name']}"


def _reduced(item: Object) -> Object:
    """Leaves out the values of Secrets, what describes the recording machine, and what is only large."""
    if item["kind"] == "Secret":
        item.pop("data", None)
    if item["kind"] == "Node":
        item["status"]["nodeInfo"] = {"architecture": item["status"]["nodeInfo"]["architecture"]}
    if item["kind"] == "PersistentVolume":
        item["spec"] = {key: value for key, value in item["spec"].items() if key not in ("hostPath", "local")}
    if item["kind"] in ("EndpointSlice", "Event", "Node", "Pod", "ReplicaSet"):
        item["metadata"].pop("managedFields", None)
        item["metadata"].get("annotations", {}).pop("trireme.dev/traceparent", None)
    return item
