"""Which volumes of an older release's backup are a project's data."""

import json
from types import SimpleNamespace

import pytest

from edgek.cluster.cache.index import Index
from edgek.errors import Unavailable
from edgek.storage.offsite import sender
from edgek.storage.offsite.layout import Saved
from edgek.storage.operations import other_points


class Repository:
    """Points as the releases wrote them. All their volumes belong to a claim named `db`."""

    def __init__(self):
        self.saved, self.bound, self.reads = [], {}, 0

    def add(self, point, *volumes, bound):
        time = len(self.saved)
        for name in volumes:
            tags = "cluster=", f"volume={name}", "claim=blog/db"
            self.saved.append(Saved(f"{point}-{name}", time, "n", tags))
        parts = (f"part={point}-{name}" for name in volumes)
        self.saved.append(Saved(point, time, "n", ("cluster=", "point", *parts)))
        self.bound[point] = bound

    async def listing(self, *_, having=""):
        return self.saved

    async def run(self, _start, _access, _dump, _no_lock, point, _file):
        self.reads += 1
        if self.bound[point] is None:
            raise Unavailable("it is damaged")
        claim = {"kind": "PersistentVolumeClaim", "spec": {"volumeName": self.bound[point]}}
        return "\n".join(map(json.dumps, ({}, {}, claim))).encode()

    async def offered(self):
        context = SimpleNamespace(
            cache=SimpleNamespace(snapshot=Index()),
            pod_io=SimpleNamespace(start_as_root=None),
            cluster=None,
        )
        points = await other_points._in_repository(context, "blog", "nightly", "")
        return [point.parts["db"].snapshot for point in points]


@pytest.fixture
def repository(monkeypatch):
    repository = Repository()
    monkeypatch.setattr(other_points, "access_to", lambda *_: sender.Access("/mnt/backup", {}))
    monkeypatch.setattr(sender, "listing", repository.listing)
    monkeypatch.setattr(sender, "run", repository.run)
    return repository


async def test_a_retained_volume_is_never_taken_for_its_namesake(repository):
    repository.add("before", "old", bound="old")
    repository.add("deleted", "old", bound="")
    repository.add("first", "new", "old", bound="new")
    repository.add("second", "old", "new", bound="new")
    assert await repository.offered() == ["before-old", "first-new", "second-new"]


async def test_the_objects_are_read_only_until_a_volume_is_known(repository):
    for point in "abc":
        repository.add(point, "only", bound="only")
    repository.add("damaged", "only", bound=None)
    assert await repository.offered() == ["a-only", "b-only", "c-only"]
    assert repository.reads == 2
