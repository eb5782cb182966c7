"""Writes a store's raw bytes and what it must show: `python -m tests.support.storefixture FOLDER`.

Run once per format version or feature level, by the change that introduces it.
"""

from __future__ import annotations

import json
import sys
from base64 import b64encode
from pathlib import Path
from typing import Any

from edgek.api import levels, registry
from edgek.api.meta import ObjectKey
from edgek.cluster.replication.registers import WriteStamp, decode_record, encode, overwrite
from edgek.cluster.store import layout
from edgek.cluster.store.api import (
    Allocate,
    Apply,
    Bind,
    Create,
    Delete,
    PutEvent,
    PutStatus,
    Scale,
)
from tests.fakes.store import MemoryStore

CLUSTER, NODE, EPOCH = "fixture-cluster", "fixture-node-key", 7
WEB = ObjectKey("Deployment", "default", "web")
POD = ObjectKey("Pod", "default", "web-1")
SVC = ObjectKey("Service", "default", "web")
GONE = ObjectKey("ConfigMap", "default", "gone")
TWICE = ObjectKey("ConfigMap", "default", "twice")
HELD = ObjectKey("ConfigMap", "default", "held")
EVENT = ObjectKey("Event", "default", "web.1")
KINDS = (
    "Deployment",
    "Pod",
    "Service",
    "ConfigMap",
    "Event",
    "Node",
    "Notifier",
    "WorkloadPolicy",
    "RestorePoint",
    "ProjectHistory",
)


def highest_level() -> int:
    """The highest level that a kind or a field has, and therefore that a store can have."""
    tables = levels.POD_FIELDS, levels.TEMPLATE_FIELDS, *levels.KIND_FIELDS.values()
    fields = (level for table in tables for level in table.values())
    return max(*fields, *(kind.level for kind in registry.KINDS.kinds))


def build() -> MemoryStore:
    """One object of every kind of trouble."""
    store = MemoryStore(
        cluster_id=CLUSTER, node_key=NODE, epoch=EPOCH, clock=lambda: 1_790_000_000.25
    )
    spec = {"replicas": 2, "selector": {"matchLabels": {"a": "b"}}, "template": {"spec": {}}}
    store.commit_now(
        [
            Apply(WEB, {"metadata": {"labels": {"a": "b", "c": "d"}}, "spec": spec}),
            Create(GONE, {"data": {"k": "v"}}),
            Create(TWICE, {"data": {"k": "1"}}),
            Create(HELD, {"metadata": {"finalizers": ["x/y"]}, "data": {}}),
            Create(SVC, {"spec": {"ports": [{"port": 80}, {"port": 81}]}}),
            Create(POD, {"spec": {"containers": [{"name": "ü", "image": "i"}]}}),
        ]
    )
    store.commit_now([Apply(WEB, {"metadata": {"labels": {"a": "b"}}, "spec": spec})])
    store.commit_now([Scale(WEB, 5), Delete(GONE), Delete(TWICE)])
    store.commit_now([Create(TWICE, {"data": {"k": "2"}}), Delete(HELD, grace_s=30)])
    store.commit_now([PutStatus(WEB, {"replicas": 5}), PutEvent(EVENT, {"reason": "Scaled"})])
    store.commit_now(
        [
            Bind(POD, "n1"),
            Allocate(POD, {"status.podIP": "10.42.0.9"}),
            Allocate(SVC, {"spec.clusterIP": "10.43.0.7", "spec.ports.1.nodePort": 30081}),
        ]
    )
    store.commit_now([PutEvent(EVENT, {"reason": "Scaled"})])
    store.commit_now([PutStatus(POD, {"phase": "Running"}, durable=True)])
    tuned = {"securityContext": {"sysctls": [{"name": "net.ipv4.tcp_syncookies", "value": "1"}]}}
    store.commit_now([Create(ObjectKey("Pod", "default", "level-2"), {"spec": tuned})])
    selective = {"slack": {"url": {"name": "hook", "key": "url"}}, "namespaces": ["shop"]}
    store.commit_now([Create(ObjectKey("Notifier", "default", "level-3"), {"spec": selective})])
    waiver = {"targets": {"selector": {}}, "unprotected": ["/mnt/media"]}
    store.commit_now([Create(ObjectKey("WorkloadPolicy", "default", "level-4"), {"spec": waiver})])
    _add_restore_point(store)
    results = {"results": {"volume": "out", "claimName": "results", "folder": "fit/0"}}
    store.commit_now([Create(ObjectKey("Pod", "default", "level-7"), {"spec": results})])
    colon = {"volumes": [{"name": "port", "hostPath": {"path": "/dev/serial/by-path/usb-0:2"}}]}
    store.commit_now([Create(ObjectKey("Pod", "default", "level-8"), {"spec": colon})])
    _add_conflict(store)
    return store


def _add_restore_point(store: MemoryStore) -> None:
    image = {"image": "web:1", "digests": ["sha256:" + "1" * 64]}
    template = {"spec": {"containers": [{"name": "web", "image": "web:1"}]}}
    workloads = [{"kind": "Deployment", "name": "web", "template": template, "images": [image]}]
    point = {
        "takenAt": "2026-09-21T14:13:20Z",
        "reason": "BeforeUpdate",
        "claims": [{"name": "data", "uid": "claim-1", "node": "n1", "leftOut": ["media"]}],
        "workloads": workloads,
        "nextImages": [{"image": "web:2"}],
        "lacks": ["/mnt/media"],
    }
    history = ObjectKey("ProjectHistory", "default", "history")
    store.commit_now([Create(history, {"spec": {"workloads": workloads}})])
    store.commit_now([Create(ObjectKey("RestorePoint", "default", "level-5"), {"spec": point})])


def _add_conflict(store: MemoryStore) -> None:
    """What a merge with another node would leave: a lost sibling and a causal context."""
    txn = store._txn
    key = layout.encode_key(WEB)
    revision, created, body = layout.decode_record_value(txn.get(layout.RECORDS, key) or b"")
    record = decode_record(body)
    theirs = WriteStamp(1_790_000_000_300, 0, "f" * 16, 3, 12)
    lost = overwrite(None, 9, theirs)
    scale = record.registers["scale"]._replace(losers=lost.versions())
    spec = record.registers["spec"]._replace(replaced={"ffffffffffffffff.3": 11})
    registers = {**record.registers, "scale": scale, "spec": spec}
    changed = type(record)(
        record.uid, record.n, record.born, record.generations, registers, frozenset({theirs})
    )
    value = layout.encode_record_value(revision, created, encode(changed))
    txn.put(layout.RECORDS, key, value)


def expected(store: MemoryStore) -> dict[str, Any]:
    return {
        "cluster": CLUSTER,
        "nodeKey": NODE,
        "revision": store.revision(),
        "kinds": {kind: list(store.list(kind).docs) for kind in KINDS},
    }


def dump(store: MemoryStore) -> dict[str, list[list[str]]]:
    def text(data: bytes) -> str:
        return b64encode(data).decode()

    return {
        db: [[text(k), text(v)] for k, v in store._txn.range(db, b"", b"\xff" * 64)]
        for db in layout.DATABASES
    }


def main(folder: Path) -> None:
    store = build()
    folder.mkdir(parents=True)  # an existing one is never written again
    doc = {"expected": expected(store), "databases": dump(store)}
    (folder / "dump.json").write_text(json.dumps(doc, indent=1, ensure_ascii=False) + "\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
