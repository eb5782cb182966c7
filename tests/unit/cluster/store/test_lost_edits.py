"""Which writes count as a person's lost edits, and what ends them on every host."""

from itertools import count, permutations

import pytest

from edgek.api import levels
from edgek.api.meta import ObjectKey
from edgek.cluster.replication.registers import LOST
from edgek.cluster.store.api import Apply, Delete, DismissDropped, DismissEdit, Restore
from edgek.cluster.store.edits import lost_edits
from edgek.cluster.store.edits.authors import WRITER, is_by_person
from edgek.errors import Conflict
from tests.fakes.store import MemoryStore
from tests.support.cluster.replicas import dump, hand_over

KEY = ObjectKey("ConfigMap", "default", "c")
WRITERS = {"client/ann": True, "file/a.yaml": True, "controller/x": False, "": False}


@pytest.fixture
def stores():
    clock = count(1_790_000_000.0, 0.01).__next__
    return [MemoryStore(cluster_id="c", node_key=name, clock=clock) for name in "abc"]


def edit(store, value, writer="client/ann", **labels):
    token = WRITER.set(writer)
    store.commit_now([Apply(KEY, {"metadata": {"labels": labels}, "data": {"k": value}})])
    WRITER.reset(token)


def meet(stores):
    for source, target in 2 * list(permutations(stores, 2)):
        hand_over(source, target)
    assert all(dump(store) == dump(stores[0]) for store in stores)


def lost(stores):
    return [e.lost["spec"].value["data"]["k"] for s in stores for e in s.replica.deleted_edits()]


@pytest.mark.parametrize("existed", [False, True])
@pytest.mark.parametrize("writer", WRITERS)
def test_a_later_edit_of_another_part_does_not_change_who_lost(stores, writer, existed):
    a, b, c = stores
    if existed:
        edit(a, "old")
        meet(stores)
    edit(a, "lost", writer)
    edit(a, "lost", later="yes")
    edit(b, "kept")
    meet(stores)
    (conflict,) = c.replica.conflicts(KEY)
    assert is_by_person(c.replica.record(KEY), "spec", conflict.lost.stamp) == WRITERS[writer]
    generation = c.get(KEY)["metadata"]["generation"]
    c.commit_now([Restore(KEY, "spec", conflict.kept.stamp)])
    meet(stores)
    assert not a.replica.conflicts(KEY)
    assert (a.get(KEY)["data"]["k"], a.get(KEY)["metadata"]["generation"]) == ("kept", generation)


@pytest.mark.parametrize("is_replaced", [False, True])
@pytest.mark.parametrize("is_dismissed", [False, True])
@pytest.mark.parametrize("order", list(permutations(range(3))))
def test_every_host_lists_a_deleted_edit_until_one_ends_it(
    stores, order, is_dismissed, is_replaced
):
    a, b, c = (stores[n] for n in order)
    edit(a, "old")
    meet(stores)
    edit(a, "first")
    edit(a, "second")
    b.commit_now([Delete(KEY)])
    if is_replaced:
        edit(b, "new")
    meet(stores)
    assert lost(stores) == ["second"] * 3
    if is_dismissed:
        (found,) = c.replica.deleted_edits()
        c.commit_now([DismissEdit(KEY, found.deletion.uid, found.lost["spec"].stamp)])
    else:
        edit(c, "second")
    meet(stores)
    assert lost(stores) == []
    assert bool(a.get(KEY)) == (is_replaced or not is_dismissed)


def test_what_the_deletion_saw_or_a_controller_wrote_is_no_lost_edit(stores):
    a, b, _ = stores
    edit(a, "old", seen="yes")
    meet(stores)
    edit(a, "new", "controller/x", seen="yes")
    b.commit_now([Delete(KEY)])
    meet(stores)
    assert lost(stores) == []


def test_a_creation_that_survives_a_deletion_is_no_lost_edit(stores):
    a, b, _ = stores
    edit(a, "survives")
    edit(b, "deleted")
    for _ in range(2):
        b.commit_now([Delete(KEY)])
        meet(stores)
        assert lost(stores) == []


@pytest.mark.parametrize("order", list(permutations(range(3))))
def test_an_edit_that_lost_to_another_before_the_deletion_is_listed_everywhere(stores, order):
    a, b, _ = (stores[n] for n in order)
    edit(a, "old")
    meet(stores)
    edit(a, "lost")
    edit(b, "later")
    hand_over(b, a)
    b.commit_now([Delete(KEY)])
    meet(stores)
    assert lost(stores) == ["lost"] * 3


def shown(store):
    return [conflict.lost.value["data"]["k"] for conflict in store.replica.conflicts(KEY)]


def lose(stores, value="lost", writer="client/ann"):
    """That edit of the first store loses, and then the object is edited once more."""
    a, b, c = stores
    edit(a, value, writer)
    edit(b, f"beats {value[:9]}")
    meet(stores)
    edit(c, f"after {value[:9]}")
    meet(stores)


@pytest.mark.parametrize("writer", WRITERS)
def test_only_a_persons_lost_edit_outlasts_later_edits(stores, writer):
    lose(stores, writer=writer)
    edit(stores[1], "by a controller", "controller/x")
    meet(stores)
    assert [shown(store) for store in stores] == [["lost"] if WRITERS[writer] else []] * 3
    assert "lost" not in str(stores[0].get(KEY))


