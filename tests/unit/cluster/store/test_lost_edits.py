"""Which writes count as a person's lost edits, and what ends them on every host."""

from itertools import count, permutations

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Apply, Delete, DismissEdit, Restore
from edgek.cluster.store.authors import WRITER, is_by_person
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
