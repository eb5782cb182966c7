"""The work queue: one key at a time, each once, later after failures, bounded."""

import weakref

from hypothesis import given
from hypothesis import strategies as st

from edgek.controllers.runtime.workqueue import WorkQueue


def drain(queue, now):
    out = []
    while (key := queue.take(now)) is not None:
        queue.done(key, now)
        out.append(key)
    return out


def test_a_key_added_twice_is_taken_once():
    queue = WorkQueue()
    queue.add("a", 0)
    queue.add("a", 0)
    assert drain(queue, 0) == ["a"]


def test_keys_come_in_the_order_they_were_added():
    queue = WorkQueue()
    for key in "cab":
        queue.add(key, 0)
    assert drain(queue, 0) == ["c", "a", "b"]


def test_a_key_in_flight_is_not_given_out_again_until_done():
    queue = WorkQueue()
    queue.add("a", 0)
    assert queue.take(0) == "a"
    queue.add("a", 0)
    assert queue.take(0) is None
    queue.done("a", 0)
    assert queue.take(0) == "a"


def test_a_delayed_key_waits_and_the_earlier_time_wins():
    queue = WorkQueue()
    queue.add_after("a", 10, now=0)
    queue.add_after("a", 5, now=0)
    queue.add_after("a", 20, now=0)
    assert queue.take(4.9) is None
    assert queue.next_due(0) == 5
    assert drain(queue, 5) == ["a"]
    assert drain(queue, 100) == []


def test_adding_a_waiting_key_makes_it_ready_at_once():
    queue = WorkQueue()
    queue.add_after("a", 10, now=0)
    queue.add("a", 1)
    assert drain(queue, 1) == ["a"]
    assert drain(queue, 10) == []


def test_failures_double_the_delay_up_to_the_cap_and_success_forgets():
    queue = WorkQueue()
    now, delays = 0.0, []
    queue.add("a", now)
    for _ in range(6):
        assert queue.take(now) == "a"
        delays.append(queue.fail("a", now, base_s=1, max_s=8))
        queue.done("a", now)
        now += delays[-1]
    assert delays == [1, 2, 4, 8, 8, 8]
    queue.forget("a")
    assert queue.statistics().failing == 0
    assert queue.take(now) == "a"
    assert queue.fail("a", now, base_s=1, max_s=8) == 1


def test_a_change_during_a_failing_reconcile_does_not_skip_the_delay():
    queue = WorkQueue()
    queue.add("a", 0)
    queue.take(0)
    queue.add("a", 0)
    queue.fail("a", 0, base_s=1)
    queue.done("a", 0)
    assert queue.take(0.5) is None
    assert queue.take(1) == "a"


def test_a_held_key_is_not_given_out_before_its_time_whoever_adds_it():
    queue = WorkQueue()
    queue.hold("a", 5)
    queue.add("a", 0)
    queue.add("a", 1)
    assert queue.take(4.9) is None
    assert queue.take(5) == "a"
    queue.done("a", 5)
    queue.add("a", 5)
    assert queue.take(5) == "a"


def test_a_key_that_was_held_when_its_object_went_is_forgotten():
    class Key:
        pass

    queue, key = WorkQueue(), Key()
    alive = weakref.ref(key)
    queue.hold(key, 5)
    queue.add(key, 1)
    queue.done(queue.take(5), 5)
    del key
    assert alive() is None


def test_the_limit_loses_no_key_silently():
    queue = WorkQueue(keys_max=4)
    for key in range(6):
        queue.add(key, 0)
    assert queue.statistics().overflowed
    assert not queue.take_overflow()  # still full
    assert drain(queue, 0) == [0, 1, 2, 3]
    assert queue.take_overflow()
    assert not queue.take_overflow()  # told once


def test_delayed_keys_count_against_the_limit_too():
    queue = WorkQueue(keys_max=2)
    for key in range(3):
        queue.add_after(key, 1, 0)
    assert queue.statistics().waiting == 2
    assert queue.statistics().overflowed


STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("add"), st.integers(0, 4)),
        st.tuples(st.just("after"), st.integers(0, 4), st.floats(0, 5)),
        st.tuples(st.just("take")),
        st.tuples(st.just("done"), st.booleans()),
        st.tuples(st.just("wait"), st.floats(0, 3)),
    ),
    max_size=80,
)


@given(STEPS)
def test_no_added_key_is_ever_lost_and_none_runs_twice_at_a_time(steps):
    queue = WorkQueue()
    now, flying, owed = 0.0, [], set()
    for step in steps:
        match step:
            case ("add", key):
                queue.add(key, now)
                owed.add(key)
            case ("after", key, delay):
                queue.add_after(key, delay, now)
                owed.add(key)
            case ("take",):
                key = queue.take(now)
                if key is not None:
                    assert key not in flying
                    flying.append(key)
                    owed.discard(key)
            case ("done", failed) if flying:
                key = flying.pop(0)
                if failed:
                    queue.fail(key, now, base_s=0.5, max_s=4)
                    owed.add(key)
                queue.done(key, now)
            case ("wait", seconds):
                now += seconds
    for key in flying:
        queue.done(key, now)
    assert owed <= set(drain(queue, now + 1000))
