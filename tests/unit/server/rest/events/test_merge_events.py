"""What another node says of its Events: what is believed, the order, the bounds, the warning."""

from contextlib import suppress

import orjson
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.registry import KINDS
from edgek.errors import PeerUnavailable
from edgek.server.rest.events import merge_events
from edgek.server.rest.events.merge_events import (
    Gathered,
    SeenEvents,
    is_event,
    newest,
    read_answer,
    read_line,
)
from edgek.status.behaviours.registry import behaviour_of
from edgek.status.printers import tables
from edgek.status.printers.texttable import Style, TextTable

JSON = st.recursive(
    st.none() | st.booleans() | st.integers(-5, 10**12) | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner),
    max_leaves=8,
)


def event(name="a.1", at="2026-11-25T04:00:00Z", **fields):
    return {
        "metadata": {"name": name, "namespace": "default"}, "type": "Normal", "reason": "Pulled",
        "message": "got it", "lastTimestamp": at, "firstTimestamp": at, "count": 1,
        "involvedObject": {"kind": "Pod", "name": "web"},
        "source": {"component": "kubelet", "host": "n2"}, **fields,
    }  # fmt: skip


def body(*items):
    return orjson.dumps({"items": list(items)})


def test_events_come_in_the_order_of_time_and_say_what_they_are():
    told = read_answer(body(event("b", "2026-11-25T04:00:09Z"), event("a")))
    assert [e["metadata"]["name"] for e in told] == ["a", "b"]
    assert {e["kind"] for e in told} == {"Event"}


def test_one_event_of_two_nodes_is_told_twice():
    ours, theirs = event(), event(source={"component": "kubelet", "host": "n3"})
    assert newest([ours, theirs], 10) == [ours, theirs]


def test_the_newest_are_kept(monkeypatch):
    monkeypatch.setattr(merge_events, "NODE_EVENTS_MAX", 3)
    told = read_answer(body(*(event(f"e{n}", f"2026-11-25T04:00:{n:02}Z") for n in range(9))))
    assert [e["metadata"]["name"] for e in told] == ["e6", "e7", "e8"]


@pytest.mark.parametrize("broken", [
    {"metadata": None}, {"metadata": {"name": "x"}}, {"metadata": {"name": "", "namespace": "d"}},
    {"count": "3"}, {"count": True}, {"message": 7}, {"lastTimestamp": 1.5}, {"source": ["n2"]},
    {"involvedObject": {"kind": {}}}, {"kind": "Pod"},
])  # fmt: skip
def test_what_is_no_event_is_left_out(broken):
    assert is_event(event())
    assert read_answer(body(event("good"), event(**broken))) == [
        {"apiVersion": "v1", "kind": "Event", **event("good")}
    ]


@pytest.mark.parametrize("nonsense", [b"", b"<html>", b"[]", b"7", b'{"items": {}}', b"\xff{}"])
def test_what_is_no_list_is_an_error(nonsense):
    with pytest.raises(PeerUnavailable):
        read_answer(nonsense)


@given(st.lists(JSON | st.builds(lambda k, v: event(**{k: v}), st.sampled_from([
    "metadata", "count", "type", "message", "lastTimestamp", "source", "involvedObject", "kind",
    "reason", "firstTimestamp",
]), JSON), max_size=4))  # fmt: skip
def test_whatever_is_believed_can_be_shown(items):
    told = read_answer(orjson.dumps({"items": items}))
    kind = KINDS.by_name["Event"]
    TextTable(
        kind, behaviour_of(kind).columns, Style(wide=True, hosts=True, namespaces=True, labels=True)
    ).render(told, 0.0)
    tables.table(behaviour_of(kind).columns, told, 0.0)


@given(st.binary(max_size=200))
def test_any_bytes_are_read_or_refused(data):
    with suppress(PeerUnavailable):
        read_answer(data)


def test_silent_nodes_are_named_but_not_without_end():
    assert Gathered().headers() == ()
    some = Gathered(silent=(("n2", 'said "no"\r\nx: y'), ("n3", "no answer in 1 s")))
    ((name, said),) = some.headers()
    assert name == "warning"
    assert said == "299 - \"no events from n2 (said 'no'??x: y), n3 (no answer in 1 s)\""
    many = Gathered(silent=tuple((f"n{n}", "w" * 9999) for n in range(100)))
    assert many.warning().endswith(", 92 more")
    assert len(many.warning()) < 2000


def test_a_table_for_people_names_the_node():
    table = TextTable(
        KINDS.by_name["Event"], behaviour_of(KINDS.by_name["Event"]).columns, Style(hosts=True)
    ).render([event()], 0.0)
    head, row = (line.split() for line in table.splitlines())
    assert head[-2:] == ["NODE", "MESSAGE"]
    assert row[-3:] == ["n2", "got", "it"]


def line(type_="ADDED", **fields):
    return orjson.dumps({"type": type_, "object": event(**fields)})


def test_lines_of_a_watch():
    assert read_line(line()) == {"apiVersion": "v1", "kind": "Event", **event()}
    assert read_line(line("DELETED")) is None
    for noise in (b"", b"[]", b"{", b'{"type":"ADDED"}', b'{"type":[],"object":{}}', b"\xff"):
        assert read_line(noise) is None


BROKEN = st.builds(
    lambda field, value: {"type": "ADDED", "object": event(**{field: value})},
    st.sampled_from(["metadata", "kind", "count", "source"]), JSON,
)  # fmt: skip


@given(JSON | BROKEN)
def test_any_line_is_read_or_passed_over(said):
    doc = read_line(orjson.dumps(said))
    assert doc is None or SeenEvents().is_new(doc)


def test_an_event_is_told_once_and_again_when_it_happened_again(monkeypatch):
    monkeypatch.setattr(merge_events, "SEEN_MAX", 2)
    told = SeenEvents([event("a")])
    assert not told.is_new(event("a"))
    assert told.is_new(event("a", count=2))
    assert told.is_new(event("a", source={"host": "n9"}))
    assert told.is_new(event("b"))  # now the oldest is forgotten
    assert told.is_new(event("a", count=2))


def test_events_of_one_second_stay_in_the_order_of_their_host():
    docs = [event(name) for name in "abc"]
    for doc, revision in zip(docs, ("101", "99", "100"), strict=True):
        doc["metadata"]["resourceVersion"] = revision
    assert [d["metadata"]["name"] for d in newest(docs, 3)] == ["b", "c", "a"]
