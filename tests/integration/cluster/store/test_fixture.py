"""Every store format that ever was is opened by today's code."""

from __future__ import annotations

import json
from base64 import b64decode
from typing import Any

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.log import decode_entry, verify
from edgek.cluster.replication.registers import conflicts, decode_record
from edgek.cluster.store import layout
from edgek.cluster.store.api import Create, EventType, PutEvent, Revision, Scale
from edgek.cluster.store.disk.lmdb import open_store
from edgek.cluster.store.history import REVISION_BLOCK, Meta
from edgek.config import Config
from tests.integration.cluster.store.dumps import FIXTURES, restore
from tests.support.storefixture import highest_level

VERSIONS = sorted(p.name for p in FIXTURES.iterdir() if p.is_dir())


def test_the_current_format_has_its_fixture():
    assert f"v{highest_level()}" in VERSIONS


@pytest.mark.parametrize("version", VERSIONS)
async def test_it_opens_and_shows_what_it_held(tmp_path, version):
    fixture: dict[str, Any] = json.loads((FIXTURES / version / "dump.json").read_text())
    expected = fixture["expected"]
    restore(fixture["databases"], tmp_path / "store")
    config = Config(node_name="n1", state_dir=tmp_path)
    ids = {"cluster_id": expected["cluster"], "node_key": expected["nodeKey"]}
    async with open_store(config, **ids) as store:
        assert f"v{store.level}" == version
        for kind, docs in expected["kinds"].items():
            assert list(store.list(kind).docs) == docs
        assert store.revision() == expected["revision"] + REVISION_BLOCK - (
            layout.local(expected["revision"], store._prefix) or 0
        )  # it was never closed: as after a crash
        with store.watch(since=Revision(store._prefix)) as watch:
            events = await watch.batch()
        assert [e.type for e in events].count(EventType.DELETED) == 2
        web = ObjectKey("Deployment", "default", "web")
        assert events[0].key == web
        assert events[0].doc["spec"]["replicas"] == 2

        gone = ObjectKey("ConfigMap", "default", "gone")
        dead = next(e.doc for e in events if e.type is EventType.DELETED and e.key == gone)
        assert store.tombstoned(dead["metadata"]["uid"])
        (again, scaled, counted) = await store.commit(
            [
                Create(gone, {"data": {}}),
                Scale(web, 6),
                PutEvent(ObjectKey("Event", "default", "web.1"), {"reason": "Scaled"}),
            ]
        )
        assert again.doc["metadata"]["uid"] != dead["metadata"]["uid"]
        assert scaled.doc["spec"]["replicas"] == 6
        assert counted.doc["count"] == 3


@pytest.mark.parametrize("version", VERSIONS)
def test_its_chain_verifies_and_its_conflicts_are_shown(version):
    fixture = json.loads((FIXTURES / version / "dump.json").read_text())
    dbs = {
        name: [(b64decode(k), b64decode(v)) for k, v in rows]
        for name, rows in fixture["databases"].items()
    }
    meta = Meta.load(dict(dbs["meta"])[b"state"])
    entries = [(layout.from_u64(k[-8:]), decode_entry(v)) for k, v in dbs["replication"]]
    assert verify(entries, meta.base_seq, meta.base_hash) == meta.head
    web = dict(dbs["records"])[b"Deployment\0default\0web"]
    record = decode_record(layout.decode_record_value(web)[2])
    (conflict,) = conflicts(record)
    assert (conflict.register, conflict.kept.value, conflict.lost.value) == ("scale", 5, 9)
    assert record.suspects == {conflict.lost.stamp}
    assert record.registers["spec"].replaced == {"ffffffffffffffff.3": 11}
