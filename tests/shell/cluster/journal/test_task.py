"""The journal beside the real store."""

import pytest
import trio

from edgek.api.codec import structure_lenient
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.journal.clock import Reading
from edgek.cluster.journal.file import JournalFile
from edgek.cluster.journal.occurrence import Subject
from edgek.cluster.journal.task import Journal
from edgek.cluster.membership import Alone, Peer
from edgek.cluster.store.api import Create, Delete
from edgek.cluster.store.disk.lmdb import open_store
from edgek.config import Config
from edgek.controllers.runtime.events import Recorder
from edgek.controllers.runtime.types import Notice
from edgek.errors import NotFound


def document(version, kind, name, owner=None):
    meta = {"name": name, "namespace": "field"}
    if owner is not None:
        named = {key: owner["metadata"][key] for key in ("name", "uid")}
        kind_of = {key: owner[key] for key in ("apiVersion", "kind")}
        meta["ownerReferences"] = [{**named, **kind_of, "controller": True}]
    return {"apiVersion": version, "kind": kind, "metadata": meta}


async def test_it_keeps_the_committed_events_of_edgek_under_their_top_owner(tmp_path):
    config, cache = Config(node_name="n1", state_dir=tmp_path), Cache()
    async with (
        open_store(config, cluster_id="c", node_key="n1") as store,
        trio.open_nursery() as nursery,
    ):

        async def create(doc):
            key = ObjectKey(doc["kind"], "field", doc["metadata"]["name"])
            return (await store.commit([Create(key, doc)]))[0].doc

        def event(message):
            notice = Notice(structure_lenient(gone), "Normal", "Exited", message)
            return Recorder("n1").record(notice, "pods", 1.0, 1.0)

        cron = await create(document("batch/v1", "CronJob", "hourly"))
        job = await create(document("batch/v1", "Job", "hourly-1", cron))
        gone = document("v1", "Pod", "hourly-1-x", job)
        await nursery.start(cache.run, store)
        alone, file = Alone(Peer(name="n1", node_id="1")), JournalFile(tmp_path / "events")
        journal = Journal(file, store, alone, lambda: cache.snapshot, None, lambda: Reading(9, 9))
        await nursery.start(journal.run, "boot")
        store.listen_events(journal.record)

        field = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "field"}}
        await store.commit([Create(ObjectKey("Namespace", "", "field"), field), event("real")])
        await create(event("by a user").doc)
        with pytest.raises(NotFound):
            await store.commit([event("refused"), Delete(ObjectKey("Pod", "field", "none"))])

        (found,) = (await journal.gather("field", 0)).occurrences
        assert (found.message, found.about.name) == ("real", "hourly-1-x")
        assert found.owner == Subject("CronJob", "field", "hourly", cron["metadata"]["uid"])
        nursery.cancel_scope.cancel()
