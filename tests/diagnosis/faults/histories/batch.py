"""Plans the histories of a run, starts them at intervals, and collects them in one file."""

import argparse
import json
import lzma
import os
import re
import threading
import time
from contextlib import suppress
from pathlib import Path
from random import Random

from faults.application import Application
from faults.cluster import Namespace, checked
from faults.histories.candidates import Candidates
from faults.histories.history import History, Plan
from faults.histories.injector import Findings
from replay.api import Client

KINDS = 9 * ["single"] + 4 * ["double"] + 4 * ["latent"] + 3 * ["uncaused"]
# On a busier machine, rollouts become so slow that harmless changes look like faults.
MAX_BUSY_SHARE = 0.8


def record(directory: Path, options: argparse.Namespace) -> None:
    # For `kubectl` and `trireme why`.
    os.environ["KUBECONFIG"] = str(options.kubeconfig)
    names = options.applications or sorted(path.name for path in directory.iterdir())
    plans = _plan([Application(directory / name) for name in names], options.histories, options.seed)
    Batch([it for it in plans if re.search(options.filter, it.name)], options).run()


class Batch:
    def __init__(self, plans: list[Plan], options: argparse.Namespace) -> None:
        self._options = options
        self._client = Client(options.kubeconfig)
        self._lock = threading.Lock()
        self._slots = threading.Semaphore(options.concurrency)
        self._findings = {it.application.name: Findings(Candidates(), Candidates()) for it in plans}
        # An interrupted run leaves this file, and the next one continues it. Its last line may be incomplete.
        self._file: Path = options.output / "histories.jsonl"
        self._file.parent.mkdir(parents=True, exist_ok=True)
        self._file.touch()
        lines = self._file.read_bytes().split(b"\n")[:-1]
        os.truncate(self._file, sum(len(line) + 1 for line in lines))
        recorded = {json.loads(line)["name"] for line in lines}
        self._plans = [it for it in plans if it.name not in recorded]

    def run(self) -> None:
        self._delete_leftovers()
        threads = [threading.Thread(target=self._record, args=[plan], daemon=True) for plan in self._plans]
        for thread in threads:
            self._slots.acquire()
            thread.start()
            while _busy_share(self._options.interval) > MAX_BUSY_SHARE:
                print("waiting, because the machine is busy", flush=True)
        for thread in threads:
            thread.join()
        # A line begins with its application's name, so this puts similar lines together.
        lines = sorted(self._file.read_bytes().splitlines(keepends=True))
        self._file.with_suffix(".jsonl.xz").write_bytes(lzma.compress(b"".join(lines), preset=9))
        self._file.unlink()
        print(f"recorded {len(lines)} histories")

    def _delete_leftovers(self) -> None:
        prefixes = tuple(_namespace_prefix(plan) for plan in self._plans)
        for namespace in checked(self._client.call("GET", "/api/v1/namespaces"))["items"]:
            if namespace["metadata"]["name"].startswith(prefixes):
                self._client.call("DELETE", f"/api/v1/namespaces/{namespace['metadata']['name']}")

    def _record(self, plan: Plan) -> None:
        started = time.time()
        # The recorder remembers the objects of an earlier namespace with the same name.
        namespace = Namespace(self._client, f"{_namespace_prefix(plan)}{int(started) % 100_000}")
        history = None
        try:
            history = History(plan, namespace, self._findings[plan.application.name])
            line = json.dumps(history.run(self._options.age, self._options.advice), separators=(",", ":"))
            with self._lock, self._file.open("a") as file:
                file.write(line + "\n")
            result = "recorded"
        except Exception as error:
            result = f"unconfirmed: {error!r}"
        with self._lock:
            summary = history.summary() if history else ""
            print(f"{plan.name:24} {time.time() - started:4.0f}s {result} | {summary}", flush=True)
        with suppress(OSError):
            self._client.call("DELETE", f"/api/v1/namespaces/{namespace.name}")
        self._slots.release()


def _plan(applications: list[Application], count: int, seed: int) -> list[Plan]:
    """A larger count only appends plans."""
    random = Random(seed)
    kinds: list[str] = []
    while len(kinds) < count:
        kinds += random.sample(KINDS, len(KINDS))
    chosen = [applications[index % len(applications)] for index in range(count)]
    return [Plan(f"{it.name}-{seed}-{index:03}-{kinds[index]}", kinds[index], it) for index, it in enumerate(chosen)]


def _namespace_prefix(plan: Plan) -> str:
    """It leaves out the kind, which `why` must not see."""
    return plan.name.removesuffix(plan.kind)


def _busy_share(seconds: float) -> float:
    """Waits, and returns the share of that time in which the processors did work of normal priority."""

    def ticks() -> tuple[int, int]:
        user, nice, system, *others = map(int, Path("/proc/stat").read_text().splitlines()[0].split()[1:9])
        return user + system, user + nice + system + sum(others)

    before = ticks()
    time.sleep(seconds)
    after = ticks()
    return (after[0] - before[0]) / (after[1] - before[1])
