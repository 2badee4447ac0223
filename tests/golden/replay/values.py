"""Lookup, substitution and comparison of JSON values."""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

type Json = Any
type Object = dict[str, Json]

ABSENT = "(absent)"


class Difference(NamedTuple):
    path: str
    expected: Json
    actual: Json


def canonical(value: Json) -> str:
    """A sort key for lists whose order is unspecified."""
    return json.dumps(value, sort_keys=True)


def lookup(value: Json, path: str) -> Json:
    """Follow a dotted path. `x[y]` is key y, or the list element whose index, type or name is y."""
    for segment in re.findall(r"\[[^\]]*\]|[^.\[\]]+", path):
        value = _child(value, segment.strip("[]"))
    return value


def _child(value: Json, key: str) -> Json:
    if isinstance(value, list):
        for index, item in enumerate(value):
            if key == str(index) or (isinstance(item, dict) and key in (item.get("type"), item.get("name"))):
                return item
    return value.get(key) if isinstance(value, dict) else None


def substitute(value: Json, variables: Mapping[str, str]) -> Json:
    """Return a copy with each known `${name}` replaced, in keys too."""
    if isinstance(value, str):
        return re.sub(r"\$\{(\w+)\}", lambda match: variables.get(match[1], match[0]), value)
    if isinstance(value, list):
        return [substitute(item, variables) for item in value]
    if isinstance(value, dict):
        return {substitute(key, variables): substitute(item, variables) for key, item in value.items()}
    return value


def compare(expected: Json, actual: Json, path: str = "") -> Iterator[Difference]:
    if expected == actual:
        return
    if isinstance(expected, dict) and isinstance(actual, dict):
        for key in sorted(expected.keys() | actual.keys()):
            yield from compare(expected.get(key, ABSENT), actual.get(key, ABSENT), f"{path}.{key}" if path else key)
    elif isinstance(expected, list) and isinstance(actual, list) and len(expected) == len(actual):
        for index, (left, right) in enumerate(zip(expected, actual, strict=True)):
            yield from compare(left, right, f"{path}[{index}]")
    else:
        yield Difference(path, expected, actual)


def compare_step(index: int, expected: Json, actual: Json) -> list[Difference]:
    return [found._replace(path=f"step {index}: {found.path}") for found in compare(expected, actual)]
