"""A service's image is recorded before it starts, and kept afterwards, over a fake runtime."""

import trio

from edgek.api.kinds.restorepoint import HISTORY
from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.cluster.store.api import Delete
from edgek.errors import StoreUnavailable
from edgek.images.gc_task import ImageCollector
from edgek.projects.updates import history
from edgek.projects.updates.records import versions
from tests.shell.pods.images import GOOD, NAME, SPEC, removed
from tests.support.pods.podman_rig import pod_document, running_rig

KEY = ObjectKey("ProjectHistory", "default", HISTORY)


def start_service(rig):
    rig.runtime.remote[NAME] = GOOD
    rig.store.commit_now(versions.create_history("default", rig.cache.snapshot))
    doc = pod_document("web") | {"spec": SPEC}
    doc["metadata"]["labels"] = {COMPOSE_SERVICE: "web"}
    rig.create(doc)


async def test_no_container_exists_until_its_image_is_recorded(tmp_path, monkeypatch):
    async with running_rig(tmp_path) as rig:
        commit = rig.store.commit

        async def refuse_history(writes, **options):
            if any(getattr(write, "key", None) == KEY for write in writes):
                raise StoreUnavailable("the disk is full")
            return await commit(writes, **options)

        with monkeypatch.context() as patch:
            patch.setattr(rig.store, "commit", refuse_history)
            start_service(rig)
            await rig.until(lambda: "the disk is full" in str(rig.status("web")))
            assert GOOD.id not in {c.image_id for c in rig.runtime.containers.values()}
        await rig.until_phase("web", "Running")
        (image,) = history.started(rig.cache.snapshot.find(KEY))
        assert image.ids == (GOOD.id,)


async def test_a_full_disk_spares_the_image_of_the_data(tmp_path, autojump_clock, monkeypatch):
    monkeypatch.setattr(ImageCollector, "_used", lambda *_: 99.0)
    async with running_rig(tmp_path) as rig:
        start_service(rig)
        await rig.until_phase("web", "Running")
        await removed(rig, "web")
        await trio.sleep(700)
        assert await rig.runtime.image(GOOD.id)
        rig.store.commit_now([Delete(KEY)])
        await trio.sleep(700)
        assert not await rig.runtime.image(GOOD.id)
