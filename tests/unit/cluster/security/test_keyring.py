"""Key rings: order, rotation, and what meets on the wire. Pure but for one file."""

import stat
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.cluster.security import keyring
from edgek.cluster.security.keyring import KEYS_MAX, KeyRing
from edgek.errors import BadRequest, Invalid

A, B, C = (bytes([n]) * 32 for n in range(3))
KEYS = st.sampled_from([bytes([n]) * 32 for n in range(6)])
RINGS = st.builds(
    KeyRing, st.integers(1, 4), st.lists(KEYS, min_size=1, max_size=3, unique=True).map(tuple)
)


def test_a_rotation_never_seals_with_what_the_step_before_cannot_open():
    before = KeyRing(1, (A,))
    steps = [before]
    for step in (keyring.added, keyring.used, keyring.dropped):
        steps.append(step(steps[-1], B))
    assert [r.version for r in steps] == [1, 2, 3, 4]
    assert steps[-1].keys == (B,)
    for older, newer in pairwise(steps):
        assert older.keys[0] in newer.keys or newer is steps[-1]
        assert newer.keys[0] in older.keys
    assert steps[2].keys[0] in steps[3].keys
    assert steps[2].keys[0] == B, "nobody seals with A when A goes"


def test_a_rotation_that_was_cut_short_is_taken_up_by_the_next_and_bounded():
    ring = KeyRing(1, (A,))
    for n in range(keyring.ROTATING_KEYS_MAX - 1):
        ring = keyring.added(ring, bytes([10 + n]) * 32)
    with pytest.raises(Invalid, match="already has 4 keys"):
        keyring.added(ring, B)
    assert keyring.dropped(keyring.used(ring, C), C).keys == (C,)


@given(RINGS, RINGS)
def test_two_that_meet_end_with_one_ring_that_is_no_older(a, b):
    both = keyring.merged(a, b)
    assert both == keyring.merged(b, a)
    assert keyring.merged(both, a) == both == keyring.merged(b, both)
    assert both.version >= max(a.version, b.version)
    if a.version == b.version and a.keys != b.keys:
        assert {*a.keys, *b.keys} == set(both.keys)
    assert 1 <= len(both.keys) <= KEYS_MAX


@given(RINGS)
def test_a_ring_comes_back(ring):
    assert keyring.read(ring.document()) == ring
    assert str(ring.keys[0]) not in repr(ring)


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(max_size=50),
    lambda inner: st.lists(inner, max_size=9) | st.dictionaries(
        st.sampled_from(["version", "keys", "x"]), inner, max_size=3
    ),
    max_leaves=10,
)  # fmt: skip


@given(JSON)
def test_anything_else_is_refused(found):
    try:
        ring = keyring.read(found)
    except BadRequest:
        return
    assert all(len(k) == 32 for k in ring.keys)


def test_too_many_keys_and_wrong_sizes_are_refused():
    many = KeyRing(1, tuple(bytes([n]) * 32 for n in range(KEYS_MAX + 1)))
    with pytest.raises(BadRequest, match="1 to 8"):
        keyring.read(many.document())
    with pytest.raises(BadRequest, match="31 bytes"):
        keyring.read(KeyRing(1, (bytes(31),)).document())


def test_the_file_is_private_and_names_what_is_wrong(tmp_path):
    ring = keyring.ensure(tmp_path)
    assert keyring.ensure(tmp_path) == ring
    path = tmp_path / keyring.FILE
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    path.chmod(0o644)
    keyring.load(tmp_path)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600, "made private again"
    path.write_text('{"format": 2}')
    with pytest.raises(Invalid, match="format 2"):
        keyring.load(tmp_path)
    path.write_bytes(b"\x00\xff")
    with pytest.raises(Invalid, match="not a valid edgek file"):
        keyring.load(tmp_path)
