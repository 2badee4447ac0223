"""Runs the steps of one store case and compares the responses."""

import json
import random
import time
from pathlib import Path

import grpc

from replay.store.codec import Decoder, Encoder
from replay.store.schema import SERVER_STREAMING, Message, message_class, method_path
from replay.store.stream import Reply, Stream, describe_error
from replay.values import Difference, Object, compare_step, lookup
from replay.waiting import poll

CALL_TIMEOUT = 60
# How long a step waits for a condition or for a number of items.
WAIT_TIMEOUT = 30
DEFAULT_QUIET_PERIOD = 5
CHANNEL_OPTIONS = [
    ("grpc.max_receive_message_length", -1),
    ("grpc.max_send_message_length", -1),
    ("grpc.enable_http_proxy", 0),
]


def connect(endpoint: str, ca: Path | None, cert: Path | None, key: Path | None) -> grpc.Channel:
    if ca:
        credentials = grpc.ssl_channel_credentials(*(file.read_bytes() if file else None for file in (ca, key, cert)))
        channel = grpc.secure_channel(endpoint, credentials, CHANNEL_OPTIONS)
    elif cert or key:
        raise ValueError("--cert and --key require --ca")
    else:
        channel = grpc.insecure_channel(endpoint, CHANNEL_OPTIONS)
    try:
        grpc.channel_ready_future(channel).result(timeout=CALL_TIMEOUT)
    except grpc.FutureTimeoutError as error:
        raise TimeoutError(f"failed to connect to {endpoint}") from error
    return channel


def run(channel: grpc.Channel, case: Object, *, record: bool) -> list[Difference]:
    session = Session(channel)
    differences = []
    for index, step in enumerate(case["steps"]):
        try:
            actual = session.step(step)
        except Exception as error:  # Later steps must still run: they may clear an alarm.
            differences.append(Difference(f"step {index}", step.get("want"), repr(error)))
            continue
        if record:
            step["want"] = actual
        differences += compare_step(index, step.get("want"), actual)
    session.clean_up(case)
    return differences


class Session:
    """The key prefix, variables, leases and streams of one case."""

    def __init__(self, channel: grpc.Channel) -> None:
        self._channel = channel
        self._streams: dict[str, Stream] = {}
        # Sorts after all other keys, including those of earlier cases.
        prefix = f"~eg-{time.time_ns():016x}{random.getrandbits(16):04x}"
        self._leases = {f"L{number}": 2**60 + random.getrandbits(60) for number in range(1, 10)}
        self._variables: Object = {"p": f"{prefix}/", "e": f"{prefix}0", **self._leases}
        self._encoder = Encoder(self._variables)
        [start] = self._send({"call": "KV.Range", "req": {"key": "${p}", "count_only": True}})
        self._variables["r"] = start.header.revision
        self._decoder = Decoder(self._variables["p"], start.header.revision, self._leases)

    def step(self, step: Object) -> Object:
        normalized, raw = self._execute(step)
        self._variables.update({name: lookup(raw, path) for name, path in step.get("capture", {}).items()})
        for path in step.get("ignore", []):
            parent, _, key = path.rpartition(".")
            (lookup(normalized, parent) or {}).pop(key, None)
        return normalized

    def clean_up(self, case: Object) -> None:
        for stream in self._streams.values():
            stream.cancel()
        text = json.dumps(case)
        used = [lease for name, lease in self._leases.items() if f"${{{name}}}" in text]
        for lease in used + self._decoder.allocated_leases:
            self._call({"call": "Lease.LeaseRevoke", "req": {"ID": lease}})
        self._call({"call": "KV.DeleteRange", "req": {"key": "${p}", "range_end": "${e}"}})

    def _execute(self, step: Object) -> Reply:
        match step:
            case {"call": _}:
                return self._call(step)
            case {"events": name}:
                return self._collect(self._streams[name], step)
            case {"until": call, "equals": expected}:
                return self._poll(call, expected)
            case {"open": name}:
                stream = self._streams[name] = Stream(self._channel, self._decoder, step)
                for watch in step.get("watches", []):
                    stream.send(self._encoder.fill(stream.request_class(), {"create_request": watch}))
            case {"send": name, "req": request}:
                stream = self._streams[name]
                stream.send(self._encoder.fill(stream.request_class(), request))
            case {"close": name}:
                self._streams[name].half_close()
            case _:
                raise ValueError(f"unknown step: {step}")
        return Reply({}, {})

    def _collect(self, stream: Stream, step: Object) -> Reply:
        strict = step.get("strict", False)
        if count := step.get("count", 1):
            return stream.collect(count, WAIT_TIMEOUT, strict=strict)
        stream.receive(len(lookup(step, "want.items") or []), WAIT_TIMEOUT, strict=strict)
        stream.round_trip(WAIT_TIMEOUT, strict=strict)
        return stream.collect(0, step.get("within", DEFAULT_QUIET_PERIOD), strict=strict)

    def _send(self, step: Object) -> list[Message]:
        call = step["call"]
        if "raw" in step:
            request = self._encoder.to_bytes(step["raw"])
        else:
            request = self._encoder.fill(message_class(call, "Request")(), step.get("req", {})).SerializeToString()
        # On the wire, a unary response is a stream of one message.
        method: grpc.UnaryStreamMultiCallable[bytes, Message] = self._channel.unary_stream(
            method_path(call), None, message_class(call, "Response").FromString
        )
        return list(method(request, timeout=CALL_TIMEOUT, metadata=tuple(step.get("metadata", {}).items())))

    def _call(self, step: Object) -> Reply:
        try:
            responses = self._send(step)
        except grpc.RpcError as error:
            return Reply(describe_error(error), {})
        decode = self._decoder.decode
        if step["call"] == "Maintenance.Snapshot":
            return Reply({"code": "OK", "answer": _summarize_snapshot(responses)}, {})
        if step["call"] in SERVER_STREAMING:
            return Reply({"code": "OK", "answer": [decode(response) for response in responses]}, {})
        return Reply({"code": "OK", "answer": decode(responses[0])}, decode(responses[0], normalize=False))

    def _poll(self, call: Object, expected: Object) -> Reply:
        replies: list[Reply] = []

        def is_reached() -> bool:
            normalized, raw = reply = self._call(call)
            replies.append(reply)
            return normalized["code"] == "OK" and {path: lookup(raw, path) or 0 for path in expected} == expected

        reached = poll(is_reached, WAIT_TIMEOUT, max_interval=0.05)
        return Reply({"reached": reached, **replies[-1].normalized}, replies[-1].raw)


def _summarize_snapshot(chunks: list[Message]) -> Object:
    remaining = [chunk.remaining_bytes for chunk in chunks]
    return {
        "data": any(chunk.blob for chunk in chunks),
        "falling": remaining == sorted(remaining, reverse=True),
        "left": remaining[-1],
    }
