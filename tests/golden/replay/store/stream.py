"""A bidirectional Watch or LeaseKeepAlive stream."""

import itertools
import queue
import threading
import time
from collections import deque
from typing import NamedTuple

import grpc

from replay.store.codec import Decoder
from replay.store.schema import Message, message_class, method_path
from replay.values import Object

# The id of the watch that `round_trip` creates. No case uses it.
SENTINEL_WATCH = 2**62


class Reply(NamedTuple):
    """A response in the form that is compared, and in the form that variables are captured from."""

    normalized: Object
    raw: Object


def describe_error(error: grpc.RpcError) -> Object:
    return {"code": error.code().name, "message": error.details()}


class Stream:
    def __init__(self, channel: grpc.Channel, decoder: Decoder, step: Object) -> None:
        call = "Lease.LeaseKeepAlive" if step.get("keepalive") else "Watch.Watch"
        self.request_class = message_class(call, "Request")
        self._decoder = decoder
        self._requests: queue.Queue[Message] = queue.Queue()
        self._responses: queue.Queue[Message | Object] = queue.Queue()
        self._pending: deque[Reply] = deque()
        self._fragments: dict[int, list[Message]] = {}
        method: grpc.StreamStreamMultiCallable[Message, Message] = channel.stream_stream(
            method_path(call), self.request_class.SerializeToString, message_class(call, "Response").FromString
        )
        self._call = method(iter(self._requests.get, None), metadata=tuple(step.get("metadata", {}).items()))
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def send(self, request: Message) -> None:
        self._requests.put(request)

    def half_close(self) -> None:
        self._requests.put(None)

    def cancel(self) -> None:
        self.half_close()
        self._call.cancel()
        self._reader.join()

    def receive(self, count: int | None, timeout: float, *, strict: bool) -> None:
        """Wait until `count` items are pending or, if it is None, for the whole time."""
        deadline = time.monotonic() + timeout
        while (count is None or len(self._pending) < count) and self._receive_one(deadline, strict):
            pass

    def round_trip(self, timeout: float, *, strict: bool) -> None:
        """Wait until the server has handled the requests sent on this Watch stream, so that its silence is real."""
        deadline = time.monotonic() + timeout
        self.send(self.request_class(create_request={"key": b"sentinel", "watch_id": SENTINEL_WATCH}))
        while self._receive_one(deadline, strict):
            if self._pending and self._pending[-1].normalized.get("watch_id") == SENTINEL_WATCH:
                self._pending.pop()
                return
        raise TimeoutError("the server did not create the sentinel watch")

    def collect(self, count: int, timeout: float, *, strict: bool) -> Reply:
        """Take `count` items or, if it is 0, all that arrive in time. Only the order within a watch is significant."""
        self.receive(count or None, timeout, strict=strict)
        available = len(self._pending)
        taken = [self._pending.popleft() for _ in range(min(count or available, available))]
        items = sorted((reply.normalized for reply in taken), key=lambda item: item.get("watch_id", 0))
        return Reply({"items": items}, taken[0].raw if taken else {})

    def _receive_one(self, deadline: float, strict: bool) -> bool:
        try:
            response = self._responses.get(timeout=max(0, deadline - time.monotonic()))
        except queue.Empty:
            return False
        if isinstance(response, dict):
            self._pending.append(Reply(response, {}))
        else:
            raw = self._decoder.decode(response, normalize=False)
            self._pending.extend(Reply(item, raw) for item in self._items(response, strict))
        return True

    def _read(self) -> None:
        try:
            for response in self._call:
                self._responses.put(response)
            self._responses.put({"end": {"code": "OK"}})
        except grpc.RpcError as error:
            self._responses.put({"end": describe_error(error)})

    def _items(self, response: Message, strict: bool) -> list[Object]:
        """Join fragments and split events into one item per revision, so that batching does not matter."""
        decode = self._decoder.decode
        if response.DESCRIPTOR.name != "WatchResponse":
            return [decode(response)]
        common = {"watch_id": response.watch_id}
        if not response.events:
            return [common | decode(response)]
        self._fragments.setdefault(response.watch_id, []).append(response)
        if response.fragment:
            return []
        fragments = self._fragments.pop(response.watch_id)
        events = [event for fragment in fragments for event in fragment.events]
        if strict:
            common["header"] = decode(response.header)
            if len(fragments) > 1:
                common["fragments"] = len(fragments)
        elif response.header.revision < events[-1].kv.mod_revision:
            common["header"] = "below events"
        revisions = itertools.groupby(events, lambda event: event.kv.mod_revision)
        return [common | {"events": [decode(event) for event in group]} for _, group in revisions]
