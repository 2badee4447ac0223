"""Waits for a condition."""

import time
from collections.abc import Callable


def poll(condition: Callable[[], bool], timeout: float, max_interval: float = 0.5) -> bool:
    """Whether the condition came to hold in time. It is checked less often the longer that takes."""
    deadline, interval = time.monotonic() + timeout, 0.05
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(interval)
        interval = min(interval * 1.5, max_interval)
    return True
