"""Each copy equals its source as it was in the freeze, however that changes during the pass."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest

from edgek.storage.worker import listing
from edgek.storage.worker.watch import Watch
from tests.integration.storage.copies.copying import tree
from tests.integration.storage.copies.digested import actual, digests
from tests.simulation.seeds import seeds
from tests.support import privileges
from tests.support.storage.changing_tree import ChangingTree
from tests.support.storage.copy_workers import Point, Replica

pytestmark = pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())
PASSES = ("busy", "calm", "overflow", "calm", "unchanged", "busy", "early overflow", "unchanged")
# After an overflow before an unpaused last pass, that pass walks, and then one that watches anew.
WALKS = {"overflow": 2, "early overflow": 3}


def copy_while_changing(copy, source, kind):
    """Make a pass, check it, and return the tree as it was in the freeze."""
    frozen, is_freezing = {}, threading.Event()

    def keep_changing():
        while kind == "busy" and not is_freezing.wait(0.01):
            source.change()

    def freeze():
        is_freezing.set()
        changing.result()
        if kind == "overflow":
            source.overflow(copy.pids[0])
        source.change(0 if kind == "unchanged" else 10)
        frozen.update(tree(source.top))

    def before_unpaused_pass():
        if kind == "early overflow":
            source.overflow(copy.pids[0])
        elif kind == "calm":
            source.change(10)
            time.sleep(0.1)

    count = 1 if kind == "early overflow" else source.rng.randrange(3)
    copy.unpaused = [before_unpaused_pass] * count
    time.sleep(0.1)  # A file that has just changed is read again, even if its event is missed.
    with ThreadPoolExecutor() as pool:
        changing = pool.submit(keep_changing)
        try:
            record = copy.renew(freeze, lambda: source.change(source.rng.choice([0, 4])))
        finally:
            is_freezing.set()
    assert tree(copy.data()) == frozen, kind
    assert record["atomic"], kind
    if not record["unwatched"]:
        assert copy.walks() == WALKS.get(kind, 1), kind
    return frozen


@pytest.fixture(params=seeds(20))
def source(request, tmp_path):
    return ChangingTree(tmp_path / "source", tmp_path / "outside", Random(request.param))


def test_a_watch_that_advances_while_files_change_gives_the_listing_of_a_walk(source, monkeypatch):
    monkeypatch.chdir(source.top.parent)
    root = source.top.name.encode()
    add = Watch._add
    is_busy = True

    def add_between_changes(watch, path):
        source.change(int(is_busy and source.rng.random() < 0.05))
        add(watch, path)
        source.change(int(is_busy and source.rng.random() < 0.05))

    monkeypatch.setattr(Watch, "_add", add_between_changes)
    with Watch(root) as watch:
        entries = list(watch.walk())
        for _ in range(15):
            is_busy = True
            for _ in range(source.rng.randrange(4)):
                source.change(source.rng.randrange(8))
                entries = list(listing.updated(entries, watch.advance()))
            is_busy = False
            time.sleep(0.07)  # A file that has just changed is unstable, and so always listed.
            entries = list(listing.updated(entries, watch.advance()))
            assert entries == list(listing.walk(root))


def test_a_replica(source, tmp_path):
    replica = Replica(source.top, tmp_path / "class")
    for kind in PASSES:
        copy_while_changing(replica, source, kind)


def test_points_that_share_their_files(source, tmp_path):
    taken, basis = {}, ""
    for number, kind in enumerate(PASSES):
        point = Point(source.top, tmp_path / "class", f"point-{number}", basis)
        point.records_digests = True
        taken[point] = copy_while_changing(point, source, kind)
        if source.rng.random() < 0.7:
            point.ask("complete_digests")
        basis = point.name
    for point, frozen in taken.items():
        assert tree(point.data()) == frozen
        assert digests(point).items() <= actual(point.data()).items()
