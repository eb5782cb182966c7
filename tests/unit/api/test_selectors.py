"""Selectors and times: what people type, and what Kubernetes means by it."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta, timezone

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.core import Event, Node
from edgek.api.machinery import times
from edgek.api.meta import LabelSelector, LabelSelectorRequirement
from edgek.api.pod import Pod
from edgek.api.selectors import (
    SELECTOR_CHARS_MAX,
    matches,
    parse_field_selector,
    parse_label_selector,
    selector_text,
)
from edgek.errors import BadRequest

LABELS = {"app": "web", "tier": "front", "n": "5"}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", True),
        ("  ", True),
        ("app=web", True),
        ("app==web", True),
        ("app = web", True),
        ("app=db", False),
        ("app!=db", True),
        ("app!=web", False),
        ("none!=x", True),
        ("app", True),
        ("none", False),
        ("!none", True),
        ("!app", False),
        ("app in (web, db)", True),
        ("app in (db)", False),
        ("app notin (db,x)", True),
        ("none notin (x)", True),
        ("app notin (web)", False),
        ("app=", False),
        ("n>4", True),
        ("n<5", False),
        ("none>1", False),
        ("app>1", False),
        ("app=web,tier in (front,back),!none", True),
        ("app=web,tier=back", False),
        ("example.com/app=web", False),
    ],
)
def test_label_selectors(text, expected):
    query = parse_label_selector(text)
    assert query({"metadata": {"labels": LABELS}}) is expected
    again = parse_label_selector(selector_text(LabelSelector(match_expressions=query.requirements)))
    assert again.matches(LABELS) is expected


def test_a_document_without_labels():
    assert not parse_label_selector("app")({"metadata": {}})
    assert parse_label_selector("!app")({"metadata": {"labels": None}})


@pytest.mark.parametrize(
    "text", ["a=b=c", "a in (b", "a in b", "-a", "a,,b", "a=b,", "=b", "a in ()x", "ä=1", "a b"]
)
def test_label_selectors_that_are_none(text):
    with pytest.raises(BadRequest, match="label selector"):
        parse_label_selector(text)


@pytest.mark.parametrize(
    "text", ["a in (" + " ," * 4000 + "!)", "a in (" + "a," * 4000, "(" * 8000, "," * 8000]
)
def test_a_long_selector_is_refused_at_once(text):
    """Blanks around commas can be matched in many ways: one of these would take years."""
    with pytest.raises(BadRequest, match="label selector"):
        parse_label_selector(text)


def test_commas_in_parentheses_part_values_only():
    query = parse_label_selector("a in ( b , c ),d notin (),!e")
    assert query.matches({"a": "c", "d": "x"})
    assert not query.matches({"a": "c", "d": ""})
    assert not query.matches({"a": "d"})


@given(st.text(max_size=60))
def test_any_text_is_a_selector_or_a_bad_request(text):
    for parse in (parse_label_selector, parse_field_selector):
        try:
            query = parse(text)
        except BadRequest:
            continue
        assert query({"metadata": {}}) in (True, False)


def test_selectors_are_bounded():
    with pytest.raises(BadRequest, match="longer"):
        parse_label_selector("a," * SELECTOR_CHARS_MAX)
    with pytest.raises(BadRequest, match="longer"):
        parse_field_selector("a=b," * SELECTOR_CHARS_MAX)


def test_typed_selectors():
    expressions = (
        LabelSelectorRequirement(key="app", operator="In", values=("web", "db")),
        LabelSelectorRequirement(key="none", operator="DoesNotExist"),
    )
    selector = LabelSelector(match_labels={"tier": "front"}, match_expressions=expressions)
    assert matches(selector, LABELS)
    assert not matches(selector, {**LABELS, "none": ""})
    assert matches(LabelSelector(), {})
    assert matches({}, {})
    assert matches({"app": "web"}, LABELS)
    assert not matches(None, {})
    assert selector_text(selector) == "tier=front,app in (db,web),!none"
    assert selector_text({"b": "2", "a": "1"}) == "a=1,b=2"
    assert selector_text(None) == ""


def test_field_selectors():
    doc = {"metadata": {"name": "p"}, "spec": {"nodeName": "n1"}, "status": {"ready": True}}
    assert parse_field_selector("metadata.name=p,spec.nodeName!=n2")(doc)
    assert not parse_field_selector("metadata.name=q")(doc)
    assert parse_field_selector("spec.other=")(doc)
    assert parse_field_selector("status.ready=true")(doc)
    assert parse_field_selector(None)(doc)
    query = parse_field_selector("metadata.name=p,metadata.namespace!=x")
    assert query.value_of("metadata.name") == "p"
    assert query.value_of("metadata.namespace") is None


def test_a_field_that_the_kind_does_not_have_is_refused_by_name():
    with pytest.raises(BadRequest, match="nodeName"):
        parse_field_selector("spec.nodename=x", Pod)
    with pytest.raises(BadRequest, match="not a scalar"):
        parse_field_selector("spec.containers=x", Pod)
    with pytest.raises(BadRequest, match="no field"):
        parse_field_selector("metadata.name.x=x", Pod)
    parse_field_selector("status.phase!=Running,status.podIP=1.2.3.4", Pod)
    parse_field_selector("involvedObject.name=x,involvedObject.kind=Pod,type!=Normal", Event)


# --- times ----------------------------------------------------------------------------------


def test_times():
    moment = datetime(2026, 11, 23, 5, 23, 7, 999999, tzinfo=timezone(timedelta(hours=1)))
    assert times.to_wire(moment) == "2026-11-23T04:23:07Z"
    assert times.from_wire("2026-11-23T05:23:07.9+01:00") == datetime(
        2026, 11, 23, 4, 23, 7, tzinfo=UTC
    )
    assert times.from_wire("2026-11-23t05:23:07z").hour == 5
    assert times.epoch_to_wire(0.9) == "1970-01-01T00:00:00Z"
    assert times.to_epoch(times.from_epoch(1234.5)) == 1234.0


@given(st.integers(-62135596800, 253402300799))
def test_every_second_comes_back(seconds):
    moment = times.from_epoch(seconds)
    assert times.from_wire(times.to_wire(moment)) == moment
    assert times.to_epoch(moment) == seconds


@pytest.mark.parametrize(
    "text",
    ["", "now", "2026-11-23", "20261123T052307Z", "2026-11-23T05:23:07", "2026-13-01T00:00:00Z",
     "2026-11-23T25:00:00Z", "0001-01-01T00:00:00+05:00", "2026-11-23 05:23:07Z"],
)  # fmt: skip
def test_what_is_no_time(text):
    with pytest.raises(ValueError, match="expected a time"):
        times.from_wire(text)


@pytest.mark.parametrize("seconds", [1e18, -1e18, float("inf"), float("nan")])
def test_seconds_outside_of_the_calendar(seconds):
    with pytest.raises(ValueError, match="expected seconds"):
        times.from_epoch(seconds)


def test_a_field_that_is_not_said_is_false():
    open_, closed = {"spec": {}}, {"spec": {"unschedulable": True}}
    for text, wanted in (("=false", [open_]), ("!=false", [closed]), ("=true", [closed])):
        asked = parse_field_selector(f"spec.unschedulable{text}", Node)
        assert [doc for doc in (open_, closed) if asked(doc)] == wanted
