"""Replay recordings of Kubernetes and etcd against a disposable server. Exits with 1 if any case fails."""

import argparse
import re
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from replay import cases, report
from replay.api import Client
from replay.cases import Case
from replay.exchanges import runner as exchanges
from replay.report import Result
from replay.situations import runner as situations
from replay.situations.barrier import Barrier
from replay.situations.kubelets import Kubelets
from replay.store import runner as store
from replay.values import Difference, Object

Runner = Callable[[Object], list[Difference]]


def parse_arguments() -> argparse.Namespace:
    common = argparse.ArgumentParser(add_help=False)
    common.add_argument("paths", nargs="+", type=Path, help=".json, .jsonl or .jsonl.gz files, or directories of them")
    common.add_argument("--filter", default="", metavar="REGEX", help="run only the cases whose id matches")
    common.add_argument("--fail", type=int, default=0, metavar="N", help="print the first N failures of each group")
    common.add_argument("--report", type=Path, help="write the differences to this file, as JSON lines")
    common.add_argument("--results", type=Path, help="write a JSON object of {id: passed} to this file")
    common.add_argument("--record", action="store_true", help="store the server's responses as the expected ones")
    kubernetes = argparse.ArgumentParser(add_help=False, parents=[common])
    kubernetes.add_argument("--kubeconfig", type=Path, required=True, help="for a member of system:masters")
    kubernetes.add_argument("--jobs", type=int, default=1, help="number of cases to run concurrently")

    parser = argparse.ArgumentParser(prog="replay", description=__doc__)
    parser.set_defaults(jobs=1)
    kinds = parser.add_subparsers(dest="kind", required=True)
    kinds.add_parser("exchanges", parents=[kubernetes], help="against an API server without controllers")
    scenarios = kinds.add_parser("situations", parents=[kubernetes], help="against a control plane without nodes")
    scenarios.add_argument(
        "--metrics", action="append", default=[], metavar="HOST:PORT", help="wait for this Trireme worker's queues"
    )
    scenarios.add_argument("--pass-list", type=Path, help="give up early on the situations that this file omits")
    etcd = kinds.add_parser("store", parents=[common], help="against the leader of a store with no other writer")
    etcd.add_argument("--endpoint", required=True, metavar="HOST:PORT")
    etcd.add_argument("--ca", type=Path, help="CA certificate; without it the connection is plaintext")
    etcd.add_argument("--cert", type=Path, help="client certificate")
    etcd.add_argument("--key", type=Path, help="client key")
    return parser.parse_args()


def connect(arguments: argparse.Namespace, selected: list[Case]) -> Runner:
    if arguments.kind == "store":
        channel = store.connect(arguments.endpoint, arguments.ca, arguments.cert, arguments.key)
        return partial(store.run, channel, record=arguments.record)
    client = Client(arguments.kubeconfig)
    if arguments.kind == "exchanges":
        return partial(exchanges.run, client, exchanges.Namespaces(client), record=arguments.record)
    known_failures = set()
    if arguments.pass_list:
        known_failures = {case.id for case in selected} - set(arguments.pass_list.read_text().splitlines())
    kubelets = Kubelets(client)
    barrier = Barrier(client, kubelets, arguments.metrics)
    return partial(situations.run, client, kubelets, barrier, known_failures, record=arguments.record)


def runs_alone(kind: str, case: Case) -> bool:
    return exchanges.needs_server_alone(case.data) if kind == "exchanges" else bool(case.data.get("alone"))


def run_case(runner: Runner, case: Case) -> Result:
    started = time.monotonic()
    try:
        differences = runner(case.data)
    except Exception as error:  # A malformed response fails its case, not the whole run.
        differences = [Difference("error", None, f"{type(error).__name__}: {error}")]
    result = Result(case, differences, time.monotonic() - started)
    report.print_if_slow(result)
    return result


def run_cases(runner: Runner, selected: list[Case], kind: str, jobs: int) -> Iterator[Result]:
    with ThreadPoolExecutor(jobs) as pool:
        yield from pool.map(partial(run_case, runner), [case for case in selected if not runs_alone(kind, case)])
    yield from (run_case(runner, case) for case in selected if runs_alone(kind, case))


def main(arguments: argparse.Namespace) -> int:
    loaded = cases.load(arguments.paths)
    selected = [case for case in loaded if re.search(arguments.filter, case.id)]
    if not selected:
        raise ValueError(f"none of the {len(loaded)} cases matches {arguments.filter!r}")
    results = list(run_cases(connect(arguments, selected), selected, arguments.kind, arguments.jobs))
    if arguments.record:
        cases.save(loaded)
    report.print_summary(results, arguments.fail)
    if arguments.report:
        report.write_differences(results, arguments.report)
    if arguments.results:
        report.write_results(results, arguments.results)
    return 1 if any(result.differences for result in results) else 0


if __name__ == "__main__":
    try:
        sys.exit(main(parse_arguments()))
    except re.error as error:
        sys.exit(f"replay: invalid --filter: {error}")
    except (OSError, ValueError) as error:
        sys.exit(f"replay: {error}")
