"""Reads and writes case files."""

import gzip
import json
from dataclasses import dataclass
from pathlib import Path

from replay.values import Object


@dataclass(frozen=True)
class Case:
    file: Path
    data: Object

    @property
    def id(self) -> str:
        return str(self.data["id"])

    @property
    def group(self) -> str:
        return self.file.name.partition(".")[0]


def load(paths: list[Path]) -> list[Case]:
    files = [file for path in paths for file in (sorted(path.rglob("*.json*")) if path.is_dir() else [path])]
    return [Case(file, data) for file in files for data in _read(file)]


def save(cases: list[Case]) -> None:
    """Rewrite the files that the cases were loaded from."""
    for file in {case.file for case in cases}:
        lines = (json.dumps(case.data, separators=(",", ":")) + "\n" for case in cases if case.file == file)
        content = "".join(lines).encode()
        file.write_bytes(gzip.compress(content, mtime=0) if file.suffix == ".gz" else content)


def _read(file: Path) -> list[Object]:
    content = gzip.decompress(file.read_bytes()) if file.suffix == ".gz" else file.read_bytes()
    documents = [content] if file.suffix == ".json" else content.splitlines()
    try:
        return [json.loads(document) for document in documents if document.strip()]
    except ValueError as error:
        raise ValueError(f"{file}: {error}") from error
