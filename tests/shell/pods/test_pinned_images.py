"""A tag's digest is recorded once, and only an update changes it, over a fake runtime."""

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.api.stored import digests, update_record
from edgek.cluster.store.api import Create, Delete
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.host.runtime.image_names import BY_DIGEST
from edgek.host.runtime.model import Image
from edgek.images.architectures import OWN
from tests.shell.pods.images import NAME, SPEC, create, image_of, removed, start, web
from tests.support.pods.podman_rig import pod_document, running_rig

PIN = {"targets": {"selector": {}}, "images": {"follow": "Pin"}}


def digest(number):
    return f"sha256:{str(number) * 64}"


def push(rig, number):
    image, name = Image("abcde"[number] * 64), f"reg.example/app@{digest(number)}"
    rig.runtime.remote[NAME] = rig.runtime.remote[name] = image
    rig.runtime.repo_digests[image.id] = (name,)
    return image.id


def imported(tmp_path, text):
    (tmp_path / "state").mkdir()
    (tmp_path / "state" / "imported-images").write_text(text)


def deployed(rig, policy=PIN):
    if policy:
        create(rig, "edgek.dev/v1", "WorkloadPolicy", policy)
    spec = {"selector": {}, "template": {"spec": SPEC}}
    return create(rig, "apps/v1", "ReplicaSet", spec, [create(rig, "apps/v1", "Deployment", spec)])


async def pinned(rig):
    first, owner = push(rig, 1), deployed(rig)
    assert await image_of(rig, "first", owner) == first
    await rig.until(lambda: digests.of(web(rig)) == {NAME: digest(1)})
    return first, owner


async def updated(rig, number, state):
    """Do what `edgek update` and the controllers would. Return the id that the new pod runs."""
    push(rig, number)
    before, name = update_record.update_of(web(rig)), f"web-{number}"
    new = digests.taken(web(rig), {NAME: digest(number)}, "other")
    good = before.good if before else update_record.wanted(web(rig))
    good = update_record.wanted(new) if state == update_record.PASSED else good
    update = update_record.Update(number=number, state=state, since=0.0, good=good)
    rig.store.commit_now(
        edit(web(rig), with_annotations(new, {update_record.PREFIX: update.text()}))
    )
    stamp = {"annotations": dict(update_record.wanted(new).metadata.annotations)}
    top = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "controller": True}
    meta = {"name": name, "ownerReferences": [top | {"uid": new.metadata.uid}]}
    spec = {"selector": {}, "template": {"metadata": stamp, "spec": SPEC}}
    key = ObjectKey("ReplicaSet", "default", name)
    (made,) = rig.store.commit_now([Create(key, {"metadata": meta, "spec": spec})])
    owner = top | {"kind": "ReplicaSet", "name": name, "uid": made.doc["metadata"]["uid"]}
    pod = pod_document(name) | {"spec": SPEC}
    pod["metadata"] |= stamp | {"ownerReferences": [owner]}
    rig.create(pod)
    await rig.until_phase(name, "Running")
    id = rig.status(name).container_statuses[0].container_id.removeprefix("podman://")
    await trio.sleep(30)
    return rig.runtime.containers[id].image_id


