"""Replaces the parts of an observation that differ between runs with placeholders."""

import base64
import math
import re
from dataclasses import dataclass
from datetime import timedelta

from cryptography import x509

from replay.values import Json, Object, canonical

OMITTED = {
    "managedFields",
    "resourceVersion",
    "lastHeartbeatTime",
    "qosClass",
    "endpoints.kubernetes.io/last-change-trigger-time",
}
ORDERED_LISTS = {"command", "args", "containers", "initContainers", "env", "rules"}
# The alphabet of generated names and template hashes.
GENERATED = "[bcdfghjklmnpqrstvwxz2456789]"
PLACEHOLDERS = [
    (r"(?s)^-----BEGIN.*", "<pem>"),
    (r"\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b", "<uid>"),
    (r"\b\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?( ?[+-]\d\d:?\d\d|Z)?( UTC)?", "<time>"),
    (r"\b(10|127|172|192)\.\d+\.\d+\.\d+\b", "<ip>"),
    # Minutes since 1970 can look like a template hash, but no hash begins with 2 or 3.
    (r"(?<=-)[23]\d{7}\b", "<minute>"),
    (rf"(?<=-){GENERATED}{{8,10}}\b", "<rs-old>"),
    (rf"(?<=[a-z0-9>]-){GENERATED}{{5}}(?![a-z0-9-])", "<x>"),
    (r"(?<=e\.g\. )\[[^\]]*\]", "[<names>]"),
]
UNSCHEDULABLE = re.compile(r"\b0/(\d+) nodes are available: (.*?)(?=\.(?: |$))")
FOREIGN_NODE_REASON = re.compile("untolerated taint|were unschedulable|didn't satisfy plugin|Preemption is not helpful")
# The cluster CA of the recording. It stands for the CA of the cluster under test, whatever that is named.
RECORDED_ISSUER = "commonName=kubernetes-ca"
NAME_ATTRIBUTES = {"CN": "commonName", "O": "organizationName", "OU": "organizationalUnitName"}


@dataclass(frozen=True)
class Normalizer:
    namespace: str
    # The placeholder of each template hash.
    hashes: dict[str, str]
    # (Unix time, the situation's number of nodes from then on), in order.
    node_counts: list[tuple[float, int]]
    ca_certificates: list[bytes]

    def text(self, text: str, written_at: float = math.inf) -> str:
        text = text.replace(self.namespace, "${ns}")
        for template_hash, placeholder in self.hashes.items():
            text = re.sub(rf"(?<![a-z0-9]){template_hash}(?![a-z0-9])", placeholder, text)
        for pattern, placeholder in PLACEHOLDERS:
            text = re.sub(pattern, placeholder, text)
        own_nodes = next((count for since, count in reversed(self.node_counts) if since <= written_at), 0)
        return UNSCHEDULABLE.sub(lambda message: _without_foreign_nodes(message, own_nodes), text)

    def value(self, value: Json, key: str = "") -> Json:
        if isinstance(value, dict):
            if key.startswith("conditions") and "type" in value:
                value = {name: value[name] for name in ("type", "status", "reason", "message") if value.get(name)}
            return {
                self.text(name): self._certificate(item) if name == "certificate" else self.value(item, name)
                for name, item in value.items()
                if name not in OMITTED and not name.startswith("situation/")
            }
        if isinstance(value, list):
            items = [self.value(item, key) for item in value]
            if key not in ORDERED_LISTS:
                items.sort(key=lambda item: (item.get("type", "") if key == "conditions" else "", canonical(item)))
            return items
        return self.text(value) if isinstance(value, str) else value

    def _certificate(self, encoded: str) -> Object:
        certificate = x509.load_pem_x509_certificate(base64.b64decode(encoded))
        cluster_cas = [x509.load_der_x509_certificate(ca).subject for ca in self.ca_certificates]
        lifetime = certificate.not_valid_after_utc - certificate.not_valid_before_utc
        return {
            "subject": _describe_name(certificate.subject),
            "issuer": RECORDED_ISSUER if certificate.issuer in cluster_cas else _describe_name(certificate.issuer),
            "hours": round(lifetime / timedelta(hours=1)),
        }


def _without_foreign_nodes(message: re.Match[str], own_nodes: int) -> str:
    """Subtract the nodes of concurrent situations from the scheduler's "0/7 nodes are available"."""
    foreign = int(message[1]) - own_nodes
    reasons = []
    for entry in sorted(message[2].split(", "), key=lambda entry: "unschedulable" in entry):
        count, _, reason = entry.partition(" ")
        if count.isdigit() and FOREIGN_NODE_REASON.search(reason):
            subtracted = min(int(count), foreign)
            count, foreign = str(int(count) - subtracted), foreign - subtracted
        if count != "0":
            reasons.append(f"{count} {reason}")
    return f"0/{own_nodes} nodes are available: {', '.join(sorted(reasons))}"


def _describe_name(name: x509.Name) -> str:
    attributes = ((attribute.rfc4514_attribute_name, attribute.value) for attribute in name)
    return "/".join(f"{NAME_ATTRIBUTES.get(key, key)}={value!s}" for key, value in attributes)
