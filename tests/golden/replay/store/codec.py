"""Converts between protobuf messages and the JSON of the recordings."""

import base64
import hashlib
import re

from google.protobuf.descriptor import FieldDescriptor

from replay.store.schema import Message
from replay.values import Json, Object

OMITTED = {"cluster_id", "member_id", "raft_term"}
REVISIONS = {"revision", "create_revision", "mod_revision", "compact_revision", "hash_revision"}
# Only the presence of these fields is compared.
SERVER_SPECIFIC = {
    "AlarmMember": {"memberID"},
    "AuthStatusResponse": {"authRevision"},
    "HashKVResponse": {"hash"},
    "HashResponse": {"hash"},
    "Member": {"ID", "name", "peerURLs", "clientURLs"},
    "StatusResponse": {
        "version",
        "dbSize",
        "leader",
        "raftIndex",
        "raftTerm",
        "raftAppliedIndex",
        "dbSizeInUse",
        "storageVersion",
        "dbSizeQuota",
    },
}
MAX_INLINE_BYTES = 200
TTL_TOLERANCE = 3


class Encoder:
    """Builds requests, substituting `${name}` and `${name+1}`."""

    def __init__(self, variables: Object) -> None:
        self._variables = variables

    def fill(self, message: Message, fields: Object) -> Message:
        for name, value in fields.items():
            field, current = message.DESCRIPTOR.fields_by_name[name], getattr(message, name)
            if field.message_type and field.is_repeated:
                for item in value:
                    self.fill(current.add(), item)
            elif field.message_type:
                self.fill(current, value).SetInParent()
            elif field.is_repeated:
                current.extend(self._scalar(field, item) for item in value)
            else:
                setattr(message, name, self._scalar(field, value))
        return message

    def to_bytes(self, value: Json) -> bytes:
        if isinstance(value, list):
            return b"".join(map(self.to_bytes, value))
        if isinstance(value, dict):
            return base64.b64decode(value["b64"]) if "b64" in value else str(value["fill"] * value["size"]).encode()
        return self._substitute(value).encode()

    def _scalar(self, field: FieldDescriptor, value: Json) -> Json:
        if field.type == field.TYPE_BYTES:
            return self.to_bytes(value)
        if not isinstance(value, str):
            return value
        if field.enum_type:
            return field.enum_type.values_by_name[f"{field.enum_type.name}_{value}"].number
        text = self._substitute(value)
        return text if field.type == field.TYPE_STRING else int(text)

    def _substitute(self, text: str) -> str:
        def evaluate(match: re.Match[str]) -> str:
            value = self._variables[match[1]]
            return str(value + int(match[2] or 0) if isinstance(value, int) else value)

        return re.sub(r"\$\{(\w+)([+-]\d+)?\}", evaluate, text)


class Decoder:
    """Describes responses relative to a case's key prefix, first revision and lease ids."""

    def __init__(self, prefix: str, revision: int, lease_variables: dict[str, int]) -> None:
        self._prefix = prefix.encode()
        self._revision = revision
        self._lease_names = {lease: f"${{{name}}}" for name, lease in lease_variables.items()}
        # The ids that the server chose.
        self.allocated_leases: list[int] = []

    def decode(self, message: Message, *, normalize: bool = True) -> Object:
        decoded = {}
        for field, content in message.ListFields():
            value: Json
            if field.is_repeated:
                value = [self._item(field, item, normalize) for item in content]
            else:
                value = self._item(field, content, normalize)
            if normalize:
                value = self._normalize(message, field.name, value)
                if field.name in OMITTED or value == []:
                    continue
            decoded[field.name] = value
        return decoded

    def _item(self, field: FieldDescriptor, value: Json, normalize: bool) -> Json:
        if field.enum_type:
            return field.enum_type.values_by_number[value].name.partition("_")[2]
        if field.message_type:
            return self.decode(value, normalize=normalize)
        return self._bytes(value) if isinstance(value, bytes) else value

    def _bytes(self, data: bytes) -> Json:
        if len(data) > MAX_INLINE_BYTES:
            return {"size": len(data), "sha256": hashlib.sha256(data).hexdigest()[:16]}
        try:
            return data.replace(self._prefix, b"${p}").decode()
        except UnicodeDecodeError:
            chunks = filter(None, re.split(b"(" + re.escape(self._prefix) + b")", data))
            parts = ["${p}" if chunk == self._prefix else {"b64": base64.b64encode(chunk).decode()} for chunk in chunks]
            return parts if len(parts) > 1 else parts[0]

    def _normalize(self, message: Message, name: str, value: Json) -> Json:
        kind = message.DESCRIPTOR.name
        if name in SERVER_SPECIFIC.get(kind, ()):
            return "<set>"
        if name in REVISIONS:
            return f"r{value - self._revision:+d}"
        match kind, name:
            case _, "lease" | "ID":
                if kind == "LeaseGrantResponse" and value not in self._lease_names:
                    self.allocated_leases.append(value)
                    self._lease_names[value] = f"lease#{len(self.allocated_leases)}"
                return self._lease_names.get(value, value)
            case "LeaseTimeToLiveResponse", "keys":
                return sorted(value, key=str)
            case "LeaseTimeToLiveResponse", "TTL" if message.grantedTTL:
                return "<granted>" if 0 <= message.grantedTTL - value <= TTL_TOLERANCE else value
            case _, "leases" | "members":
                # Drop the leases of other cases, and merge members, which are identical once normalized.
                named = [item for item in value if isinstance(item["ID"], str)]
                return [item for index, item in enumerate(named) if item not in named[:index]]
            case _, "errors":
                return [re.sub(r"\d{6,}", "<set>", error) for error in value]
        return value
