"""Documents into registers and back: nothing shared is changed, nothing is lost."""

from __future__ import annotations

import copy
import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.cluster.replication.registers import ObjectRecord, Register, WriteStamp, encode
from edgek.cluster.store import layout
from edgek.cluster.store.documents import lay, lift, materialise, shape_of, split, timestamp
from edgek.errors import BadRequest, StoreUnavailable

values = st.none() | st.booleans() | st.integers(-5, 5) | st.text(max_size=3)
fields = st.text("abc.*", max_size=2)
json = st.recursive(
    values,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(fields, inner),
    max_leaves=8,
)
string_maps = st.dictionaries(
    st.sampled_from(["a", "b/c", "d.e/f"]), st.text(max_size=3), max_size=3
)


@st.composite
def documents(draw) -> dict:
    kind = draw(st.sampled_from(KINDS.kinds))
    ports = draw(st.lists(st.fixed_dictionaries({"port": st.integers()}), max_size=3))
    spec = draw(st.dictionaries(st.text("xyz", max_size=2), json, max_size=3))
    for name, value in (("replicas", 3), ("nodeName", "n1"), ("clusterIP", "10.43.0.9")):
        if draw(st.booleans()):
            spec[name] = value
    if draw(st.booleans()):
        spec["ports"] = [{**p, "nodePort": 30000 + i} for i, p in enumerate(ports)]
    meta = {"name": "x", "labels": draw(string_maps), "annotations": draw(string_maps)}
    meta["finalizers"] = draw(st.lists(st.sampled_from("fg"), unique=True))
    return {"kind": kind.name, "metadata": meta, "spec": spec, "extra": draw(json)}


@given(documents())
def test_what_goes_in_comes_out(doc):
    before = copy.deepcopy(doc)
    shape = shape_of(doc["kind"])
    assert shape is not None
    parts = split(doc, shape)
    stamp = WriteStamp(1, 0, "a", 1, 1)
    registers = {"spec": parts.payload, "scale": parts.scale, "binding": parts.binding or None}
    registers |= {f"labels/{k}": v for k, v in parts.labels.items()}
    registers |= {f"annotations/{k}": v for k, v in parts.annotations.items()}
    registers |= {f"finalizers/{f}": True for f in parts.finalizers}
    registers |= {f"allocation/{p}": v for p, v in parts.allocation.items()}
    stamped = {n: Register(v, stamp) for n, v in registers.items()}
    record = ObjectRecord("u", 0, "2026-01-01T00:00:00Z", {"a.1": 1}, stamped)
    out = materialise(ObjectKey(doc["kind"], "", "x"), record, 7)
    assert out["spec"] == doc["spec"]
    assert out["extra"] == doc["extra"]
    for part in ("labels", "annotations", "finalizers"):
        assert out["metadata"].get(part) == (doc["metadata"][part] or None)
    assert doc == before
    assert split(out, shape)[:-1] == parts[:-1]


steps = st.lists(st.sampled_from(["a", "b", "*"]), max_size=2)


@given(json, st.builds(lambda head, last: [*head, last], steps, st.sampled_from(["a", "b"])))
def test_lift_takes_out_what_lay_puts_back(root, path):
    before = copy.deepcopy(root)
    out: dict = {}
    rest = lift(root, tuple(path), out)
    assert root == before
    for place, value in out.items():
        rest = lay(rest, place.split("."), value)
    again: dict = {}
    lift(rest, tuple(path), again)
    assert again == out


def test_a_kind_of_a_newer_edgek_is_shown_as_it_stands():
    stamp = WriteStamp(1, 0, "a", 1, 1)
    record = ObjectRecord("u", 0, "t", {}, {"spec": Register({"spec": {"replicas": 1}}, stamp)})
    doc = materialise(ObjectKey("Martian", "default", "x"), record, 7)
    assert doc["spec"] == {"replicas": 1}


def test_allocations_are_known_by_their_paths():
    shape = shape_of("Service")
    assert shape is not None
    assert shape.allocates("spec.ports.12.nodePort")
    assert not shape.allocates("spec.ports.x.nodePort")
    assert not shape.allocates("spec.ports.0")
    assert shape_of("Martian") is None


@pytest.mark.parametrize(
    "key",
    [
        ObjectKey("Pod", "default", ""),
        ObjectKey("Pod", "a\0b", "x"),
        ObjectKey("Pod", "default", "ü" * 300),
    ],
)
def test_impossible_keys_are_refused(key):
    with pytest.raises(BadRequest):
        layout.encode_key(key)


@given(st.lists(st.tuples(st.text("ab-.", max_size=3), st.text("ab-.", min_size=1, max_size=3))))
def test_keys_sort_as_namespaces_and_names_do(pairs):
    keys = [ObjectKey("Pod", ns, name) for ns, name in pairs]
    encoded = sorted(layout.encode_key(k) for k in keys)
    assert [layout.decode_key(k) for k in encoded] == sorted(keys)


def test_a_prefix_is_never_zero_and_never_another_epochs():
    prefixes = {layout.revision_prefix("a" * 16, epoch) for epoch in range(100)}
    assert len(prefixes) == 100
    assert 0 not in prefixes
    assert all(p < 1 << 63 and p & layout.REVISION_MAX == 0 for p in prefixes)


@pytest.mark.parametrize(
    "read",
    [
        layout.decode_record_value,
        layout.decode_log_entry,
        layout.decode_deletion,
        lambda data: layout.decode_json(data, "it"),
    ],
)
def test_every_value_of_a_newer_format_is_refused(read):
    with pytest.raises(StoreUnavailable, match="format 2") as caught:
        read(b"\x02" + bytes(64))
    assert caught.value.hint


def test_times_are_written_as_kubernetes_writes_them():
    assert timestamp(1_790_000_000.9) == "2026-09-21T14:13:20Z"
    assert timestamp(0.0) == "1970-01-01T00:00:00Z"


def test_an_encoded_record_holds_no_more_memory_than_it_is_long():
    record = ObjectRecord(
        "u", 0, "", {}, {"spec": Register({"a": "b" * 200}, WriteStamp(1, 0, "n", 1, 1))}
    )
    tracemalloc.start()
    try:
        bodies = [encode(record) for _ in range(1000)]
        held, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert held < 2 * sum(map(len, bodies))
