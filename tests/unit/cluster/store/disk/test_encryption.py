"""Which rows are sealed, and that only their own key and place open them."""

from __future__ import annotations

import json

import pytest

from edgek.cluster.replication import log
from edgek.cluster.store import layout
from edgek.cluster.store.api import EventType
from edgek.cluster.store.disk.encryption import SEALED, Seal, SealedReader, SealedTxn, reseal
from edgek.errors import StoreUnavailable
from tests.fakes.store import MemoryTxn
from tests.support.paths import FIXTURES

A, B = b"a" * 32, b"b" * 32
SECRET, OTHER = b"Secret\0default\0db", b"SecretSanta\0default\0db"
BODY = b'{"hunter2":1}'


def rows(key: bytes, n: int = 7) -> dict[str, tuple[bytes, bytes]]:
    """One of every database that holds objects, as revision and seq `n`."""
    return {
        layout.RECORDS: (key, layout.encode_record_value(n, n, BODY)),
        layout.PARKED: (key, b"\1" + BODY),
        layout.LOG: (layout.u64(n), layout.encode_log_entry(EventType.ADDED, 0, 0, key, BODY)),
        layout.REPLICATION: (b"o" * 12 + layout.u64(n), log.append(log.GENESIS, n, key, BODY)[1]),
    }


class Below(MemoryTxn):
    def close(self) -> None:
        pass


def test_every_row_of_a_secret_is_sealed_and_comes_back():
    below, seal = Below(), Seal([A])
    txn = SealedTxn(below, seal)
    for db, (key, value) in rows(SECRET).items():
        txn.put_many(db, [(key, value)])
        raw = below.get(db, key)
        assert raw.startswith(SEALED)
        assert b"hunter2" not in raw
        assert SealedReader(below, seal).get(db, key) == value
        assert list(SealedReader(below, seal).range(db, b"", b"\xff" * 20)) == [(key, value)]
        txn.put(db, key, value)
        assert below.get(db, key) != raw  # another nonce


def test_rows_of_every_form_that_ever_was_open():
    fixtures = FIXTURES / "store"
    for path in (found := list(fixtures.glob("sealed-*.json"))):
        vector = json.loads(path.read_text())
        seal = Seal([bytes.fromhex(vector["key"])])
        plain = seal.open(
            vector["database"], vector["row"].encode(), bytes.fromhex(vector["sealed"])
        )
        assert plain == bytes.fromhex(vector["plain"])
    assert found


def test_nothing_else_is_touched():
    below = Below()
    txn = SealedTxn(below, Seal([A]))
    for db, (key, value) in rows(OTHER).items():
        txn.put(db, key, value)
        assert below.get(db, key) == txn.get(db, key) == value


def test_a_row_opens_at_its_own_place_only():
    seal = Seal([A])
    key, value = rows(SECRET)[layout.RECORDS]
    raw = seal.close(layout.RECORDS, key, value)
    assert seal.open(layout.RECORDS, key, raw) == value
    moved = [(layout.PARKED, key, raw), (layout.RECORDS, key + b"2", raw)]
    other = [raw[:i] + bytes([raw[i] ^ 1]) + raw[i + 1 :] for i in (15, 25, len(raw) - 1)]
    changed = [(layout.RECORDS, key, data) for data in other]
    for db, at, data in moved + changed:
        with pytest.raises(StoreUnavailable, match="failed its integrity check"):
            seal.open(db, at, data)


def test_a_missing_key_is_reported_with_a_remedy():
    key, value = rows(SECRET)[layout.RECORDS]
    raw = Seal([A]).close(layout.RECORDS, key, value)
    with pytest.raises(StoreUnavailable, match="encrypts its Secrets is missing") as caught:
        Seal([B]).open(layout.RECORDS, key, raw)
    assert "secrets.key" in caught.value.hint


def test_another_key_seals_everything_anew_once():
    below = Below()
    for db, (key, value) in (*rows(SECRET).items(), *rows(OTHER, 8).items()):
        below.put(db, key, value)
    assert reseal(SealedTxn(below, Seal([A])), Seal([A]))  # what an older edgek wrote
    assert not reseal(SealedTxn(below, Seal([A])), Seal([A]))
    assert reseal(SealedTxn(below, Seal([B, A])), Seal([B, A]))
    seal = Seal([B])  # the old one may go
    assert not reseal(SealedTxn(below, seal), seal)
    for db in rows(SECRET):
        pairs = list(below.range(db, b"", b"\xff" * 20))
        assert [v.startswith(SEALED) for _, v in pairs].count(True) == 1
        assert all(b"hunter2" in v for _, v in SealedReader(below, seal).range(db, b"", b"\xff"))
