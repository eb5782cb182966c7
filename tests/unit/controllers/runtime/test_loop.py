"""The retry policy of one controller's loop, and Events that count up instead of flooding."""

import logging
from types import SimpleNamespace

import pytest

from edgek.api.core import ConfigMap
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.cluster.cache.index import Index
from edgek.cluster.store.api import PutStatus, Replace
from edgek.controllers.runtime.events import (
    EVENT_BURST,
    EVENT_OBJECTS_MAX,
    EVENT_REFILL_S,
    MESSAGE_CHARS_MAX,
    Recorder,
)
from edgek.controllers.runtime.loop import (
    BUG_BASE_S,
    POISON_KEYS_MAX,
    REPEAT_DIGESTS_MAX,
    REPEAT_HOLD_MAX_S,
    REPEATS_MAX,
    WRITE_BURST,
    WRITE_REFILL_S,
    WRITERS_MAX,
    Loop,
    Repeats,
)
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result
from edgek.errors import Conflict, StoreUnavailable


def thing(name="a", uid="u"):
    return ConfigMap(metadata=ObjectMeta(name=name, namespace="d", uid=uid))


A, B = thing("a").key, thing("b").key


def loop(reconcile=lambda snapshot, key, now: DONE, *objects, keys_of=None, **how):
    index = Index()
    for obj in objects:
        index.put(obj)
    watches = {ConfigMap: keys_of or (lambda obj, _: (obj.key,))}
    return Loop(Controller("test", reconcile, watches), index, **how)


def once(lp, now):
    """Take, reconcile and settle one key; returns it."""
    key = lp.take(now)
    if key is not None:
        result = lp.reconcile(key, now, now)
        if result is not None:
            lp.succeeded(key, result, now)
        lp.finish(key, now)
    return key


def test_a_change_becomes_keys_of_new_and_previous():
    lp = loop(keys_of=lambda obj, _: (ObjectKey("X", "", obj.metadata.labels["to"]),))

    def labelled(to):
        return ConfigMap(metadata=ObjectMeta(name="a", namespace="d", labels={"to": to}))

    assert lp.observe(labelled("new"), labelled("old"), 0)
    assert [once(lp, 0).name, once(lp, 0).name] == ["new", "old"]


def test_sync_adds_everything():
    lp = loop(lambda s, k, n: DONE, thing("a"), thing("b"))
    lp.sync(0)
    assert [once(lp, 0), once(lp, 0), once(lp, 0)] == [A, B, None]


def test_an_overflow_is_made_good_by_a_sync():
    things = [thing(f"t{n:02}") for n in range(10)]
    lp = loop(lambda s, k, n: DONE, *things, keys_max=4)
    lp.sync(0)
    for obj in things:  # changes of all of them at once: most find no room
        lp.observe(obj, None, 0)
    seen = []
    while (key := once(lp, 0)) is not None:
        seen.append(key.name)
    assert set(seen) == {obj.metadata.name for obj in things}


def test_requeue_after():
    lp = loop(lambda s, k, n: Result(requeue_after_s=5))
    lp.observe(thing(), None, 0)
    assert once(lp, 0) == A
    assert once(lp, 4.9) is None
    assert once(lp, 5) == A


def test_requeue_at_once_does_not_spin():
    lp = loop(lambda s, k, n: Result(requeue_after_s=0.0))
    lp.observe(thing(), None, 0)
    once(lp, 0)
    assert once(lp, 0) is None
    assert once(lp, 0.02) == A


def test_a_conflict_is_retried_in_milliseconds_and_slower_each_time():
    lp = loop()
    lp.observe(thing(), None, 0)
    now, delays = 0.0, []
    for _ in range(12):
        key = lp.take(now)
        lp.failed(key, Conflict("changed"), now)
        lp.finish(key, now)
        delays.append(lp.queue.next_due(now) - now)
        now += delays[-1]
    assert delays[0] == pytest.approx(0.005)
    assert delays[1] == pytest.approx(0.01)
    assert max(delays) == pytest.approx(1.0)
    assert lp.statistics().errors == 0


