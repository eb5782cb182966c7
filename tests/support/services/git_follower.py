"""One node that follows GitSources, with the real store and admission."""

from __future__ import annotations

import json
from contextlib import asynccontextmanager

import trio

from edgek.api.kinds.gitsource import GitSource
from edgek.api.manifest import load
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Apply, Replace
from edgek.config import Config
from edgek.controllers.admission.batch import Batch
from edgek.sources.gitsource.task import Sources
from edgek.status.behaviours.registry import settled
from tests.fakes.store import MemoryStore
from tests.support.services.gitkit import FakeGit, gitsource

POLL_S = 11
SITE, WEB = ObjectKey("GitSource", "", "site"), ObjectKey("Deployment", "default", "web")


def key(name, namespace="default"):
    return ObjectKey("ConfigMap", namespace, name)


class GitFollower:
    def __init__(self):
        self.config, self.git = Config(node_name="n"), FakeGit()
        self.store = MemoryStore(self.config)

    @asynccontextmanager
    async def agent(self):
        self.cache = Cache()
        async with trio.open_nursery() as nursery:
            await nursery.start(self.cache.run, self.store)
            sources = Sources(self.config, self.store, self.cache, self.git, trio.current_time)
            nursery.start_soon(sources.run)
            await trio.sleep(1)
            yield self
            nursery.cancel_scope.cancel()

    async def write(self, *writes):
        await self.store.commit(writes)
        await trio.sleep(1)

    async def apply(self, manifest):
        text = manifest if isinstance(manifest, str) else json.dumps(manifest)
        for each in load(text.encode()):
            batch = Batch(self.store, self.config, self.cache)
            doc = await batch.admit(each.doc, self.store.get(each.key), apply=True)
            await self.write(Apply(each.key, doc))

    async def edit(self, key, change):
        doc = json.loads(json.dumps(self.store.get(key)))
        change(doc)
        await self.write(Replace(key, doc))

    async def push(self, text, name="site"):
        commit = self.git.push(text, name)
        await trio.sleep(POLL_S)
        return commit

    def values(self, namespace="default"):
        docs = self.store.list("ConfigMap", namespace).docs
        return {doc["metadata"]["name"]: doc["data"]["value"] for doc in docs}

    def status(self, name="site"):
        return self.cache.snapshot.get(GitSource, "", name).status

    def events(self):
        return {(doc["reason"], doc["message"]) for doc in self.store.list("Event").docs}

    def verdict(self):
        snapshot = self.cache.snapshot
        return settled(snapshot.find(SITE), snapshot, trio.current_time())

    async def rests(self):
        before = self.store.revision(), self.git.fetches
        await trio.sleep(10 * POLL_S)
        return (self.store.revision(), self.git.fetches) == before


@asynccontextmanager
async def following(text, **spec):
    async with GitFollower().agent() as it:
        it.first = it.git.push(text)
        await it.apply(gitsource(**spec))
        yield it
