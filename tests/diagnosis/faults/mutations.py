"""Changes or removes each object, field and word of an application in turn. It knows nothing about `why`."""

import base64
import copy
import re
from collections.abc import Iterator
from typing import NamedTuple

from replay.values import Json, Object

type Path = tuple[str | int, ...]

# These identify an object. A new name amounts to the object's removal.
IDENTITY = ("apiVersion", "kind", "metadata")
WORD = re.compile(r"[A-Za-z0-9]+")
QUANTITY = re.compile(r"(\d+)(m|Mi|Gi)?")
# Of a longer value, only this many words are changed, from its end.
MAX_WORDS = 3


class Mutation(NamedTuple):
    # The position of the object among the application's manifests.
    position: int
    path: Path
    description: str
    # None if the object is removed.
    manifest: Object | None


def generate(manifests: list[Object]) -> list[Mutation]:
    mutations = []
    for position, manifest in enumerate(manifests):
        name = f"{manifest['kind']}/{manifest['metadata']['name']}"
        mutations.append(Mutation(position, (), f"{name}: removed", None))
        for path, value in walk({key: value for key, value in manifest.items() if key not in IDENTITY}, ()):
            field = f"{name} {'.'.join(map(str, path))}"
            mutations.append(Mutation(position, path, f"{field}: removed", _with(manifest, path, None)))
            for summary, changed in _variants(value, path, manifest["kind"] == "Secret"):
                mutations.append(Mutation(position, path, f"{field}: {summary}", _with(manifest, path, changed)))
    return mutations


def merge_patch(old: Json, new: Json) -> Json:
    """The JSON merge patch that turns `old` into `new`."""
    if not (isinstance(old, dict) and isinstance(new, dict)):
        return new
    return {key: merge_patch(old.get(key), new.get(key)) for key in old | new if old.get(key) != new.get(key)}


def changed_fields(old: Json, new: Json, path: str = "") -> list[str]:
    """The paths that differ, as `trireme history` writes them."""
    if isinstance(old, dict) and isinstance(new, dict):
        children = [(f"{path}.{key}".lstrip("."), old.get(key), new.get(key)) for key in old | new]
    elif isinstance(old, list) and isinstance(new, list):
        is_named = all(isinstance(item, dict) and "name" in item for item in old + new)
        before, after = ({item["name"] if is_named else at: item for at, item in enumerate(it)} for it in (old, new))
        children = [(f"{path}[{key}]", before.get(key), after.get(key)) for key in before | after]
    else:
        return [] if old == new else [path]
    return [field for child, one, other in children for field in changed_fields(one, other, child)]


def walk(value: Json, path: Path) -> Iterator[tuple[Path, Json]]:
    children = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else []
    for key, child in children:
        yield (*path, key), child
        yield from walk(child, (*path, key))


def _with(manifest: Object, path: Path, value: Json) -> Object:
    result = copy.deepcopy(manifest)
    parent: Json = result
    for key in path[:-1]:
        parent = parent[key]
    if value is None:
        del parent[path[-1]]
    else:
        parent[path[-1]] = value
    return result


def _variants(value: Json, path: Path, is_encoded: bool) -> list[tuple[str, Json]]:
    if isinstance(value, bool):
        return [(str(not value).lower(), not value)]
    if isinstance(value, int):
        return [(str(number), number) for number in (0, value + 1)]
    if not isinstance(value, str):
        return []
    if is_encoded:
        texts = enumerate(_misspellings(base64.b64decode(value).decode(), MAX_WORDS))
        return [(f"variant {at}", base64.b64encode(text.encode()).decode()) for at, text in texts]
    if "\n" in value:
        return list(_line_variants(value.splitlines(keepends=True)))
    if "resources" in path and (quantity := QUANTITY.fullmatch(value)):
        unit = quantity[2] or ""
        return [(text, text) for text in (f"1{unit}", f"{quantity[1]}000{unit}") if text != value]
    # A reference is as wrong with one misspelled word as with another.
    is_free_text = any(key in ("data", "value", "command", "args") for key in path)
    return [(text, text) for text in _misspellings(value, MAX_WORDS if is_free_text else 1)]


def _line_variants(lines: list[str]) -> Iterator[tuple[str, str]]:
    for at, line in enumerate(lines):
        yield f"without the line {line.strip()!r}", "".join(lines[:at] + lines[at + 1 :])
        for changed in _misspellings(line, 2):
            yield f"with the line {changed.strip()!r}", "".join([*lines[:at], changed, *lines[at + 1 :]])


def _misspellings(text: str, limit: int) -> list[str]:
    """Adds one to a number, and a letter to any other word."""

    def misspell(word: re.Match[str]) -> str:
        changed = str(int(word[0]) + 1) if word[0].isdigit() else word[0] + "x"
        return text[: word.start()] + changed + text[word.end() :]

    return [misspell(word) for word in list(WORD.finditer(text))[-limit:]]