async def test_a_moved_tag_reaches_no_new_pod_and_no_registry_is_asked(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        first, owner = await pinned(rig)
        assert update_record.wanted(web(rig)) == web(rig).template()
        rig.runtime.local[NAME] = Image(push(rig, 2))
        rig.runtime.nameless[first] = Image(first)
        rig.runtime.calls.clear()
        assert await image_of(rig, "second", owner) == first
        assert not [call for call in rig.runtime.calls if call.startswith("pull")]


async def test_a_lost_image_is_pulled_by_its_digest_and_never_by_its_tag(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        first, owner = await pinned(rig)
        await removed(rig, "first")
        rig.runtime.local.clear(), rig.runtime.remote.clear()
        push(rig, 2)
        start(rig, "second", owner)
        await rig.until(lambda: f"is kept at {digest(1)}" in str(rig.status("second")))
        rig.runtime.remote[f"reg.example/app@{digest(1)}"] = Image(first)
        await rig.until_phase("second", "Running")
        assert first in {c.image_id for c in rig.runtime.containers.values()}
        assert NAME not in rig.runtime.local


async def test_without_the_policy_the_tag_decides_again(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        _, owner = await pinned(rig)
        rig.store.commit_now([Delete(ObjectKey("WorkloadPolicy", "default", "web"))])
        await rig.until(lambda: not digests.has_record(web(rig)))
        assert push(rig, 2) == await image_of(rig, "second", owner)


async def test_an_imported_image_has_no_digest(tmp_path, autojump_clock):
    imported(tmp_path, f"{NAME}\n")
    async with running_rig(tmp_path) as rig:
        rig.runtime.local[NAME] = Image(push(rig, 1))
        await image_of(rig, "first", deployed(rig))
        await trio.sleep(30)
        assert not digests.has_record(web(rig))


@pytest.mark.parametrize("policy", [PIN, None])
async def test_the_good_template_keeps_its_image_and_its_tag(tmp_path, autojump_clock, policy):
    async with running_rig(tmp_path) as rig:
        first, owner = push(rig, 1), deployed(rig, policy)
        await image_of(rig, "first", owner)
        await trio.sleep(1)
        assert await updated(rig, 2, update_record.PROBATION) == push(rig, 2)
        assert await image_of(rig, "again", owner) == first
        assert rig.runtime.local[NAME].id == first


async def test_the_tag_follows_and_only_the_image_before_stays(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        first, _ = await pinned(rig)
        second = await updated(rig, 2, update_record.PASSED)
        await removed(rig, "first")
        assert rig.runtime.local[NAME].id == second
        assert await rig.runtime.image(first)
        third = await updated(rig, 3, update_record.PASSED)
        await removed(rig, "web-2")
        await trio.sleep(30)
        assert rig.runtime.local[NAME].id == third
        assert {image.id for image in await rig.runtime.images()} & {first, second} == {second}


async def test_an_adopted_image_runs_with_no_pull_and_gets_its_tag(tmp_path, autojump_clock):
    imported(tmp_path, f"{BY_DIGEST}{digest(1)}\n")
    async with running_rig(tmp_path) as rig:
        rig.runtime.local[BY_DIGEST + digest(1)], owner = Image("f" * 64), deployed(rig)
        push(rig, 2)
        await trio.sleep(1)
        adopted = with_annotations(web(rig), {digests.FIRST: f"{NAME}={digest(1)}"})
        rig.store.commit_now(edit(web(rig), adopted))
        assert await image_of(rig, "first", owner) == "f" * 64
        await trio.sleep(30)
        rig.store.commit_now(edit(web(rig), with_annotations(web(rig), {digests.FIRST: None})))
        assert await image_of(rig, "second", owner) == rig.runtime.local[NAME].id == "f" * 64
        assert digests.of(web(rig)) == {NAME: digest(1)}


async def test_without_a_history_the_newest_import_runs(tmp_path, autojump_clock):
    imported(tmp_path, f"{NAME}\n")
    async with running_rig(tmp_path) as rig:
        rig.runtime.local[NAME] = Image("f" * 64)
        owner = deployed(rig)
        await trio.sleep(1)
        record = digests.Digests(first={NAME: [digest(1)]}, ids={f"{OWN} {digest(1)}": "1" * 64})
        rig.store.commit_now(edit(web(rig), digests.with_record(web(rig), record, "other")))
        assert await image_of(rig, "first", owner) == "f" * 64


async def test_the_digest_of_a_copy_is_not_recorded_beside_the_registrys(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        id, owner = push(rig, 1), deployed(rig)
        rig.runtime.repo_digests[id] = (f"@{digest(9)}", *rig.runtime.repo_digests[id])
        await image_of(rig, "first", owner)
        await rig.until(lambda: digests.of(web(rig)))
        assert digests.every(web(rig)) == {NAME: [digest(1)]}
