"""Hashes what two stores must have in common if their logs are equal. This module is pure.

That is each visible object's incarnation, generation and values with their stamps. Everything else
may differ: statuses wait in memory, each node drops tombstones and clock-skew flags by itself,
parked records are not shown, and a member of 2026.12.6 does not store lost edits.
Secrets are hashed as plaintext, whatever key seals them on disk.
Events are not replicated, so they are not compared.
"""

from __future__ import annotations

from collections.abc import Mapping
from hashlib import blake2b
from typing import Any

import orjson

from edgek.cluster.replication.log import Position
from edgek.cluster.replication.registers import LOST, decode_record
from edgek.cluster.replication.wire import HASH_BYTES


def of_logs(positions: Mapping[str, Position]) -> str:
    return _hash({origin: at.head.hex() for origin, at in positions.items() if at.seq})


def of_record(body: bytes) -> str:
    record = decode_record(body)
    registers = {
        name: [(value, *stamp) for value, stamp in register.versions()]
        for name, register in record.registers.items()
        if name not in ("status", LOST)
    }
    return _hash((record.uid, record.born, record.generation, registers))


def of_page(hashes: Mapping[bytes, str], *, more: bool) -> str:
    """One hash for some objects' hashes, by key, and for whether further objects follow."""
    return _hash((more, [(key.hex(), value) for key, value in hashes.items()]))


def _hash(value: Any) -> str:
    data = orjson.dumps(value, option=orjson.OPT_SORT_KEYS)
    return blake2b(data, digest_size=HASH_BYTES).hexdigest()
