"""Runs a program's own tests, from a binary of `go test -c`."""

import re
import subprocess
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from programs.cluster import expect


@dataclass(frozen=True)
class Run:
    process: subprocess.Popen[bytes]
    log: Path


def start(command: Sequence[str | Path], directory: Path, environment: Mapping[str, str], log: Path) -> Run:
    with log.open("w") as output:
        process = subprocess.Popen([*command, "-test.v"], cwd=directory, env=environment, stdout=output, stderr=output)
    return Run(process, log)


def expect_success(runs: Sequence[Run]) -> None:
    """Waits for the runs, and counts the subtests of their top-level tests."""
    try:
        failed_runs = [run for run in runs if run.process.wait() != 0]
    finally:
        for run in runs:
            run.process.kill()

    output = "".join(run.log.read_text() for run in runs)
    results = re.findall(r"^    --- (\w+): \w+/(\w+) ", output, re.MULTILINE)
    counts = Counter(result for result, _ in results)
    print(f"         {counts['PASS']} tests passed, {counts['FAIL']} failed, {counts['SKIP']} skipped")

    failed_tests = ", ".join(test for result, test in results if result == "FAIL")
    expect(not failed_runs, f"{failed_tests or 'the setup'}; see {', '.join(str(run.log) for run in failed_runs)}")
    expect(counts["PASS"], "no test ran")
