"""The typed classes, the registry and the tables about them agree with each other."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from decimal import Decimal
from fractions import Fraction
from typing import Any, get_args, get_origin

import attrs
import pytest
from hypothesis import given

from edgek.api import core, meta, pod
from edgek.api.machinery import fields, unsupported
from edgek.api.meta import PRIMITIVE, Condition, get_condition, set_condition
from edgek.api.quantity import Quantity
from edgek.api.registry import KINDS
from edgek.api.schema.facts import types_in
from tests.support.objects.apikit import QUANTITIES

CLASSES = {cls.__name__: cls for kind in KINDS.kinds for _, cls in types_in(kind.cls)}


def test_no_field_is_both_typed_and_refused():
    for name, cls in CLASSES.items():
        refused = unsupported.reasons(cls)
        assert not refused.keys() & set(fields.wire_names(cls)), name
        assert all(refused.values())
    assert not unsupported.KINDS.keys() & KINDS.by_name.keys()


def test_only_refused_fields_have_harmless_values():
    for cls in CLASSES.values():
        harmless = unsupported.ignored_values(cls)
        assert harmless.keys() <= unsupported.reasons(cls).keys()
        for field, values in harmless.items():
            samples = (v() if isinstance(v, type) else v for v in values)
            assert all(unsupported.is_ignored(cls, field, v) for v in samples)
    assert not unsupported.is_ignored(pod.PodSpec, "hostIPC", True)
    assert not unsupported.is_ignored(pod.PodSpec, "hostIPC", 0)
    assert unsupported.is_ignored(pod.PodSpec, "hostIPC", None)
    assert not unsupported.is_ignored(pod.PodSpec, "noSuchField", None)


def test_merge_keys_are_fields():
    keys = [(f.type, f.merge_key) for cls in CLASSES.values() for f in fields.table(cls)]
    assert (tuple[Condition, ...], "type") in keys
    for of, key in (row for row in keys if row[1] is not None):
        assert get_origin(of) is tuple
        inner = get_args(of)[0]
        assert inner is str if key == PRIMITIVE else key in fields.by_wire(inner)


def test_the_registers_of_the_registry_are_fields():
    for kind in KINDS.kinds:
        assert ("status" in fields.by_wire(kind.cls)) is kind.status, kind.name
        for path in (
            *kind.payload,
            *kind.binding,
            *kind.allocation,
            *["spec.replicas"] * kind.scale,
        ):
            _walk(kind.cls, path.split("."))


def _walk(of: Any, path: list[str]) -> None:
    for step in path:
        of = get_args(of)[0] if step == "*" else fields.by_wire(of)[step].type


def test_every_payload_field_belongs_to_a_register():
    for kind in KINDS.kinds:
        registers = {"metadata", "status", *(p.partition(".")[0] for p in kind.payload)}
        write_only = {"stringData"}
        assert set(fields.by_wire(kind.cls)) - write_only <= registers | {"spec"}, kind.name


@pytest.mark.parametrize(
    ("word", "name"),
    [
        ("po", "Pod"), ("pods", "Pod"), ("POD", "Pod"), ("deploy", "Deployment"),
        ("deployments.apps", "Deployment"), ("deploy.apps", "Deployment"), ("svc", "Service"),
        ("cm", "ConfigMap"), ("pods.apps", None), ("nothing", None), ("", None),
    ],
)  # fmt: skip
def test_finding_kinds(word, name):
    found = KINDS.find(word)
    assert (found.name if found else None) == name


def test_kinds_by_path():
    for kind in KINDS.kinds:
        assert KINDS.at(kind.group, kind.version, kind.plural) is kind
        assert KINDS.of(kind.cls) is kind
    assert KINDS.at("apps", "v1", "pods") is None


def test_wire_names():
    assert fields.camel("initial_delay_seconds") == "initialDelaySeconds"
    assert {"podIP", "podIPs", "hostIP"} <= set(fields.wire_names(pod.PodStatus))
    assert "clusterIPs" in fields.wire_names(core.ServiceSpec)
    assert fields.wire_names(pod.Pod)[:2] == ("apiVersion", "kind")


def test_paths():
    assert fields.item("data", "a-b_c") == "data.a-b_c"
    assert fields.item("data", "a.b") == "data[a.b]"
    assert fields.item("data", "") == "data[]"
    assert fields.item("", "x") == "x"
    assert fields.item("x", 3) == "x[3]"
    assert fields.join("a", "") == "a"
    assert fields.join("", "a") == "a"
    assert fields.join("a", "[0]") == "a[0]"


# --- quantities -----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("1", 1), ("250m", "0.25"), ("64Mi", 64 << 20), ("1.5Gi", 1610612736), (".5", "0.5"),
        ("5.", 5), ("+1", 1), ("-1k", -1000), ("1e3", 1000), ("1E-2", "0.01"), ("1E", 10**18),
        ("2Ei", 2 << 60), ("100n", "1e-7"), ("1u", "1e-6"), ("0", 0),
    ],
)  # fmt: skip
def test_quantities(text, value):
    quantity = Quantity.parse(text)
    assert quantity.value == Decimal(value)
    assert str(quantity) == text


@pytest.mark.parametrize(
    "text", ["", "m", "1 Gi", "1K", "1mi", "1e", "1e1000", "0x1", "1,5", "١", "1" * 100, "--1"]
)
def test_what_is_no_quantity(text):
    with pytest.raises(ValueError, match="expected a quantity"):
        Quantity.parse(text)


def test_quantities_are_equal_by_value():
    assert Quantity.parse("1") == Quantity.parse("1000m")
    assert hash(Quantity.parse("1")) == hash(Quantity.parse("1000m"))
    assert Quantity.parse("1Gi") > Quantity.parse("1G")
    assert Quantity.parse("1") != 1


def test_quantities_are_exact():
    long = Quantity.parse("9" * 24 + "." + "9" * 24 + "Ei")
    assert long.value == Fraction("9" * 24 + "." + "9" * 24) * 2**60
    assert Quantity.parse("1" + "0" * 20 + ".001Ki").milli == 1024 * 10**23 + 1024


@given(QUANTITIES, QUANTITIES)
def test_rounding_up(a, b):
    assert int(a) - 1 < a.value <= int(a)
    assert a.milli - 1 < Fraction(a.value) * 1000 <= a.milli
    assert (a < b) is (a.value < b.value)


# --- conditions -----------------------------------------------------------------------------


def test_a_condition_moves_only_when_its_status_does():
    t1, t2, t3 = (datetime(2026, 1, day, tzinfo=UTC) for day in (1, 2, 3))
    first = set_condition((), Condition(type="Ready", status="False", reason="A"), t1)
    assert first[0].last_transition_time == t1
    assert set_condition(first, Condition(type="Ready", status="False", reason="A"), t2) is first
    second = set_condition(first, Condition(type="Ready", status="False", reason="B"), t2)
    assert second[0].last_transition_time == t1
    both = set_condition(second, Condition(type="X", status="True"), t2)
    third = set_condition(both, Condition(type="Ready", status="True"), t3, update_time=True)
    assert [c.type for c in third] == ["Ready", "X"]
    assert third[0].last_transition_time == third[0].last_update_time == t3
    assert get_condition(third, "X") == both[1]
    assert get_condition(third, "Y") is None


def test_types_are_frozen():
    with pytest.raises(attrs.exceptions.FrozenInstanceError):
        pod.Pod().metadata = meta.ObjectMeta()
    assert isinstance(pod.Pod().metadata.labels, Mapping)
