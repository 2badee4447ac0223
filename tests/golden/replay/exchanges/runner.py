"""Sends the requests of one exchange and compares the responses."""

import itertools
import json
import random
import string
import time
from http import HTTPStatus
from http.client import HTTPMessage

from replay.api import Client, Headers, Response
from replay.exchanges.normalize import Normalizer
from replay.values import Difference, Object, compare_step, lookup, substitute

RESPONSE_FIELDS = ("status", "type", "warnings", "answer", "text", "events")
POLL_TIMEOUT = 20
# How long a watch may outlast its timeoutSeconds.
WATCH_GRACE = 5

_namespace_numbers = itertools.count(1)


def run(client: Client, case: Object, *, record: bool) -> list[Difference]:
    responses = Exchange(client).play(case)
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
    def __init__(self, client: Client) -> None:
        self._client = client
        self._variables: dict[str, str] = {}
        self._normalizer = Normalizer(self._variables)

    def play(self, case: Object) -> list[Object]:
        """Return the normalized response to each step."""
        if not case.get("ns", True):
            return [self._step(step) for step in case["steps"]]
        namespace = f"g{''.join(random.choices(string.ascii_lowercase, k=8))}{next(_namespace_numbers)}"
        self._variables["ns"] = namespace
        self._create("/api/v1/namespaces", "Namespace", namespace)
        self._create(f"/api/v1/namespaces/{namespace}/serviceaccounts", "ServiceAccount", "default")
        try:
            return [self._step(step) for step in case["steps"]]
        finally:
            self._client.call("DELETE", f"/api/v1/namespaces/{namespace}")

    def _create(self, path: str, kind: str, name: str) -> None:
        self._client.call("POST", path, {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}})

    def _step(self, step: Object) -> Object:
        path = substitute(step["path"], self._variables)
        headers = substitute(step.get("headers") or {}, self._variables)
        if "watch" in step:
            return self._watch(step, path, headers)
        body = self._body(step)
        if body is not None:
            headers.setdefault("Content-Type", "application/json")
            self._normalizer.requested += body.decode(errors="replace")
        deadline = time.monotonic() + POLL_TIMEOUT
        while True:
            response = self._client.send(step["method"], path, headers, body)
            if step.get("until") in (None, response.status) or time.monotonic() > deadline:
                return self._describe(step, response)
            time.sleep(0.1)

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
