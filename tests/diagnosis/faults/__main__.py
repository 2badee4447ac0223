"""Records the cases of each application in tests/diagnosis/recordings, or histories in tests/diagnosis/histories."""

import argparse
import itertools
import json
import lzma
import random
import re
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from faults import mutations
from faults.application import Application
from faults.cluster import ApiError, Namespace
from faults.histories import batch
from faults.lane import Lane, NotHealthyError
from replay.api import Client
from replay.values import Object

DIRECTORY = Path(__file__).parent.parent


class Run:
    """Distributes one application's mutations, in a seeded order, among its copies."""

    def __init__(self, application: Application, options: argparse.Namespace) -> None:
        self._application = application
        self._options = options
        self._client = Client(options.kubeconfig)
        self._lock = threading.Lock()
        self._positions = itertools.count()
        self._copies = itertools.count(1)
        # An interrupted run leaves this file, and the next one continues it.
        self._file: Path = options.output / f"{application.name}.jsonl"
        self._file.parent.mkdir(parents=True, exist_ok=True)
        self._file.touch()
        self._recorded = {json.loads(line)["mutation"] for line in self._file.read_text().splitlines()}
        self.results: Counter[str] = Counter()

    def work(self) -> None:
        """Runs cases until none is left. A copy that does not recover is replaced."""
        while True:
            name = f"{self._application.name}-{self._options.seed}-{next(self._copies)}"
            namespace = Namespace(self._client, name)
            try:
                lane = Lane(self._application, namespace, self._options.advice)
                if self._run_cases(lane):
                    return
            finally:
                self._client.call("DELETE", f"/api/v1/namespaces/{name}")

    def close(self) -> None:
        self._file.with_suffix(".jsonl.xz").write_bytes(lzma.compress(self._file.read_bytes()))
        self._file.unlink()

    def _run_cases(self, lane: Lane) -> bool:
        for mutation in self._remaining(lane):
            try:
                self._save(mutation.description, lane.run(mutation))
            except (NotHealthyError, ApiError) as error:
                self._count("unconfirmed", f"{mutation.description}: {error}")
                return False
        return True

    def _remaining(self, lane: Lane) -> Iterator[mutations.Mutation]:
        selected = [it for it in mutations.generate(lane.manifests) if re.search(self._options.filter, it.description)]
        random.Random(self._options.seed).shuffle(selected)
        while (position := next(self._positions)) < len(selected) and self.results["fault"] < self._options.faults:
            if selected[position].description not in self._recorded:
                yield selected[position]

    def _save(self, description: str, case: Object | None) -> None:
        if case is None:
            return self._count("rejected", description)
        with self._lock, self._file.open("a") as file:
            file.write(json.dumps(case, separators=(",", ":")) + "\n")
        outcome = {key: value for key, value in case.get("advice", {}).items() if key != "report"}
        is_harmless = case["checkPasses"] and not case["stuck"]
        return self._count("harmless" if is_harmless else "fault", f"{description} {outcome or ''}")

    def _count(self, result: str, description: str) -> None:
        with self._lock:
            self.results[result] += 1
            print(f"{self._application.name:10} {result:11} {description}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("applications", nargs="*", help="all by default")
    parser.add_argument("--kubeconfig", type=Path, required=True)
    parser.add_argument("--output", type=Path)
    parser.add_argument("--copies", type=int, default=1, help="how many copies of each application run at once")
    parser.add_argument("--faults", type=int, default=1000, help="stop an application after this many faults")
    parser.add_argument("--filter", default="", help="a regular expression that selects mutations or histories")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--advice", metavar="TRIREME", help="apply the remedy of this binary's `why` to each fault")
    parser.add_argument("--histories", type=int, metavar="N", help="record N histories instead of single cases")
    parser.add_argument("--age", type=float, default=1200, help="seconds from a history's fault to its later question")
    parser.add_argument("--interval", type=float, default=6, help="seconds between the starts of two histories")
    parser.add_argument("--concurrency", type=int, default=170, help="how many histories may run at once")
    options = parser.parse_args()
    options.output = options.output or DIRECTORY / ("recordings" if options.histories is None else "histories")
    if options.histories is not None:
        batch.record(DIRECTORY / "light-applications", options)
        return
    names = options.applications or sorted(path.name for path in (DIRECTORY / "applications").iterdir())
    runs = [Run(Application(DIRECTORY / "applications" / name), options) for name in names]
    with ThreadPoolExecutor(len(runs) * options.copies) as pool:
        futures = [pool.submit(run.work) for run in runs for _ in range(options.copies)]
    for name, run in zip(names, runs, strict=True):
        run.close()
        print(name, dict(run.results))
    for future in futures:
        future.result()


main()
