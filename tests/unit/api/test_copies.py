"""The order of copies."""

from itertools import permutations

import pytest

from edgek.api.copies import KnownCopy, newest, ranked


def copy(name, time, epoch=1, kind="backup", **more):
    return KnownCopy(kind=kind, name=name, node="attic", time=time, epoch=epoch, **more)


def former(name, time, uid, epoch, **more):
    """Return a copy in the trash that a deleted claim has left."""
    return copy(name, time, 0, "trash", origin=(uid, epoch), **more)


def assert_order(*copies):
    for shuffled in permutations(copies):
        assert ranked(shuffled, lambda each: each) == list(copies)


def test_each_flaw_weighs_more_than_age_and_than_all_lesser_flaws():
    flaws = [
        {"mixed": True},
        {"missing_claims": 1},
        {"incidental": True},
        {"problem": "its disk is away"},
        {"standing": "Doubtful"},
        {"standing": "TakenBack"},
        {"foreign": True},
    ]
    lesser = {}
    for flaw in flaws:
        assert_order(copy("old", 1, **lesser), copy("new", 2, epoch=2, **flaw))
        lesser |= flaw


def test_the_epoch_counts_before_the_time_and_the_volume_in_use_before_its_copies():
    assert_order(
        copy("live", None, 2, "bound"),
        copy("newer", 20, 2, "snapshot"),
        copy("trashed", 10, 2, "trash", origin=("uid", 2)),
        copy("cut off", 30, 1, "released"),
    )


def test_the_present_claim_comes_first_and_then_the_later_of_two_deleted_ones():
    assert_order(
        copy("present", 1),
        former("last volume", 200, "second", 2),
        former("before its move", 400, "second", 1),
        former("first claim", 300, "first", 7),
    )


def test_the_nightly_backup_of_a_retained_volume_does_not_make_its_claim_the_later_one():
    backup = copy("tonight", 900, 0, taken=True, origin=("first", 1))
    assert_order(former("later", 200, "second", 1), former("kept", 100, "first", 1), backup)


def test_the_epochs_of_two_earlier_clusters_are_not_compared():
    def backup(cluster, time, epoch):
        return copy(cluster, time, 0, taken=True, origin=("uid", epoch), cluster=cluster)

    assert_order(backup("second", 200, 1), backup("first", 100, 5))


def test_equal_copies_keep_their_order():
    assert ranked("bca", lambda name: copy(name, 1)) == ["b", "c", "a"]


@pytest.mark.parametrize(
    ("flaw", "is_newest"),
    [
        ({"standing": "Doubtful", "reachable": False, "problem": "away"}, True),
        ({"incidental": True, "missing_claims": 1, "mixed": True}, True),
        ({"standing": "TakenBack"}, False),
        ({"foreign": True}, False),
    ],
)
def test_the_newest_copy_may_be_flawed_but_is_of_the_present_data(flaw, is_newest):
    found = newest([copy("old", 1), copy("new", 2, **flaw)], lambda each: each)
    assert (found.name == "new") == is_newest
