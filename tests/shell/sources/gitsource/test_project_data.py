"""What a GitSource refuses or warns of, to keep a Compose project's data safe."""

import json

import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Apply, Delete
from edgek.projects.compose.host import Host
from edgek.sources import objects
from edgek.sources.tree import Tree
from tests.support.services.git_follower import POLL_S, SITE, GitFollower
from tests.support.services.gitkit import gitsource


def project(folder, service):
    text = f"name: shop\nservices: {{{service}: {{image: db, volumes: ['./data:/data']}}}}"
    (folder / "compose.yaml").write_text(text)
    host = Host(volumes_of=lambda *_: ["/db"])
    found = objects.read(str(folder), Tree(), [], objects.Options(survey=lambda _: host))
    return "\n---\n".join(json.dumps(it.value) for it in found)


async def test_a_renamed_service_waits_for_an_old_one_that_is_not_pruned(tmp_path, autojump_clock):
    new = ObjectKey("Deployment", "shop", "new")
    async with GitFollower().agent() as world:
        await world.apply(project(tmp_path, "old"))
        world.git.push(project(tmp_path, "new"))
        await world.apply(gitsource(prune=True))
        assert "new would run beside old" in str(world.store.get(SITE)["status"])
        assert not world.store.get(new)
        await world.write(Delete(ObjectKey("Deployment", "shop", "old")))
        await trio.sleep(POLL_S)
        assert world.store.get(new)


async def test_an_older_member_is_named(tmp_path, autojump_clock):
    async with GitFollower().agent() as world:
        world.git.push(project(tmp_path, "app"))
        await world.apply(gitsource())
        assert not world.store.get(SITE)["status"].get("warnings")
        member = {"apiVersion": "edgek.dev/v1", "kind": "Member", "metadata": {"name": "attic"}}
        await world.write(Apply(ObjectKey("Member", "", "attic"), member))
        await trio.sleep(POLL_S)
        assert world.store.get(SITE)["status"]["warnings"][0].endswith("app-db; upgrade attic")
