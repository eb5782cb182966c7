"""Documents and objects for the tests of edgek/api.

Generated objects of every kind have the shape of the typed classes and values of the right type;
they need not be valid (a name may be empty): what the codec promises, it promises for all.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, get_args, get_origin

import attrs
import pytest
from hypothesis import strategies as st

from edgek.api.decoding.decode import admit
from edgek.api.duration import Duration
from edgek.api.machinery import fields
from edgek.api.meta import Object
from edgek.api.quantity import Quantity
from edgek.api.registry import KINDS
from edgek.errors import Invalid

TEXT = st.text(st.characters(exclude_categories=["Cs"]), max_size=12)
INTEGERS = st.integers(-(2**63), 2**63 - 1)
TIMES = st.datetimes(datetime(1000, 1, 1), datetime(9000, 1, 1), timezones=st.just(UTC)).map(
    lambda t: t.replace(microsecond=0)
)
QUANTITIES = st.from_regex(
    r"\A[+-]?[0-9]{1,24}(\.[0-9]{0,24})?(n|u|m|k|M|E|Ki|Gi|Ei|[eE][+-]?[0-9]{1,2})?\Z"
).map(Quantity.parse)
DURATIONS = st.from_regex(r"\A([0-9]{1,9}(ms|s|m|h)){1,4}\Z").map(Duration.parse)
JSON = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**70), 2**70) | st.floats() | TEXT,
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(TEXT, inner, max_size=4),
    max_leaves=20,
)


def value(of: Any) -> st.SearchStrategy[Any]:
    if get_origin(of) is tuple:
        return st.lists(value(get_args(of)[0]), max_size=2).map(tuple)
    if get_origin(of) is Mapping:
        return st.dictionaries(TEXT, value(get_args(of)[1]), max_size=2)
    if set(get_args(of)) == {int, str}:
        return INTEGERS | TEXT
    plain = {
        str: TEXT, int: INTEGERS, bool: st.booleans(), Quantity: QUANTITIES, datetime: TIMES,
        Duration: DURATIONS,
    }  # fmt: skip
    return plain[of] if of in plain else st.deferred(lambda: instance(of))


def instance(cls: type) -> st.SearchStrategy[Any]:
    """An object of the class; optional fields are mostly left out, so that trees stay small."""
    assert attrs.has(cls)
    required, optional = {}, {}
    for field in fields.table(cls):
        values, default = value(field.type), attrs.fields_dict(cls)[field.name].default
        if isinstance(default, str) and default:  # As in Kubernetes, "" stands for the default.
            values = values.filter(bool)
        (required if field.required else optional)[field.name] = values
    return st.fixed_dictionaries(required, optional=optional).map(lambda said: cls(**said))


def objects() -> st.SearchStrategy[Object]:
    return st.sampled_from([k.cls for k in KINDS.kinds]).flatmap(instance)


# --- documents written by hand ---------------------------------------------------------------


def obj(kind: str, name: str = "x", **top: Any) -> dict[str, Any]:
    row = KINDS.by_name[kind]
    meta = {"name": name} | ({"namespace": "default"} if row.namespaced else {})
    return {"apiVersion": row.api_version, "kind": kind, "metadata": meta, **top}


def container(**said: Any) -> dict[str, Any]:
    return {"name": "c", "image": "localhost/i:1", **said}


def pod(*containers: dict[str, Any], **spec: Any) -> dict[str, Any]:
    return obj("Pod", spec={"containers": list(containers) or [container()], **spec})


def deployment(**spec: Any) -> dict[str, Any]:
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container()]}}
    return obj(
        "Deployment", spec={"selector": {"matchLabels": labels}, "template": template, **spec}
    )


def service(*ports: dict[str, Any], **spec: Any) -> dict[str, Any]:
    return obj("Service", spec={"selector": {"app": "web"}, "ports": list(ports or [{"port": 80}]),
                                **spec})  # fmt: skip


def refused(doc: dict[str, Any], old: dict[str, Any] | None = None) -> dict[str, str]:
    """path -> message of everything that is wrong."""
    with pytest.raises(Invalid) as caught:
        admit(doc, create=old is None, old=old)
    return {e.path: e.message for e in caught.value.errors}


def one_refusal(doc: dict[str, Any], path: str, part: str) -> None:
    found = refused(doc)
    assert list(found) == [path]
    assert part in found[path]
