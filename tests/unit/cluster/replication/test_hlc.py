"""The clock rules, each with the clock that breaks it."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from edgek.cluster.replication.hlc import (
    BURST_MS,
    FAR_FUTURE_MS,
    PLAUSIBLE_MS,
    RATE,
    ZERO,
    Hlc,
    Stamp,
    is_far_future,
)

NOW = PLAUSIBLE_MS + 10 * BURST_MS


def tick(clock: Hlc, wall_ms: int, mono_ms: int, replaced: Stamp = ZERO) -> Stamp:
    clock.advance(wall_ms, mono_ms)
    return clock.stamp(replaced)


def test_stamps_of_one_moment_count_up():
    clock = Hlc(ZERO, NOW, 0)
    assert [tick(clock, NOW, 0) for _ in range(3)] == [Stamp(NOW, i) for i in range(3)]
    assert tick(clock, NOW + 5, 5) == Stamp(NOW + 5, 0)


def test_a_clock_set_back_an_hour_takes_no_stamp_back():
    clock = Hlc(ZERO, NOW, 0)
    before = tick(clock, NOW, 0)
    after = tick(clock, NOW - 3_600_000, 1000)
    assert after > before
    assert after.wall_ms == NOW


def test_a_board_that_boots_in_1970_goes_on_from_its_floor():
    clock = Hlc(Stamp(NOW, 7), 12_000, 0)
    assert tick(clock, 12_000, 0) == Stamp(NOW, 7)
    assert tick(clock, 13_000, 1000) == Stamp(NOW + 1000, 0)  # monotonic time runs on


def test_an_unset_clock_without_a_floor_jumps_to_the_real_time():
    clock = Hlc(ZERO, 12_000, 0)
    assert tick(clock, 13_000, 1000).wall_ms == 13_000
    assert tick(clock, NOW, 2000).wall_ms == NOW


def test_a_write_is_above_what_it_replaces_without_following_it():
    clock = Hlc(ZERO, NOW, 0)
    future = Stamp(NOW + 10**12, 3)
    assert tick(clock, NOW, 0, future) == Stamp(future.wall_ms, 4)
    assert clock.last.wall_ms == NOW


def test_a_peer_far_ahead_is_flagged_and_followed_only_at_the_bounded_rate():
    clock = Hlc(ZERO, NOW, 0)
    future = Stamp(NOW + 10 * BURST_MS, 0)
    assert clock.observe(future, NOW, 0)
    assert clock.last.wall_ms == NOW + BURST_MS
    for _ in range(100):  # not per exchange
        clock.observe(future, NOW, 0)
    assert clock.last.wall_ms == NOW + BURST_MS
    clock.observe(future, NOW + 1000, 1000)
    assert clock.last.wall_ms == NOW + BURST_MS + RATE * 1000


def test_a_peer_slightly_ahead_is_followed_and_outdone():
    clock = Hlc(ZERO, NOW, 0)
    peer = Stamp(NOW + 50, 9)
    assert not clock.observe(peer, NOW, 0)
    assert tick(clock, NOW, 1) > peer


def test_an_unset_clock_calls_nobody_skewed():
    assert not is_far_future(Stamp(NOW, 0), 12_000)
    assert is_far_future(Stamp(NOW + FAR_FUTURE_MS + 1, 0), NOW)


moments = st.lists(
    st.tuples(
        st.integers(0, 10**6), st.integers(-(10**11), 10**12), st.booleans(), st.integers(0, 50)
    ),
    max_size=30,
)


@given(moments)
def test_stamps_rise_and_their_advance_is_bounded_over_any_span(steps):
    clock = Hlc(ZERO, NOW, 0)
    mono, last = 0, tick(clock, NOW, 0)
    for elapsed, wall_offset, observe, lead in steps:
        mono += elapsed
        wall = max(PLAUSIBLE_MS, NOW + wall_offset)
        if observe:
            clock.observe(Stamp(wall + lead, lead), wall, mono)
        stamp = tick(clock, wall, mono)
        assert stamp > last
        assert stamp.wall_ms <= NOW + BURST_MS + RATE * mono
        last = stamp
