"""Replaces the parts of a response that differ between runs with placeholders."""

import re
from dataclasses import dataclass, field
from functools import cache

from replay.values import Json, Object, canonical

SERVICE_IP = re.compile(r"^10\.96\.\d+\.\d+$")
AGE = re.compile(r"^(\d+[smhdy])+$")
PLACEHOLDERS = [
    (re.compile(r"\b\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)"), "<time>"),
    (re.compile(r"\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b"), "<uid>"),
    (re.compile(r"kube-api-access-[a-z0-9]{5}"), "kube-api-access-<suffix>"),
    (re.compile(r'(resourceVersion: "|\\*"resourceVersion\\*":\\*")\d+'), r"\1<rv>"),
    (re.compile(r"\bresource version:? \d+( \(\d+\))?|in record \(\d+\)|resourceVersion=\d+"), "<rv>"),
    (re.compile(r"\(current: \d+\)|current: (\d+|\$\{\w+\})"), "<rv>"),
]
# Shorter values would match unrelated text.
MIN_VARIABLE_LENGTH = 3


@dataclass
class Normalizer:
    variables: dict[str, str] = field(default_factory=dict)
    # The request bodies. An address or port that appears in them was not allocated, so it is compared as is.
    requested: str = ""

    def text(self, text: str) -> str:
        text = _with_placeholders(text)
        for name, value in self.variables.items():
            if len(value) >= MIN_VARIABLE_LENGTH:
                text = text.replace(value, f"${{{name}}}")
        return text

    def value(self, value: Json) -> Json:
        if isinstance(value, dict):
            normalized = {key: self._field(value, key) for key in value}
            _sort_unordered_lists(normalized)
            return normalized
        if isinstance(value, list):
            return [self.value(item) for item in value]
        if isinstance(value, str):
            return "<ip>" if SERVICE_IP.match(value) and value not in self.requested else self.text(value)
        return value

    def _field(self, parent: Object, key: str) -> Json:
        value = parent[key]
        match key:
            case "resourceVersion" if value not in ("", None, "0"):
                return "<rv>"
            case "uid" | "continue" if value:
                return f"<{key}>"
            case "name" if "generateName" in parent and isinstance(value, str):
                if value.startswith(parent["generateName"]):
                    return parent["generateName"] + "<suffix>"
            case "nodePort" | "healthCheckNodePort" if value and str(value) not in self.requested:
                return "<port>"
            case "cells" if isinstance(value, list):
                return [AGE.sub("<age>", cell) if isinstance(cell, str) else cell for cell in self.value(value)]
            case "managedFields" if isinstance(value, list):
                return [{"fieldsV1": None, **entry} for entry in self.value(value)]
        return self.value(value)


@cache
def _with_placeholders(text: str) -> str:
    for pattern, placeholder in PLACEHOLDERS:
        text = pattern.sub(placeholder, text)
    return text


def _sort_unordered_lists(value: Object) -> None:
    for key in ("managedFields", "resourceRules", "nonResourceRules"):
        if isinstance(value.get(key), list):
            value[key].sort(key=canonical)
    details = value.get("details")
    if value.get("kind") == "Status" and isinstance(details, dict) and len(details.get("causes", [])) > 1:
        details["causes"].sort(key=canonical)
        # The message repeats the causes in an unspecified order.
        value["message"] = re.sub(r"(?s) is invalid: .*", " is invalid: [causes]", value.get("message", ""))