def test_another_error_backs_off_further(caplog):
    lp = loop()
    now = 0.0
    lp.observe(thing(), None, now)
    for _ in range(15):
        key = lp.take(now)
        lp.failed(key, StoreUnavailable("disk full"), now)
        lp.finish(key, now)
        delay = lp.queue.next_due(now) - now
        now += delay
    assert delay == 60
    assert lp.statistics().errors == 15
    assert "reconcile.failed" in caplog.text


def test_a_bug_of_one_key_is_named_and_the_others_go_on(caplog):
    def reconcile(snapshot, key, now):
        if key == A:
            raise ZeroDivisionError("oops")
        return DONE

    lp = loop(reconcile)
    lp.observe(thing("a"), None, 0)
    lp.observe(thing("b"), None, 0)
    assert [once(lp, 0), once(lp, 0)] == [A, B]
    assert lp.statistics().poison == ((A, "ZeroDivisionError: oops"),)
    assert lp.queue.next_due(0) == BUG_BASE_S
    assert "reconcile.bug" in caplog.text
    assert "ZeroDivisionError" in caplog.text


def test_a_key_that_is_cured_is_not_named_any_more():
    bad = [True]

    def reconcile(snapshot, key, now):
        if bad[0]:
            raise KeyError("x")
        return DONE

    lp = loop(reconcile)
    lp.observe(thing(), None, 0)
    once(lp, 0)
    bad[0] = False
    once(lp, BUG_BASE_S)
    assert lp.statistics().poison == ()
    assert lp.statistics().bugs == 1


@pytest.mark.parametrize("error", [Conflict("stale"), ValueError("a bug")])
def test_a_key_that_passes_to_another_node_is_no_longer_failing_here(error):
    def reconcile(snapshot, key, now):
        raise error

    lp = loop(reconcile, thing())
    lp.sync(0.0)
    once(lp, 0.0)
    assert lp.statistics().queue.failing == 1
    lp.ownership = SimpleNamespace(owns_key=lambda *_: False)
    assert not lp.is_owned(lp.take(1000.0))
    assert (lp.statistics().queue.failing, lp.statistics().poison) == (0, ())


def test_names_of_poison_are_bounded(caplog):
    caplog.set_level(logging.CRITICAL)

    def reconcile(snapshot, key, now):
        raise RuntimeError

    lp = loop(reconcile)
    for n in range(POISON_KEYS_MAX + 5):
        lp.observe(thing(f"t{n}"), None, 0)
        once(lp, 0)
    assert len(lp.statistics().poison) == POISON_KEYS_MAX
    assert lp.statistics().bugs == POISON_KEYS_MAX + 5


def test_a_bug_in_a_mapping_is_counted_and_kills_nothing(caplog):
    def keys_of(obj, snapshot):
        raise AttributeError("none")

    lp = loop(keys_of=keys_of)
    assert not lp.observe(thing(), None, 0)
    assert lp.statistics().bugs == 1
    assert "controller.map_bug" in caplog.text


def test_a_key_that_writes_again_and_again_is_held_and_named():
    lp = loop()
    now, taken = 0.0, 0
    while now < 100:
        lp.observe(thing(), None, now)
        key = lp.take(now)
        if key is not None:
            taken += 1
            lp.succeeded(key, DONE, now, wrote=1)
            lp.finish(key, now)
        now += 0.01
    assert taken <= WRITE_BURST + 100 / WRITE_REFILL_S + 1
    assert lp.statistics().flapping == (A,)
    lp.observe(thing(), None, now + 10)
    key = lp.take(now + 10)
    lp.succeeded(key, DONE, now + 10, wrote=0)
    assert lp.statistics().flapping == ()


def test_followed_writers_are_bounded():
    lp = loop()
    for n in range(WRITERS_MAX + 10):
        lp.succeeded(ObjectKey("ConfigMap", "d", f"t{n}"), DONE, 0, wrote=1)
    assert len(lp._writers) == WRITERS_MAX


# --- events ----------------------------------------------------------------------------------


