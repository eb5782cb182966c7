"""The messages about turns: what goes in comes out, and nothing else is let in."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.meta import ObjectKey
from edgek.cluster.security import joining
from edgek.cluster.store.edits.edit_stamps import EditStamps
from edgek.cluster.turns import wire
from edgek.cluster.turns.wire import Answer, End, GiveBack, Question
from edgek.errors import BadRequest
from tests.support.paths import ROOT

ORIGIN = "000000000000000a.7"
OBJECTS = {
    ObjectKey("Secret", "default", "é"): EditStamps(2, {ORIGIN: 1 << 40}),
    ObjectKey("Namespace", "", "new"): EditStamps(-1, None),
}
EXAMPLES = [Question(41, OBJECTS), Answer(False, 44), GiveBack(41), End(41, ORIGIN, 9), End(42)]
FIXTURE = ROOT / "fixtures" / "turns" / "v1.bin"

scalars = st.none() | st.booleans() | st.integers(-2, 2**63) | st.floats() | st.text(max_size=3)
values = st.recursive(scalars, lambda v: st.lists(v) | st.dictionaries(st.text(max_size=2), v))
names = st.just("a") | values
rows = st.tuples(names, names, names, st.integers(-1, 3) | values, values)
documents = st.one_of(
    st.fixed_dictionaries({"ask": st.just(1) | values, "objects": st.lists(rows) | values}),
    st.fixed_dictionaries({"back": values}),
    st.fixed_dictionaries({"end": values, "origin": names, "seq": values}),
    st.fixed_dictionaries({"yes": values, "highest": values}),
)


def test_version_1_is_written_and_read_as_its_fixture():
    assert b"".join(map(wire.encode, EXAMPLES)) == FIXTURE.read_bytes()
    assert wire.Decoder().feed(FIXTURE.read_bytes()) == EXAMPLES


def test_a_stream_may_be_split_anywhere():
    decoder = wire.Decoder()
    assert [m for byte in FIXTURE.read_bytes() for m in decoder.feed(bytes([byte]))] == EXAMPLES


@given(documents)
def test_any_document_is_refused_or_can_be_used(doc):
    with suppress(BadRequest):
        (message,) = wire.Decoder().feed(joining.frame(doc))
        assert wire.Decoder().feed(wire.encode(message)) == [message]
        for stamps in message.objects.values() if isinstance(message, Question) else ():
            assert not stamps.is_newer_than(stamps)


@given(st.integers(0, 10_000), st.binary(max_size=8))
def test_damaged_bytes_raise_only_bad_request(at, junk):
    data = bytearray(FIXTURE.read_bytes())
    at %= len(data)
    data[at : at + len(junk)] = junk
    with suppress(BadRequest):
        wire.Decoder().feed(data)


def test_an_oversized_frame_is_refused_before_it_is_read():
    with pytest.raises(BadRequest, match="exceed the limit"):
        wire.Decoder().feed(joining.HEAD.pack(joining.VERSION, wire.FRAME_BYTES_MAX + 1))
