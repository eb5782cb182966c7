"""ConfigMap (v1): configuration that pods read as files or environment variables."""

from __future__ import annotations

from edgek.api.kind import Kind
from edgek.api.machinery import fields
from edgek.api.machinery.data import DATA_BYTES_MAX, check_immutable, check_keys, decoded_size
from edgek.api.machinery.rules import Findings
from edgek.api.meta import Object, StrMap
from edgek.util.classes import field, frozen


@frozen(kw_only=True)
class ConfigMap(Object):
    KIND = "ConfigMap"
    data: StrMap = field(factory=dict)
    binary_data: StrMap = field(factory=dict)  # The values are base64.
    immutable: bool | None = None


def _validate(found: Findings, c: ConfigMap) -> None:
    check_keys(found, "data", c.data)
    size = sum(map(len, map(str.encode, c.data.values())))
    if c.binary_data:
        size += _binary_data(found, c)
    found.size("data", size, DATA_BYTES_MAX)


def _binary_data(found: Findings, c: ConfigMap) -> int:
    """Returns its size in bytes."""
    check_keys(found, "binaryData", c.binary_data)
    for key in c.data.keys() & c.binary_data.keys():
        found.bad(
            fields.item("binaryData", key), "the key is in data too", reason="FieldValueDuplicate"
        )
    return decoded_size(found, "binaryData", c.binary_data)


def _validate_update(found: Findings, old: ConfigMap, new: ConfigMap) -> None:
    check_immutable(found, old, new, ("data", "binary_data"))


KIND = Kind(
    ConfigMap,
    short=("cm",),
    validate=_validate,
    validate_update=_validate_update,
    accepts_update=lambda old, _: not old.get("immutable"),
)
