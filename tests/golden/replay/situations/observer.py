"""Reads the objects and events of one situation."""

import json
import math
import re
import time
from collections.abc import Iterator
from datetime import datetime
from http import HTTPStatus
from urllib.parse import quote

from replay.api import Client
from replay.situations.normalize import GENERATED, Normalizer
from replay.situations.resources import url
from replay.values import Json, Object, canonical, lookup

DEFAULT_PARTS = [
    "metadata.name",
    "metadata.labels",
    "metadata.annotations",
    "metadata.ownerReferences",
    "metadata.finalizers",
    "metadata.deletionTimestamp",
    "spec.replicas",
    "spec.nodeName",
    "spec.taints",
    "spec.volumeName",
    "status",
]
DEFAULT_STATUS_FIELDS = {
    "Pod": {"phase", "reason", "message", "nominatedNodeName", "conditions"},
    "Node": {"conditions"},
}
# Upstream's range allocator emits this event when it races with its own cache.
IGNORED_REASONS = ["CIDRAssignmentFailed"]
KINDS_WITH_EVENTS_IN_DEFAULT = {"Node", "PersistentVolume"}
REVISION_KINDS = [("ReplicaSet", "pod-template-hash", "rs"), ("ControllerRevision", "controller-revision-hash", "cr")]


class Reference:
    """`Kind`, `Kind/name` or `Kind?selector`, optionally followed by `@namespace`."""

    def __init__(self, text: str) -> None:
        text, _, self.namespace = text.partition("@")
        text, _, self.selector = text.partition("?")
        self.kind, _, self.name = text.partition("/")


class Observer:
    def __init__(self, client: Client, namespace: str) -> None:
        self._client = client
        self._namespace = namespace
        self._node_counts: list[tuple[float, int]] = []

    def set_node_count(self, count: int) -> None:
        self._node_counts.append((time.time(), count))

    def path(self, reference: str, subresource: str = "") -> str:
        parsed = Reference(reference)
        return url(parsed.kind, parsed.namespace or self._namespace, parsed.name, subresource)

    def find(self, reference: str) -> list[Object]:
        selector = f"situation={self._namespace}" if reference == "Node" else Reference(reference).selector
        query = f"?labelSelector={quote(selector)}" if selector else ""
        response = self._client.call("GET", self.path(reference) + query)
        if response.status == HTTPStatus.NOT_FOUND:
            return []
        if response.status != HTTPStatus.OK:
            raise RuntimeError(f"failed to get {reference}: status {response.status}")
        found = response.json()
        return list(found.get("items", [found]))

    def is_satisfied(self, wait: Object, since: str) -> bool:
        """Whether the condition of a `wait` step holds, or, if it is transient, held after revision `since`."""
        if "event" in wait:
            target = Reference(wait["wait"])
            return any(
                target.name in ("", event["involvedObject"]["name"])
                and event.get("reason") == wait["event"]
                and re.search(wait.get("message", ""), event.get("message", ""))
                for event in self._events([target.kind])
            )
        where, count = wait.get("where", {}), int(wait.get("count", 1))
        if sum(_matches_all(where, item) for item in self.find(wait["wait"])) == count:
            return True
        versions = self._versions(wait["wait"], since) if wait.get("transient") else []
        return any(_matches_all(where, version) for version in versions)

    def observe(self, queries: list[Object], responses: Object) -> Object:
        """The current state, in the format of a situation's `expected`."""
        hashes = dict(self._template_hashes())
        normalizer = Normalizer(self._namespace, hashes, self._node_counts, self._client.ca_certificates())
        observed = {"steps": normalizer.value(responses), "objects": {}}
        for query in queries:
            if "get" in query:
                key = query["get"].replace(self._namespace, "${ns}")
                observed["objects"][key] = sorted(self._rows(query, normalizer), key=canonical)
            else:
                selection = query["events"] if isinstance(query["events"], dict) else {}
                ignored = selection.get("not", []) + IGNORED_REASONS
                events = [event for event in self._events(selection.get("of")) if event.get("reason") not in ignored]
                observed["events"] = sorted({_describe_event(event, normalizer) for event in events})
        return observed

    def _versions(self, reference: str, since: str) -> list[Object]:
        """The versions of one object after a revision."""
        collection, _, name = self.path(reference).rpartition("/")
        query = f"watch=1&timeoutSeconds=1&resourceVersion={since}&fieldSelector=metadata.name%3D{name}"
        with self._client.stream(f"{collection}?{query}", {}) as stream:
            events = list(map(json.loads, stream)) if stream.status == HTTPStatus.OK else None
        if events is None or any(event["type"] == "ERROR" for event in events):
            raise RuntimeError(f"failed to watch {reference}: status {stream.status}, events {events}")
        return [event["object"] for event in events]

    def _events(self, kinds: list[str] | None) -> list[Object]:
        events = self.find("Event")
        if kinds is None:
            return events
        if KINDS_WITH_EVENTS_IN_DEFAULT.intersection(kinds):
            shared = self.find("Event@default")
            events += [event for event in shared if self._namespace in event["involvedObject"].get("name", "")]
        return [event for event in events if event["involvedObject"].get("kind") in kinds]

    def _template_hashes(self) -> Iterator[tuple[str, str]]:
        for kind, label, prefix in REVISION_KINDS:
            for item in self.find(kind):
                metadata = item["metadata"]
                template_hash = (lookup(metadata, f"labels.{label}") or metadata["name"]).rpartition("-")[2]
                revision = item.get("revision") or lookup(metadata, "annotations[deployment.kubernetes.io/revision]")
                if revision and re.fullmatch(f"{GENERATED}+", template_hash):
                    yield template_hash, f"<{prefix}{revision}>"

    def _rows(self, query: Object, normalizer: Normalizer) -> Iterator[Object]:
        status_fields = DEFAULT_STATUS_FIELDS.get(Reference(query["get"]).kind)
        paths = query.get("parts", DEFAULT_PARTS)
        for item in self.find(query["get"]):
            if status_fields and "parts" not in query:
                item["status"] = {key: value for key, value in item["status"].items() if key in status_fields}
            row = {path: normalizer.value(lookup(item, path), path.rpartition(".")[2]) for path in paths}
            yield {path: value for path, value in row.items() if value not in (None, {}, [])}


def _matches_all(where: Object, item: Object) -> bool:
    return all(_matches(expected, lookup(item, path)) for path, expected in where.items())


def _matches(expected: Json, actual: Json) -> bool:
    if isinstance(expected, str) and expected.startswith("~"):
        text = actual if isinstance(actual, str) else json.dumps(actual)
        return actual is not None and re.search(expected[1:], text) is not None
    return bool(actual == expected) or (expected in (None, 0, "") and not actual)


def _describe_event(event: Object, normalizer: Normalizer) -> str:
    involved = event["involvedObject"]
    subject = f"{involved.get('kind')}/{normalizer.text(involved.get('name', ''))}"
    source = event.get("reportingComponent") or lookup(event, "source.component")
    written_at = datetime.fromisoformat(event["eventTime"]).timestamp() if event.get("eventTime") else math.inf
    message = normalizer.text(event.get("message", ""), written_at)
    return f"{event.get('type')} {event.get('reason')}, {subject}, {source}: {message}"
