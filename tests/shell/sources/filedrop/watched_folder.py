"""The file drop on a real directory, over a store in memory."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Create
from edgek.config import Config
from edgek.sources.filedrop import task, watching
from edgek.sources.filedrop.status import FileStatus
from edgek.sources.filedrop.task import FileDrop
from tests.fakes.store import MemoryStore

DEADLINE_S = 20.0


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    """The settling time is real time here: short, but long enough to be seen."""
    monkeypatch.setattr(watching, "SETTLE_S", 0.05)
    monkeypatch.setattr(watching, "QUIET_S", 0.1)
    monkeypatch.setattr(task, "SETTLE_S", 0.05)
    monkeypatch.setattr(task, "RETRY_S", 0.05)


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    made = tmp_path / "manifests"
    made.mkdir()
    return made


def namespace(name: str) -> dict:
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}


def manifest(*names: str, value: str = "1", namespace: str = "default") -> str:
    return "---\n".join(
        f"apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, namespace: {namespace}}}\n"
        f"data: {{value: '{value}'}}\n"
        for name in names
    )


def opened(path: Path):
    """As a program does that writes a file bit by bit."""
    return open(path, "w")


def key(name: str, namespace: str = "default") -> ObjectKey:
    return ObjectKey("ConfigMap", namespace, name)


class WatchedFolder:
    """One node's store and directory; the agent may come and go."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.config = Config(node_name="n", manifests_dir=directory, body_bytes_max=100_000)
        self.store = MemoryStore(self.config)
        self.drop: FileDrop | None = None

    async def prepare(self) -> None:
        node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}}
        writes = [
            Create(ObjectKey("Namespace", "", n), namespace(n)) for n in ("default", "kube-system")
        ]
        await self.store.commit([*writes, Create(ObjectKey("Node", "", "n"), node)])

    @asynccontextmanager
    async def agent(self, deadline_s=DEADLINE_S, images=None):
        cache = self.cache = Cache()
        with trio.fail_after(deadline_s):
            async with trio.open_nursery() as nursery:
                await nursery.start(cache.run, self.store)
                self.drop = await nursery.start(
                    task.run, self.config, self.store, cache, None, images
                )
                yield self
                nursery.cancel_scope.cancel()

    def write(self, name: str, text: str) -> None:
        """As a careful editor does: whole, by rename."""
        hidden = self.directory / f".{name}.new"
        hidden.write_text(text)
        hidden.rename(self.directory / name)

    def value(self, name: str, namespace: str = "default") -> str | None:
        doc = self.store.get(key(name, namespace))
        return doc["data"]["value"] if doc else None

    def uid(self, name: str) -> str:
        doc = self.store.get(key(name))
        assert doc is not None
        return doc["metadata"]["uid"]

    async def until(self, condition: Callable[[], object]) -> None:
        with self.store.watch() as watcher:
            while not condition():
                with trio.move_on_after(0.02):
                    await watcher.batch()

    async def value_is(self, name: str, value: str | None) -> None:
        await self.until(lambda: self.value(name) == value)

    def state(self, name: str) -> FileStatus:
        assert self.drop is not None
        found = [s for s in self.drop.status() if s.file == name]
        return found[0] if found else FileStatus(name, "", 0)

    async def state_is(self, name: str, state: str) -> FileStatus:
        await self.until(lambda: self.state(name).state == state)
        return self.state(name)

    async def rest(self) -> None:
        """Until what was done in the directory till now is worked off."""
        assert self.drop is not None
        await self.drop.level()

    def events(self) -> list[tuple[str, str]]:
        docs = self.store.list("Event", "default").docs
        return [(d["reason"], d["message"]) for d in docs]


@pytest.fixture
async def world(directory: Path) -> WatchedFolder:
    made = WatchedFolder(directory)
    await made.prepare()
    return made
