"""Hosts that run the real journal under virtual time, with real files and streams in memory."""

import errno
from contextlib import asynccontextmanager, suppress
from functools import partial

import trio
from trio.testing import MockClock, memory_stream_pair

from edgek.api.codec import structure_lenient
from edgek.api.meta import ObjectKey, OwnerReference
from edgek.cluster.cache.index import Index
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.journal import link
from edgek.cluster.journal.clock import Reading
from edgek.cluster.journal.file import JournalFile
from edgek.cluster.journal.task import Journal
from edgek.cluster.membership import Peer, State, View
from edgek.cluster.replication.hlc import ZERO, Hlc
from edgek.cluster.store.api import Create, Delete, PutEvent
from tests.fakes.store import MemoryStore

EPOCH_S = 1_800_000_000
HOUR, DAY = 3600, 86_400
PAGE = 4096


def play(story, folder, monkeypatch, names="abc", clock=None, **site):
    """Run `story(site)`. Work for threads runs inline, so that the clock cannot overtake it."""

    async def inline(work, *args, limiter=None):
        await trio.lowlevel.checkpoint()
        return work(*args)

    async def main():
        async with opened(folder, names, **site) as made:
            await story(made)

    monkeypatch.setattr(trio.to_thread, "run_sync", inline)
    monkeypatch.setattr("os.fdatasync", lambda _: None)
    monkeypatch.setattr("os.fsync", lambda _: None)
    trio.run(main, clock=clock or MockClock(autojump_threshold=0))


@asynccontextmanager
async def opened(folder, names, **site):
    async with trio.open_nursery() as nursery:
        made = Site(folder, nursery, names, **site)
        for host in made.hosts.values():
            await host.boot()
        yield made
        nursery.cancel_scope.cancel()


class Disk(JournalFile):
    """Counts writes in whole pages, with three more for the file system's own records."""

    def __init__(self, path):
        super().__init__(path)
        self.path, self.written, self.writes = path, 0, []
        self.is_full = self.is_off = False

    def append(self, data):
        if self.is_full and not self.is_off:
            super().append(data[: len(data) // 2])
            self.size -= len(data) // 2
        self._count(data)
        super().append(data)

    def replace(self, data):
        self._count(data)
        super().replace(data)

    def _count(self, data):
        if self.is_full or self.is_off:
            raise OSError(errno.ENOSPC, "No space left on device")
        self.written += (len(data) // PAGE + 4) * PAGE
        self.writes.append(trio.current_time())


class Host:
    def __init__(self, site, name):
        self.site, self.name = site, name
        self.is_up, self.is_known_away = False, False
        self.skew_s, self.boots, self.dialed = 0, 0, 0
        self.listeners = []
        self.floor = ZERO

    @property
    def view(self):
        return View(me=self.name, peers={n: h.peer() for n, h in self.site.hosts.items()})

    def listen(self, listener):
        self.listeners.append(listener)

    def peer(self):
        state = State.DEAD if self.is_known_away else State.ALIVE
        level = 7 if self.name in self.site.older else 8
        return Peer(name=self.name, node_id=self.name, state=state, level=level, version="1")

    def wall(self):
        return EPOCH_S + trio.current_time() + self.skew_s

    def now(self):
        return Reading(int(self.wall() * 1000), int((trio.current_time() - self.booted) * 1000))

    async def boot(self):
        self.booted, self.boots, self.listeners = trio.current_time(), self.boots + 1, []
        self.disk, self.hlc = Disk(self.site.folder / self.name), Hlc(self.floor, *self.now())
        site, dial = self.site, partial(self.site.dial, self.name)
        self.journal = Journal(self.disk, site.store, self, lambda: site.index, dial, self.now)
        await site.nursery.start(self._run)
        self.is_up = True
        site.announce(self, is_away=False)

    async def _run(self, task_status):
        self.ended = trio.Event()
        async with trio.open_nursery() as self.tasks:
            await self.tasks.start(self.journal.run, f"boot-{self.boots}")
            task_status.started()
        self.ended.set()

    async def stop(self, *, is_clean=True, is_noticed=True):
        self.is_up, self.disk.is_off = False, not is_clean
        self.floor = self.hlc.last if is_clean else self.floor
        self.tasks.cancel_scope.cancel()
        await self.ended.wait()
        if is_noticed:
            self.site.announce(self, is_away=True)

    def record(self, message, *, reason="Exited", name="web-1", namespace="default", owner="web"):
        kind = "Pod" if namespace else "Node"
        about = {"kind": kind, "namespace": namespace, "name": name, "uid": f"uid-{name}"}
        doc = {
            "metadata": {"annotations": {"edgek.dev/exit-code": "28"}},
            "involvedObject": about,
            "type": "Warning",
            "reason": reason,
            "message": message,
        }
        controller = OwnerReference(api_version="v1", kind="Job", name=owner, uid=f"uid-{owner}")
        write = PutEvent(ObjectKey("Event", "default", "e"), doc, controller if namespace else None)
        self.hlc.advance(*self.now())
        self.journal.record(write, self.hlc.stamp())

    async def past(self, ago_s=13 * DAY, namespace=""):
        return await self.journal.gather(namespace, self.wall() - ago_s)

    async def messages(self, ago_s=13 * DAY, namespace=""):
        return [it.message for it in (await self.past(ago_s, namespace)).occurrences]

    async def gaps(self, ago_s=13 * DAY):
        return [(it.host, it.cause.name) for it in (await self.past(ago_s)).gaps]


class Site:
    def __init__(self, folder, nursery, names, older="", part_time=""):
        self.folder, self.nursery, self.older = folder, nursery, set(older)
        self.store, self.index = MemoryStore(), Index()
        self.hosts = {name: Host(self, name) for name in names}
        for name in names:
            labels = {"edgek.dev/part-time": "true"} if name in part_time else {}
            meta = {"name": name, "uid": name, "labels": labels}
            for version, kind in (("edgek.dev/v1", "Member"), ("v1", "Node")):
                doc = {"apiVersion": version, "kind": kind, "metadata": meta}
                self.index.put(structure_lenient(doc))

    def __iter__(self):
        return iter(self.hosts.values())

    def announce(self, host, *, is_away):
        host.is_known_away = is_away
        away = {it.name: Away(0.0) for it in self if it.is_known_away}
        self.index.presence = NodeLiveness(away=away)
        for listener in [listener for it in self for listener in it.listeners]:
            listener(None)

    def create_namespace(self, name):
        doc = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
        self.store.commit_now([Create(ObjectKey("Namespace", "", name), doc)])

    def delete_namespace(self, name):
        (written,) = self.store.commit_now([Delete(ObjectKey("Namespace", "", name))])
        for host in self:
            host.journal.observe(structure_lenient(written.doc), None)

    async def dial(self, caller, peer, _protocol):
        target = self.hosts[peer.name]
        target.dialed += 1
        if not target.is_up:
            await trio.sleep_forever()
        near, far = memory_stream_pair()
        target.tasks.start_soon(_serve, target.journal, far, caller)
        return near


async def _serve(journal, stream, caller):
    async with stream:
        with suppress(*link.BROKEN):
            await journal.serve(stream, caller)
