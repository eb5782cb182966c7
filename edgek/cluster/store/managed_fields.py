"""Derives an object's managedFields from the `applied` register that `ownership.py` writes.

The register can stop describing the object. After concurrent writes it has several versions, and
the object may combine a label of one with the spec of another. In a record that 2026.12.0 wrote,
fields may have changed without it. So the owners of a field are taken only from the versions that
describe the field's present value. If there is none, the owner is UNKNOWN. This depends only on the
record, so all nodes show the same owners, and none has to write.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Mapping, Sequence
from typing import Any
from zlib import crc32

import orjson

from edgek.api.patch import fieldsets, managers
from edgek.api.patch.fieldsets import Path
from edgek.api.patch.managers import NOTHING, Manager, Owned, Owners
from edgek.cluster.replication.registers import USER_REGISTERS, ObjectRecord
from edgek.cluster.store.api import MANAGERS, Document

UNKNOWN = Manager("unknown")
_OWNABLE = (*USER_REGISTERS, "finalizers/")


def managed_fields(record: ObjectRecord, doc: Document) -> Sequence[Document]:
    """The managedFields of `doc`, which is the record's document."""
    versions = versions_of(record)
    if len(versions) == 1 and versions[0]["digest"] == digest_of(values_of(record)):
        entries: Sequence[Document] = versions[0][MANAGERS]
        return entries
    return managers.to_wire(_reconciled(versions, doc), doc["apiVersion"])


def _reconciled(versions: Sequence[Document], doc: Document) -> Owners:
    values = fieldsets.values(doc)
    claims = [managers.from_wire(version[MANAGERS]) for version in versions]
    claimed = {path for owners in claims for path in managers.owned_by(owners, owners)}
    checksums = {path: checksum_of(path, values.get(path)) for path in claimed | values.keys()}
    described = []
    for version in versions:
        packed = b64decode(version["checksums"])
        known = {packed[at : at + 4] for at in range(0, len(packed), 4)}
        described.append({path for path, checksum in checksums.items() if checksum in known})
    result: Owners = {}
    for manager in {manager for owners in claims for manager in owners}:
        # For each field, the version with this manager's latest change decides.
        order = sorted(
            range(len(claims)), key=lambda n: -versions[n]["changes"].get(id_of(manager), 0)
        )
        fields: set[Path] = set()
        decided: set[Path] = set()
        for n in order:
            fields |= claims[n].get(manager, NOTHING).fields & (described[n] - decided)
            decided |= described[n]
        time = max(owners.get(manager, NOTHING).time for owners in claims)
        result[manager] = Owned(frozenset(fields), time)
    unrecorded = managers.unassigned(set(values).difference(*described), doc["kind"])
    result[UNKNOWN] = Owned(result.get(UNKNOWN, NOTHING).fields | unrecorded)
    return result


def versions_of(record: ObjectRecord) -> list[Document]:
    register = record.registers.get("applied")
    return [v for v, _ in register.versions() if v and MANAGERS in v] if register else []


def values_of(record: ObjectRecord) -> dict[str, Any]:
    return {name: register.value for name, register in record.registers.items()}


def digest_of(values: Mapping[str, Any]) -> int:
    ownable = {name: v for name, v in values.items() if v is not None and name.startswith(_OWNABLE)}
    return crc32(orjson.dumps(ownable, option=orjson.OPT_SORT_KEYS))


def checksum_of(path: Path, value: Any) -> bytes:
    return crc32(orjson.dumps((path, value), option=orjson.OPT_SORT_KEYS)).to_bytes(4)


def id_of(manager: Manager) -> str:
    return f"{manager.operation}/{manager.subresource}/{manager.name}"