@pytest.mark.parametrize("way", ["restore", "write again", "dismiss", "delete"])
def test_a_lost_edit_ends_on_every_host_when_somebody_deals_with_it(stores, way):
    a, b, _ = stores
    lose(stores)
    (found,) = b.replica.conflicts(KEY)
    if way == "restore":
        b.commit_now([Restore(KEY, "spec", found.lost.stamp, found.kept.stamp)])
    elif way == "write again":
        edit(b, "lost")
    elif way == "dismiss":
        b.commit_now([Restore(KEY, "spec", found.kept.stamp)])
        assert b.last_write(KEY) == found.kept.stamp, "it must not beat a concurrent edit"
    else:
        b.commit_now([Delete(KEY)])
    meet(stores)
    edit(a, "once more")
    meet(stores)
    assert [shown(store) for store in stores] == [["after lost"] if way == "restore" else []] * 3
    assert lost(stores) == []


def test_a_restore_must_name_the_later_edit_that_it_undoes(stores):
    a, _, _ = stores
    lose(stores)
    (found,) = a.replica.conflicts(KEY)
    edit(a, "newest")
    for replaces in (None, found.kept.stamp):
        with pytest.raises(Conflict, match="was edited since"):
            a.commit_now([Restore(KEY, "spec", found.lost.stamp, replaces)])
    assert a.get(KEY)["data"] == {"k": "newest"}


def test_restoring_one_of_two_lost_edits_keeps_the_other(stores):
    for store, value in zip(stores, ("first", "second", "wins"), strict=True):
        edit(store, value)
    meet(stores)
    a = stores[0]
    a.commit_now([Restore(KEY, "spec", a.replica.conflicts(KEY)[0].lost.stamp)])
    assert (a.get(KEY)["data"]["k"], shown(a)) == ("second", ["first"])


def test_a_dismissal_holds_although_another_host_adds_a_lost_edit_at_once(stores):
    a, b, c = stores
    lose(stores, "dismissed")
    a.commit_now([Restore(KEY, "spec", a.last_write(KEY))])
    edit(b, "new")
    edit(c, "wins")
    hand_over(b, c)
    edit(c, "later")
    meet(stores)
    assert shown(a) == ["new"]


@pytest.mark.parametrize(
    ("size", "kept"), [(1, lost_edits.EDITS_MAX), (lost_edits.BYTES_MAX // 3, 2), (1 << 19, 1)]
)
def test_what_exceeds_the_limits_is_counted_until_that_is_dismissed(stores, size, kept):
    values = [f"{n:02}" + "x" * size for n in range(kept + 3)]
    for value in values:
        lose(stores, value)
    assert shown(stores[0]) == values[3:]
    stores[0].commit_now([Restore(KEY, "spec", stores[0].last_write(KEY))])
    meet(stores)
    assert [lost_edits.of(store.replica.record(KEY)).dropped_count for store in stores] == [3] * 3
    stores[1].commit_now([DismissDropped(KEY)])
    meet(stores)
    assert [lost_edits.of(store.replica.record(KEY)).dropped_count for store in stores] == [0] * 3


@pytest.mark.parametrize("level", [7, 8])
def test_lost_edits_are_stored_only_if_all_members_have_level_8(stores, level):
    member = {"metadata": {"annotations": {levels.ANNOTATION: str(level)}}, "spec": {}}
    stores[0].commit_now([Apply(ObjectKey("Member", "", "other"), member)])
    lose(stores)
    assert [LOST in store.replica.record(KEY).registers for store in stores] == [level == 8] * 3
    assert {store.level for store in stores} == {1}, "the release must still open the store"


@pytest.mark.parametrize("later", ["edit", "deletion"])
def test_an_edit_that_lost_to_a_deletion_outlasts_what_a_newer_object_has_not_seen(stores, later):
    a, b, _ = stores
    edit(a, "old")
    meet(stores)
    edit(a, "lost")
    b.commit_now([Delete(KEY)])
    edit(b, "new")
    if later == "deletion":
        b.commit_now([Delete(KEY)])
    meet(stores)
    edit(a, "unrelated")
    meet(stores)
    assert lost(stores) == ["lost"] * 3
    if later == "deletion":
        a.commit_now([Delete(KEY)])
    else:
        edit(b, "lost")
        edit(b, "changed on purpose")
    meet(stores)
    assert lost(stores) == []


@pytest.mark.parametrize("has_removed", [False, True])
def test_adding_a_lost_key_again_ends_the_edit_unless_it_may_have_removed_one(stores, has_removed):
    def set_keys(store, *keys):
        token = WRITER.set("client/ann")
        store.commit_now([Apply(KEY, {"data": dict.fromkeys(keys, "x")})])
        WRITER.reset(token)

    a, b, c = stores
    set_keys(a, "old")
    meet(stores)
    set_keys(a, "mine", *(() if has_removed else ("old",)))
    set_keys(b, "old", "theirs")
    meet(stores)
    set_keys(c, "old", "theirs", "unrelated")
    assert c.replica.conflicts(KEY)
    set_keys(c, "old", "theirs", "unrelated", "mine")
    meet(stores)
    assert bool(a.replica.conflicts(KEY)) == has_removed
