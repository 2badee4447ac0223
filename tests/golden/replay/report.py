"""Prints and writes the results of a run."""

import json
from dataclasses import dataclass
from pathlib import Path

from replay.cases import Case
from replay.values import Difference

PRINTED_DIFFERENCES = 6
REPORTED_DIFFERENCES = 40
SLOW_SECONDS = 30


@dataclass(frozen=True)
class Result:
    case: Case
    differences: list[Difference]
    seconds: float


def print_if_slow(result: Result) -> None:
    """Name a slow case at once, so that a run that is interrupted still shows where its time went."""
    if result.seconds >= SLOW_SECONDS:
        outcome = f"failed: {json.dumps(result.differences[0]):.400}" if result.differences else "passed"
        print(f"  SLOW {result.case.id} took {result.seconds:.0f} s and {outcome}", flush=True)


def print_summary(results: list[Result], failures_per_group: int) -> None:
    lines = []
    for group in sorted({result.case.group for result in results}):
        members = [result for result in results if result.case.group == group]
        failures = [result for result in members if result.differences]
        lines.append(f"{group:28} {len(members) - len(failures):5}/{len(members)}")
        for failure in failures[:failures_per_group]:
            lines.append(f"  DIFF {failure.case.id}")
            for path, expected, actual in failure.differences[:PRINTED_DIFFERENCES]:
                lines.append(f"    {path}")
                lines.append(f"      expected: {json.dumps(expected):.400}")
                lines.append(f"      actual:   {json.dumps(actual):.400}")
    failed = sum(1 for result in results if result.differences)
    lines.append(f"{len(results) - failed} passed, {failed} failed")
    # In one write, since other replays may share the output.
    print("\n".join(lines))


def write_differences(results: list[Result], file: Path) -> None:
    entries = (
        {
            "id": result.case.id,
            "group": result.case.group,
            "seconds": round(result.seconds, 1),
            "differences": result.differences[:REPORTED_DIFFERENCES],
        }
        for result in results
        if result.differences
    )
    file.write_text("".join(json.dumps(entry) + "\n" for entry in entries))


def write_results(results: list[Result], file: Path) -> None:
    failed = {result.case.id for result in results if result.differences}
    file.write_text(json.dumps({result.case.id: result.case.id not in failed for result in results}))