def record(recorder, message="m", about=None, at=0.0):
    notice = Notice(about or thing(), "Normal", "Why", message)
    return recorder.record(notice, "edgek-test", 1_800_000_000, at)


def test_an_event_has_kubernetes_shape_and_a_name_that_repeats_meet():
    recorder = Recorder("n1")
    one, two = record(recorder), record(recorder)
    assert one.key == two.key
    assert record(recorder, "other").key != one.key
    assert record(recorder, about=thing(uid="v")).key != one.key
    doc = one.doc
    assert doc["involvedObject"] == {
        "apiVersion": "v1", "kind": "ConfigMap", "namespace": "d", "name": "a", "uid": "u",
    }  # fmt: skip
    assert doc["source"] == {"component": "edgek-test", "host": "n1"}
    assert doc["firstTimestamp"] == doc["lastTimestamp"] == "2027-01-15T08:00:00Z"
    assert (doc["type"], doc["reason"], doc["message"], doc["count"]) == ("Normal", "Why", "m", 1)


def test_events_of_one_object_come_in_a_burst_then_in_a_trickle():
    recorder = Recorder("n1")
    burst = [record(recorder, str(n)) for n in range(EVENT_BURST + 5)]
    assert sum(e is not None for e in burst) == EVENT_BURST
    assert record(recorder, about=thing(uid="other")) is not None
    assert record(recorder, at=EVENT_REFILL_S - 1) is None
    assert record(recorder, at=2 * EVENT_REFILL_S) is not None


def test_objects_followed_are_bounded_and_long_messages_are_cut():
    recorder = Recorder("n1")
    for n in range(EVENT_OBJECTS_MAX + 10):
        record(recorder, about=thing(uid=str(n)))
    assert len(recorder._buckets) == EVENT_OBJECTS_MAX
    assert len(record(recorder, "x" * 5000).doc["message"]) == MESSAGE_CHARS_MAX


def test_events_about_the_cluster_are_kept_in_default():
    from edgek.api.core import Node

    put = record(Recorder("n1"), about=Node(metadata=ObjectMeta(name="n1", uid="x")))
    assert put.key.namespace == "default"


# --- two owners that undo each other's writes --------------------------------------------------


def key(name):
    return thing(name).key


def test_the_same_write_again_and_again_is_held_longer_each_time():
    repeats, now, holds = Repeats(), 0.0, []
    mine = (PutStatus(key("a"), {"replicas": 1}),)
    for _ in range(6):
        holds.append(repeats.note(key("a"), mine, now))
        now += holds[-1] + 0.01
    assert holds == [0, 0.5, 1, 2, REPEAT_HOLD_MAX_S, REPEAT_HOLD_MAX_S]
    assert repeats.note(key("a"), mine, now + 60) == 0, "long ago"


def test_only_the_very_same_write_of_the_very_same_key_counts():
    repeats = Repeats()
    assert not repeats.note(key("a"), (PutStatus(key("a"), {"replicas": 1}),), 0)
    assert not repeats.note(key("a"), (PutStatus(key("a"), {"replicas": 2}),), 0)
    assert not repeats.note(key("b"), (PutStatus(key("a"), {"replicas": 1}),), 0)
    doc = {"metadata": {"name": "a", "resourceVersion": "1"}, "spec": {}}
    assert not repeats.note(key("a"), (Replace(key("a"), doc),), 0)
    again = {**doc, "metadata": {"name": "a", "resourceVersion": "7"}}
    assert repeats.note(key("a"), (Replace(key("a"), again),), 0) == 0.5


def test_what_is_remembered_of_repeats_is_bounded():
    repeats = Repeats()
    for n in range(REPEATS_MAX + 10):
        repeats.note(key(f"k{n}"), (PutStatus(key("a"), {"n": n}),), 0)
    assert len(repeats._last) == REPEATS_MAX
    for n in range(REPEAT_DIGESTS_MAX + 10):
        repeats.note(key("a"), (PutStatus(key("a"), {"n": n}),), 0)
    assert len(repeats._last[key("a")]) == REPEAT_DIGESTS_MAX
