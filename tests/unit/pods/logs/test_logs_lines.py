"""log_lines: parsing, joining, time filter, limits, the tail, against slow and simple oracles."""

from datetime import UTC, datetime
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.pods.logs.lines import LINE_BYTES_MAX, Assembler, Line, TailCounter, parse_line

T = b"2026-11-23T05:23:01.123456789+00:00"


def record(message, *, stream=b"stdout", partial=False, time=T):
    return b"%s %s %s %s\n" % (time, stream, b"P" if partial else b"F", message)


def test_parse():
    assert parse_line(record(b"hello  world")[:-1]) == Line(T, b"stdout", False, b"hello  world")
    assert parse_line(record(b"", stream=b"stderr", partial=True)[:-1]) == Line(
        T, b"stderr", True, b""
    )
    assert parse_line(T + b" stdout F:tag x") == Line(T, b"stdout", False, b"x")


@pytest.mark.parametrize(
    "raw", [b"", b"x", T, T + b" stdout", T + b" stdout F", T + b" stdin F x", T + b" stdout X x"]
)
def test_what_is_torn_is_no_line(raw):
    assert parse_line(raw) is None


def test_parts_are_joined_and_streams_kept_in_order():
    data = (
        record(b"one ", partial=True)
        + record(b"err", stream=b"stderr")
        + record(b"line")
        + record(b"prompt> ", partial=True)
    )
    assert Assembler().feed(data) == b"one err\nline\nprompt> "


def test_timestamps_stand_before_lines_not_parts():
    data = record(b"a", partial=True) + record(b"b") + record(b"c")
    assert Assembler(timestamps=True).feed(data) == T + b" ab\n" + T + b" c\n"


def test_since_leaves_older_lines_out():
    at = datetime(2026, 11, 23, 5, 23, 1, tzinfo=UTC).timestamp()
    early = record(b"early", time=b"2026-11-23T05:23:01.400000000+00:00")
    late = record(b"late", time=b"2026-11-23T05:23:01.600000000+00:00")
    zone = record(b"zone", time=b"2026-11-23T06:23:01.600000000+01:00")
    utc = record(b"utc", time=b"2026-11-23T05:23:02Z")
    data = early + late + zone + utc
    assert Assembler(since=at + 0.5).feed(data) == b"late\nzone\nutc\n"
    assert Assembler(since=at + 2).feed(data) == b""


def test_a_time_that_cannot_be_read_is_not_hidden():
    assert Assembler(since=1.0).feed(record(b"x", time=b"someday")) == b"x\n"


def test_the_limit_cuts_and_ends():
    assembler = Assembler(limit_bytes=7)
    assert assembler.feed(record(b"abc")) == b"abc\n"
    assert not assembler.full()
    assert assembler.feed(record(b"defgh")) == b"def"
    assert assembler.full()
    assert assembler.feed(record(b"more")) == b""


def test_a_line_too_long_to_be_one_is_dropped_without_being_kept():
    assembler = Assembler()
    head = T + b" stdout F "
    assert assembler.feed(head) == b""
    for _ in range(10):
        assert assembler.feed(b"x" * LINE_BYTES_MAX) == b""
        assert len(assembler._rest) <= LINE_BYTES_MAX + len(head)
    assert assembler.feed(b"tail\n" + record(b"next")) == b"next\n"


def test_a_new_file_after_a_torn_line():
    assembler = Assembler()
    assembler.feed(record(b"torn")[:-3])
    assembler.restart()
    assert assembler.feed(record(b"new")) == b"new\n"


messages = st.binary(max_size=12).map(lambda b: b.replace(b"\n", b" "))
records = st.tuples(st.sampled_from([b"stdout", b"stderr"]), st.booleans(), messages)


def written(entries):
    return [record(m, stream=s, partial=p) for s, p, m in entries]


@given(st.lists(records, max_size=12), st.lists(st.integers(0, 800), max_size=6))
def test_pieces_may_be_cut_anywhere(entries, cuts):
    data = b"".join(written(entries))
    bounds = [0, *sorted(min(c, len(data)) for c in cuts), len(data)]
    assembler = Assembler()
    got = b"".join(assembler.feed(data[a:b]) for a, b in pairwise(bounds))
    assert got == b"".join(m + (b"" if p else b"\n") for _, p, m in entries)


@given(st.binary(max_size=300))
def test_no_bytes_break_it(data):
    assembler = Assembler(since=5.0, timestamps=True)
    assembler.feed(data)
    counter = TailCounter(3, len(data))
    counter.prepend(data)
    assert 0 <= counter.finish() <= len(data)


def tail_offset(data, lines, piece):
    counter = TailCounter(lines, len(data))
    end = len(data)
    while end > 0:
        start = max(0, end - piece)
        found = counter.prepend(data[start:end])
        if found is not None:
            return found
        end = start
    return counter.finish()


def slow_tail(entries, lines):
    """Walks back record by record."""
    kept, counted = [], 0
    for at, entry in enumerate(reversed(written(entries))):
        partial = entries[len(entries) - 1 - at][1]
        if not partial or at == 0:
            counted += 1
        if counted > lines:
            break
        kept.insert(0, entry)
    return b"".join(kept)


@given(st.lists(records, max_size=12), st.integers(1, 6), st.integers(1, 200))
def test_the_tail_is_found_from_the_end(entries, lines, piece):
    data = b"".join(written(entries))
    assert data[tail_offset(data, lines, piece) :] == slow_tail(entries, lines)


def test_tail_of_nothing_and_of_zero():
    assert tail_offset(b"", 5, 10) == 0
    counter = TailCounter(0, 99)
    assert counter.prepend(b"x") == 99
