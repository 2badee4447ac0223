"""Builds protobuf message classes from schema.toml."""

import tomllib
from pathlib import Path
from typing import Any

from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor_pb2 import DescriptorProto, FieldDescriptorProto, FileDescriptorProto

# The classes are created at run time, so their fields have no static types.
type Message = Any

SERVER_STREAMING = {"KV.RangeStream", "Maintenance.Snapshot"}
_MESSAGE_PREFIXES = {"Compact": "Compaction", "RangeStream": "Range"}


def _build() -> dict[str, type[Message]]:
    schema = tomllib.loads(Path(__file__).with_name("schema.toml").read_text())
    file = FileDescriptorProto(name="etcd.proto", package="etcd", syntax="proto3")
    for name, values in schema["enums"].items():
        enum = file.enum_type.add(name=name)
        for number, value in enumerate(values):
            # The values of all enums share one scope.
            enum.value.add(name=f"{name}_{value}", number=number)
    for name, fields in schema["messages"].items():
        message = file.message_type.add(name=name)
        for declaration in fields:
            _add_field(message, declaration, set(schema["enums"]))
    types = descriptor_pool.DescriptorPool().AddSerializedFile(file.SerializeToString()).message_types_by_name
    return {name: message_factory.GetMessageClass(descriptor) for name, descriptor in types.items()}


def _add_field(message: DescriptorProto, declaration: str, enums: set[str]) -> None:
    number, *modifiers, type_name, name = declaration.split()
    field = message.field.add(name=name, number=int(number))
    field.label = field.LABEL_REPEATED if "repeated" in modifiers else field.LABEL_OPTIONAL
    if type_name.islower():
        field.type = FieldDescriptorProto.Type.Value(f"TYPE_{type_name.upper()}")
    else:
        field.type = field.TYPE_ENUM if type_name in enums else field.TYPE_MESSAGE
        field.type_name = f".etcd.{type_name}"
    if "oneof" in modifiers:
        if not message.oneof_decl:
            message.oneof_decl.add(name="union")
        field.oneof_index = 0


_MESSAGES = _build()


def message_class(call: str, suffix: str) -> type[Message]:
    """The "Request" or "Response" class of a call such as KV.Put. Defaults to no fields and a header, respectively."""
    method = call.partition(".")[2]
    prefixes = (method, f"Auth{method}", _MESSAGE_PREFIXES.get(method, method), "Header")
    return next(_MESSAGES[prefix + suffix] for prefix in prefixes if prefix + suffix in _MESSAGES)


def method_path(call: str) -> str:
    return "/etcdserverpb." + call.replace(".", "/")
