"""The listing of a tree of inputs: its name, its limits, and its parser on any bytes."""

import posixpath
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.storage.inputs import listing
from edgek.storage.inputs.listing import Entry, Kind, Listing
from edgek.storage.worker.wire import Failed

SUM = bytes(range(16))
NAMES = st.sampled_from([b"a", b"b", b"a.b", b"a b\n", b"\xff", b"-"])


def file(path, size=1):
    return Entry(path, Kind.FILE, size, SUM)


def packed(entry):
    head = struct.pack(">BHHQ", entry.kind, len(entry.path), len(entry.value), entry.size)
    return head + entry.path + entry.value


@st.composite
def trees(draw):
    entries, directories = {}, [b""]
    for name, kind in draw(st.lists(st.tuples(NAMES, st.sampled_from(Kind)), max_size=20)):
        path = posixpath.join(draw(st.sampled_from(directories)), name)
        if path not in entries:
            rest = {Kind.DIRECTORY: (), Kind.LINK: (0, name)}.get(kind, (len(path), SUM))
            entries[path] = Entry(path, kind, *rest)
            directories += [path] * (kind is Kind.DIRECTORY)
    return list(entries.values())


@given(trees(), st.randoms(use_true_random=False))
def test_a_tree_has_one_name_in_any_order_and_opens_as_it_was(entries, rng):
    made = Listing.of(entries)
    rng.shuffle(entries)

    assert Listing.of(entries) == Listing.parse(made.pages) == made


@given(trees(), trees())
def test_different_trees_have_different_names(one, other):
    assert (Listing.of(one).digest == Listing.of(other).digest) == (set(one) == set(other))


def expect_refused_or_safe(data):
    try:
        parsed = Listing.parse([data])
    except Failed:
        return
    assert b"".join(parsed.pages) == data
    kinds = {entry.path: entry.kind for entry in parsed.entries}
    assert len(kinds) == len(parsed.entries)
    for path in kinds:
        assert {b"", b".", b".."}.isdisjoint(path.split(b"/"))
        assert b"/" not in path or kinds[posixpath.dirname(path)] is Kind.DIRECTORY


@given(trees(), st.lists(st.tuples(st.integers(0), st.integers(0, 3), st.binary(max_size=3))))
def test_a_damaged_listing_is_refused_or_is_a_safe_tree(entries, edits):
    data = bytearray(b"".join(Listing.of(entries).pages))
    for at, length, new in edits[:3]:
        start = at % (len(data) + 1)
        data[start : start + length] = new

    expect_refused_or_safe(bytes(data))


PATHS = st.lists(st.sampled_from([b"a", b"b", b"/", b".", b"..", b"\0"]), max_size=4).map(b"".join)


@given(st.lists(st.tuples(PATHS, st.sampled_from([Kind.DIRECTORY, Kind.LINK])), max_size=4))
def test_any_paths_are_refused_or_are_a_safe_tree(paths):
    entries = (Entry(path, kind, 0, b"x" * (kind is Kind.LINK)) for path, kind in sorted(paths))

    expect_refused_or_safe(b"".join(map(packed, entries)))


@pytest.mark.parametrize(
    ("entries", "problem"),
    [
        ([file(b"../x")], "not a folder"),
        ([file(b"/x")], "plain relative"),
        ([Entry(b"..", Kind.DIRECTORY)], "plain relative"),
        ([Entry(b"a", Kind.LINK, 0, b".."), file(b"a/x")], "not a folder"),
        ([Entry(b"a", Kind.DIRECTORY), Entry(b"a", Kind.LINK, 0, b"..")], "twice"),
        ([file(b"x" * 256)], "longer than 255"),
        ([Entry(b"a", Kind.LINK)], "invalid"),
        ([Entry(b"a", Kind.FILE, 1, b"short")], "invalid"),
        ([file(b"a", listing.BYTES_MAX + 1)], "the limit is 20 GiB"),
    ],
)
def test_what_is_no_tree_is_refused(entries, problem):
    with pytest.raises(Failed, match=problem):
        Listing.parse([b"".join(map(packed, entries))])


def test_too_many_entries_are_refused():
    with pytest.raises(Failed, match="more than 200,000"):
        Listing.parse([packed(file(b"a")) * 1000] * 1000)


def test_a_new_file_changes_at_most_two_pages():
    entries = [file(b"%d" % number) for number in range(5000)]

    before, after = Listing.of(entries), Listing.of([*entries, file(b"25x")])

    assert len(before.pages) > 20
    assert 1 <= len(set(after.pages) - set(before.pages)) <= 2
