"""Follows the mailboxes and work queues of a Trireme controller worker through its metrics."""

import re
import time
from collections import defaultdict
from contextlib import closing
from http.client import HTTPConnection

from replay.api import TIMEOUT
from replay.waiting import poll

MAILBOX_DEPTH = "trireme_actor_mailbox_depth"
DEPTH = "workqueue_depth"
STARTED = "workqueue_queue_duration_seconds_count"
FINISHED = "workqueue_work_duration_seconds_count"
UNFINISHED_SECONDS = "workqueue_unfinished_work_seconds"
METRICS = (MAILBOX_DEPTH, DEPTH, STARTED, FINISHED, UNFINISHED_SECONDS)
SAMPLE = re.compile(rf"\n({'|'.join(METRICS)})\{{(.*)\}} (\S+)")
# By this time, a reconciliation that is still running shows in UNFINISHED_SECONDS, which is sampled twice a second.
SAMPLING_DELAY = 3


class WorkerQueues:
    def __init__(self, address: str) -> None:
        self._address = address
        # A controller that restarts aborts its reconciliations, so they never count as finished. Keyed by labels.
        self._aborted: dict[str, float] = defaultdict(float)

    def drain(self) -> None:
        """Wait until each queue has been idle once. Other situations may keep them from being idle all at once."""
        pending = self._busy_queues(detect_aborted=False)
        sampled_at = time.monotonic() + SAMPLING_DELAY

        def are_drained() -> bool:
            pending.intersection_update(self._busy_queues(detect_aborted=time.monotonic() > sampled_at))
            return not pending

        if pending and not poll(are_drained, TIMEOUT):
            raise TimeoutError(f"the queues of {self._address} did not drain: {sorted(pending)}")

    def _busy_queues(self, *, detect_aborted: bool) -> set[str]:
        busy = set()
        for labels, values in self._scrape().items():
            unfinished = max(0, values[STARTED] - values[FINISHED])
            if unfinished < self._aborted[labels] or (detect_aborted and not values[UNFINISHED_SECONDS]):
                self._aborted[labels] = unfinished
            if values[MAILBOX_DEPTH] or values[DEPTH] or unfinished > self._aborted[labels]:
                busy.add(labels)
        return busy

    def _scrape(self) -> dict[str, dict[str, float]]:
        with closing(HTTPConnection(self._address, timeout=TIMEOUT)) as connection:
            connection.request("GET", "/metrics")
            samples = SAMPLE.findall(connection.getresponse().read().decode())
        if missing := set(METRICS) - {metric for metric, _, _ in samples}:
            raise RuntimeError(f"{self._address} does not export {sorted(missing)}")
        queues: dict[str, dict[str, float]] = defaultdict(lambda: defaultdict(float))
        for metric, labels, value in samples:
            queues[labels][metric] = float(value)
        return queues
