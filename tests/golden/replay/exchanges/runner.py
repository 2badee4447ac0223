"""Sends the requests of one exchange and compares the responses."""

import itertools
import json
import random
import string
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from http.client import HTTPMessage
from urllib.parse import parse_qs, urlsplit

from replay.api import Client, Headers, Response
from replay.exchanges.normalize import Normalizer
from replay.values import Difference, Object, compare_step, lookup, substitute
from replay.waiting import poll

RESPONSE_FIELDS = ("status", "type", "warnings", "answer", "text", "events")
# One case always waits this long: its policy's match condition excludes its probe.
POLL_TIMEOUT = 20
# How long a watch may outlast its timeoutSeconds.
WATCH_GRACE = 30

_namespace_numbers = itertools.count(1)


def needs_server_alone(case: Object) -> bool:
    """Whether the case may change cluster-wide state, or read what other cases change."""
    return not all(_is_dry_run(step) or _is_private(step) for step in case["steps"])


def _is_private(step: Object) -> bool:
    """Whether the request is for an object in the case's namespace, or for one that is named after it."""
    return "${ns}" in step["path"] or "${ns}" in str(lookup(step, "body.metadata.name"))


def _is_dry_run(step: Object) -> bool:
    return step["method"] == "POST" and parse_qs(urlsplit(step["path"]).query).get("dryRun") == ["All"]


class Namespaces:
    """Gives each case an empty namespace. Cases that consist of dry runs leave it empty, so they share one."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._lock = threading.Lock()
        self._shared = ""

    @contextmanager
    def for_case(self, case: Object) -> Iterator[dict[str, str]]:
        """Yield the case's initial variables."""
        if not case.get("ns", True):
            yield {}
        elif all(map(_is_dry_run, case["steps"])):
            with self._lock:
                self._shared = self._shared or self._create()
            yield {"ns": self._shared}
        else:
            name = self._create()
            try:
                yield {"ns": name}
            finally:
                self._client.call("DELETE", f"/api/v1/namespaces/{name}")

    def _create(self) -> str:
        name = f"g{''.join(random.choices(string.ascii_lowercase, k=8))}{next(_namespace_numbers)}"
        self._post("/api/v1/namespaces", "Namespace", name)
        self._post(f"/api/v1/namespaces/{name}/serviceaccounts", "ServiceAccount", "default")
        return name

    def _post(self, path: str, kind: str, name: str) -> None:
        self._client.call("POST", path, {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}})


def run(client: Client, namespaces: Namespaces, case: Object, *, record: bool) -> list[Difference]:
    with namespaces.for_case(case) as variables:
        responses = Exchange(client, variables).play(case)
    bodies = "".join(json.dumps(step.get("body", step.get("raw", ""))) for step in case["steps"])
    differences: list[Difference] = []
    for index, (step, actual) in enumerate(zip(case["steps"], responses, strict=True)):
        if step.get("ignore"):
            continue
        if record:
            case["steps"][index] = {key: step[key] for key in step if key not in RESPONSE_FIELDS} | actual
        else:
            expected = {key: step[key] for key in RESPONSE_FIELDS if key in step}
            differences += compare_step(index, Normalizer(requested=bodies).value(expected), actual)
    return differences


class Exchange:
    def __init__(self, client: Client, variables: dict[str, str]) -> None:
        self._client = client
        self._variables = variables
        self._normalizer = Normalizer(variables)

    def play(self, case: Object) -> list[Object]:
        """Return the normalized response to each step."""
        return [self._step(step) for step in case["steps"]]

    def _step(self, step: Object) -> Object:
        path = substitute(step["path"], self._variables)
        headers = substitute(step.get("headers") or {}, self._variables)
        if "watch" in step:
            return self._watch(step, path, headers)
        body = self._body(step)
        if body is not None:
            headers.setdefault("Content-Type", "application/json")
            self._normalizer.requested += body.decode(errors="replace")
        responses: list[Response] = []

        def is_reached() -> bool:
            responses.append(self._client.send(step["method"], path, headers, body))
            return step.get("until") in (None, responses[-1].status)

        poll(is_reached, POLL_TIMEOUT)
        return self._describe(step, responses[-1])

    def _body(self, step: Object) -> bytes | None:
        if "body" in step:
            return json.dumps(substitute(step["body"], self._variables)).encode()
        if "raw" in step:
            return str(substitute(step["raw"], self._variables)).encode(errors="surrogateescape")
        return None

    def _watch(self, step: Object, path: str, headers: Headers) -> Object:
        seconds = step["watch"] + WATCH_GRACE
        with self._client.stream(path, headers, seconds + WATCH_GRACE) as stream:
            if stream.status != HTTPStatus.OK:
                return self._describe(step, Response(stream.status, stream.headers, stream.read()))
            deadline = time.monotonic() + seconds
            lines = itertools.takewhile(lambda _: time.monotonic() < deadline, stream)
            events = [self._normalizer.value(json.loads(line)) for line in lines if line.strip()]
            return {"status": stream.status, "type": _content_type(stream.headers), "events": events}

    def _describe(self, step: Object, response: Response) -> Object:
        described: Object = {"status": response.status, "type": _content_type(response.headers)}
        if warnings := response.headers.get_all("Warning"):
            described["warnings"] = sorted(self._normalizer.text(text).removeprefix("299 - ") for text in warnings)
        if (document := response.json()) is not None:
            for name, path in (step.get("capture") or {}).items():
                self._variables[name] = str(lookup(document, path))
            described["answer"] = self._normalizer.value(document)
        elif response.body:
            described["text"] = self._normalizer.text(response.body.decode(errors="replace"))
        return described


def _content_type(headers: HTTPMessage) -> str:
    return headers.get("Content-Type", "").replace(" ", "")
