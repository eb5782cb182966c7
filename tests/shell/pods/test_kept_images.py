"""The last good image is noted, kept and used again, over a fake runtime."""

import pytest
import trio

from edgek.api.stored import update_record
from edgek.api.workload import GOOD_IMAGES
from edgek.images.architectures import OWN
from edgek.images.gc_task import ImageCollector
from tests.shell.pods.images import (
    BAD,
    DIGEST,
    GOOD,
    NAME,
    SPEC,
    create,
    image_of,
    record,
    start,
    web,
)
from tests.support.pods.podman_rig import running_rig


async def noted(rig, image):
    await rig.until(lambda: image.id in web(rig).metadata.annotations.get(GOOD_IMAGES + OWN, ""))


async def passed(rig):
    """Run a pod of a good template, and then move the tag. Return its owner and the template."""
    rig.runtime.remote[NAME], rig.runtime.repo_digests[GOOD.id] = GOOD, (DIGEST,)
    rule = {"targets": {"selector": {}}, "rollback": {"probation": "1m"}}
    create(rig, "edgek.dev/v1", "WorkloadPolicy", rule)
    spec = {"selector": {}, "template": {"spec": SPEC}}
    owner = create(rig, "apps/v1", "ReplicaSet", spec, [create(rig, "apps/v1", "Deployment", spec)])
    assert await image_of(rig, "first", owner) == GOOD.id
    record(rig, update_record.PASSED, good := web(rig).template())
    await noted(rig, GOOD)
    await rig.runtime.untag(NAME)
    rig.runtime.local[NAME] = rig.runtime.remote[NAME] = BAD
    return owner, good


@pytest.mark.parametrize("state", [update_record.PROBATION, update_record.ROLLED_BACK])
async def test_a_moved_tag_does_not_reach_the_good_template(
    tmp_path, autojump_clock, monkeypatch, state
):
    spared, init = [], ImageCollector.__init__

    def spy(self, *args, **more):
        spared.append(args[3])
        init(self, *args, **more)

    monkeypatch.setattr(ImageCollector, "__init__", spy)
    async with running_rig(tmp_path) as rig:
        owner, good = await passed(rig)
        record(rig, state, good)
        rig.delete("first")
        await rig.until(lambda: not rig.pods.workers)
        assert set(spared[0]()) == {GOOD.id}
        rig.runtime.calls.clear()
        assert await image_of(rig, "second", owner) == GOOD.id
        assert f"pull {NAME}" not in rig.runtime.calls


async def test_the_tag_decides_while_the_spec_has_the_good_template(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        owner, _ = await passed(rig)
        assert await image_of(rig, "second", owner) == BAD.id


async def test_a_lost_image_is_pulled_by_its_digest_and_never_replaced(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        owner, good = await passed(rig)
        record(rig, update_record.ROLLED_BACK, good)
        del rig.runtime.nameless[GOOD.id]
        start(rig, "second", owner)
        await trio.sleep(60)
        await rig.until(lambda: "has the last good image" in str(rig.status("second")))
        rig.runtime.remote[DIGEST] = GOOD
        await rig.until_phase("second", "Running")
        assert BAD.id not in {c.image_id for c in rig.runtime.containers.values()}
