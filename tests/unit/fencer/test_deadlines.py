"""The fencer's book and packets: what is due when, what is refused."""

import contextlib
import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.fencer import deadlines as b
from edgek.fencer import packets


def armed(deadline=10.0, grace=2.0, uid="a") -> b.DeadlineTable:
    book = b.DeadlineTable()
    book.arm(b.Pod(uid, deadline, grace), 0.0)
    return book


def test_a_pod_is_terminated_then_killed_repeatedly_with_backoff():
    book = armed()
    assert book.next_due() == 8.0
    assert book.due(7.9) == []
    assert [what for _, what in book.due(8.0)] == [b.TERMED]
    assert book.next_due() == 10.0 - b.KILL_AHEAD_S
    now, pauses = book.next_due(), []
    for _ in range(10):
        assert [what for _, what in book.due(now)] == [b.KILLED]
        pauses.append(book.next_due() - now)
        now = book.next_due()
    assert pauses[0] == pytest.approx(b.AGAIN_S_MIN)
    assert pauses[-1] == pytest.approx(b.AGAIN_S_MAX)


def test_woken_after_the_deadline_it_kills_at_once():
    assert [what for _, what in armed().due(3600.0)] == [b.KILLED]


@pytest.mark.parametrize("when", [7.0, 8.0, 11.0])
def test_a_renewal_sets_it_back_to_armed(when):
    book = armed()
    book.due(when)
    assert book.renew("a", 20.0, when).phase == b.ARMED
    assert book.next_due() == 18.0
    assert book.due(17.9) == []


def test_an_older_renewal_takes_nothing_away():
    book = armed()
    book.renew("a", 20.0, 0.0)
    assert book.renew("a", 15.0, 0.0).deadline == 20.0


def test_what_cannot_be_is_refused():
    book = armed()
    with pytest.raises(b.DeadlineRefused, match="not armed"):
        book.renew("b", 10.0, 0.0)
    for deadline in (b.AHEAD_S_MAX + 1, math.nan, math.inf):
        with pytest.raises(b.DeadlineRefused, match="ahead"):
            book.arm(b.Pod("b", deadline, 0.0), 0.0)
    with pytest.raises(b.DeadlineRefused, match="at most"):
        book.arm(b.Pod("b", 1.0, 0.0, ("x",) * (b.GROUPS_MAX + 1)), 0.0)
    with pytest.raises(b.DeadlineRefused, match="at most"):
        book.arm(b.Pod("b", 1.0, 0.0, (), ((1, 1),) * (b.PIDS_MAX + 1)), 0.0)
    assert book.disarm("a")
    assert not book.disarm("a")
    assert book.next_due() is None


@given(
    st.lists(
        st.tuples(st.sampled_from(["arm", "renew", "disarm", "due"]), st.floats(0, 5)), max_size=40
    )
)
def test_nothing_is_killed_before_its_time_and_nothing_is_forgotten(steps):
    """Against the plainest model: the highest deadline told since it was armed."""
    book, now, model = b.DeadlineTable(), 0.0, {}
    for what, number in steps:
        now += number
        if what == "arm":
            book.arm(b.Pod("p", now + number, 1.0), now)
            model["p"] = now + number
        elif what == "renew" and model:
            book.renew("p", now + number, now)
            model["p"] = max(model["p"], now + number)
        elif what == "disarm":
            assert book.disarm("p") == bool(model)
            model.clear()
        for _, done in book.due(now):
            assert now >= model["p"] - (b.KILL_AHEAD_S if done == b.KILLED else 1.0) - 1e-9
        if model and now >= model["p"]:
            assert book.pods["p"].phase == b.KILLED
        assert (book.next_due() is None) == (not model)


@given(st.binary(max_size=200))
def test_garbage_is_garbled_and_nothing_else(raw):
    try:
        verb, fields = packets.decode_request(raw)
    except packets.ProtocolError:
        return
    assert packets.decode_request(packets.encode(verb, *fields)) == (verb, fields)


@given(st.text(max_size=20))
def test_a_time_is_a_number(text):
    with contextlib.suppress(packets.ProtocolError):
        assert math.isfinite(packets.seconds(text))


@pytest.mark.parametrize("uid", ["", ".", "..", "a/b", "a\0", "ü", "x" * 65, "-", "a b"])
def test_a_uid_is_a_file_name(uid):
    assert not packets.is_uid(uid)


def test_the_longest_packet():
    groups = ["/" + "x" * 400] * 64
    raw = packets.encode("arm", "u", "1.0", "0.0", *groups)
    assert len(raw) <= packets.PACKET_BYTES_MAX
    assert packets.decode_request(raw)[0] == "arm"
    with pytest.raises(packets.ProtocolError, match="fields"):
        packets.decode_request(packets.encode("arm", "u", "1", "0", *["g"] * 65))
