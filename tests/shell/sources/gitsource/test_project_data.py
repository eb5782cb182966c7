"""What a GitSource refuses, to keep a Compose project's data safe."""

import json

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.api.stored import data_switch
from edgek.cluster.store.api import Delete
from edgek.projects.compose.host import Host
from edgek.sources import objects
from edgek.sources.tree import Tree
from tests.support.services.git_follower import POLL_S, SITE, GitFollower
from tests.support.services.gitkit import gitsource


def project(folder, service, image_volumes=("/db",)):
    text = f"name: shop\nservices: {{{service}: {{image: db, volumes: ['./data:/data']}}}}"
    (folder / "compose.yaml").write_text(text)
    host = Host(volumes_of=lambda *_: list(image_volumes))
    found = objects.read(str(folder), Tree(), [], objects.ComposeOptions(survey=lambda _: host))
    return "\n---\n".join(json.dumps(it.value) for it in found)


async def test_a_renamed_service_waits_for_an_old_one_that_is_not_pruned(tmp_path, autojump_clock):
    new = ObjectKey("Deployment", "shop", "new")
    async with GitFollower().agent() as world:
        await world.apply(project(tmp_path, "old", ()))
        world.git.push(project(tmp_path, "new", ()))
        await world.apply(gitsource(prune=True))
        assert "new would run beside old" in str(world.store.get(SITE)["status"])
        assert not world.store.get(new)
        await world.write(Delete(ObjectKey("Deployment", "shop", "old")))
        await trio.sleep(POLL_S)
        assert world.store.get(new)


async def test_a_renamed_service_waits_before_it_leaves_its_image_volume(tmp_path, autojump_clock):
    async with GitFollower().agent() as world:
        await world.apply(project(tmp_path, "old"))
        world.git.push(project(tmp_path, "new"))
        await world.apply(gitsource(prune=True))
        assert "new leaves its data in the volume old-db" in world.verdict().reason
        assert not world.store.get(ObjectKey("Deployment", "shop", "new"))


def projects(folder, image, **volumes):
    """Return a commit with a project for each keyword, which mounts the volume of that name."""
    docs = []
    for name, volume in volumes.items():
        service = {"image": image, "volumes": [f"{volume}:/db"]}
        compose = {"name": name, "services": {"app": service}, "volumes": {volume: None}}
        (folder / "compose.yaml").write_text(json.dumps(compose))
        docs += (it.value for it in objects.read(str(folder), Tree(), [], objects.ComposeOptions()))
    return "\n---\n".join(map(json.dumps, docs))


def running(world, project):
    spec = world.store.get(ObjectKey("Deployment", project, "app"))["spec"]["template"]["spec"]
    return spec["containers"][0]["image"], spec["volumes"][0]["persistentVolumeClaim"]["claimName"]


async def take_step(world):
    """Run the `edgek annotate` that the verdict names."""
    (step,) = world.verdict().steps
    _, _, namespace, answer, _ = str(step.command).split()
    marks = {data_switch.ANSWER: answer.partition("=")[2]}
    key = ObjectKey("Namespace", "", namespace.partition("/")[2])
    await world.edit(key, lambda doc: doc["metadata"].setdefault("annotations", {}).update(marks))


@pytest.mark.parametrize("restarts", [False, True])
async def test_only_the_projects_that_would_leave_their_data_wait(
    tmp_path, autojump_clock, restarts
):
    world = GitFollower()

    async def answer_both():
        await take_step(world)
        assert [running(world, it) for it in ("blog", "shop")] == [("v2", "new"), ("v1", "db")]
        await take_step(world)
        assert running(world, "shop") == ("v2", "new")
        assert world.verdict().state == "Settled"

    async with world.agent():
        world.git.push(projects(tmp_path, "v1", blog="db", shop="db", wiki="db"))
        await world.apply(gitsource(prune=True))
        await world.push(projects(tmp_path, "v2", blog="new", shop="new", wiki="db"))
        assert running(world, "wiki") == ("v2", "db")
        assert running(world, "blog") == running(world, "shop") == ("v1", "db")
        assert "is applied without blog, shop" in world.verdict().reason
        assert await world.rests()
        if not restarts:
            await answer_both()
    if restarts:
        async with world.agent():
            await answer_both()


async def test_a_commit_that_puts_the_mount_back_ends_the_wait(tmp_path, autojump_clock):
    async with GitFollower().agent() as world:
        world.git.push(projects(tmp_path, "v1", shop="db"))
        await world.apply(gitsource(prune=True))
        await world.push(projects(tmp_path, "v2", shop="new"))
        assert world.verdict().state == "Unsettled"
        await world.push(projects(tmp_path, "v2", shop="db"))
        assert (running(world, "shop"), world.verdict().state) == (("v2", "db"), "Settled")
