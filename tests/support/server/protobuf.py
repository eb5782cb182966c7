"""Encodes a JSON document in protobuf as client-go does, with all of its empty fields."""

from __future__ import annotations

import base64
import json
from datetime import datetime

from edgek.server.rest import protobuf

MEDIA = "application/vnd.kubernetes.protobuf"
UNKNOWN = 999  # the number of every key that the table lacks
_ZEROS = {"string": "", "bytes": "", "int": 0, "bool": 0, "Quantity": "0", "IntOrString": 0}


def varint(value: int) -> bytes:
    value %= 1 << 64
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + varint(value >> 7)


def field(number: int, value: int | str | bytes) -> bytes:
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    data = value.encode() if isinstance(value, str) else value
    return varint(number << 3 | 2) + varint(len(data)) + data


def envelope(version: str, kind: str, message: bytes) -> bytes:
    return protobuf.MAGIC + field(1, field(1, version) + field(2, kind)) + field(2, message)


def encode(doc: dict) -> bytes:
    version, kind = doc["apiVersion"], doc["kind"]
    return envelope(version, kind, _value(protobuf.message_of(version, kind), doc))


def _value(of: str, value):
    value = _ZEROS.get(of) if value is None else value
    match of:
        case "string" | "int" | "bool":
            return value
        case "bytes":
            return base64.b64decode(value)
        case "Quantity":
            return field(1, str(value))
        case "IntOrString":
            return field(1, 1) + field(3, value) if isinstance(value, str) else field(2, value)
        case "Strings":
            return b"".join(field(1, item) for item in value)
        case _ if of in protobuf.SPECIAL and value is None:
            return b""
        case "Time" | "MicroTime":
            moment = datetime.fromisoformat(value)
            return field(1, int(moment.timestamp())) + field(2, moment.microsecond * 1000)
        case "FieldsV1" | "RawExtension":
            return field(1, json.dumps(value, separators=(",", ":")))
    rest = dict(value or {})
    known = _message(of, rest)
    return known + b"".join(field(UNKNOWN, key) for key in rest.keys() - {"apiVersion", "kind"})


def _message(name: str, rest: dict) -> bytes:
    """Takes the fields that it encodes out of `rest`."""
    out = []
    for number, (key, form, of) in protobuf.table()["messages"][name].items():
        value = rest.pop(key, None)
        if form == "inline":
            items = [_message(of, rest)]
        elif form == "list":
            items = [_value(of, item) for item in value or ()]
        elif form == "map":
            items = [field(1, k) + field(2, _value(of, v)) for k, v in (value or {}).items()]
        else:
            items = [] if form == "pointer" and value is None else [_value(of, value)]
        out += [field(number, item) for item in items]
    return b"".join(out)
