"""A commit that loses a kustomization, with the real git and the real kustomize."""

import pytest
import trio
from attrs import evolve

from edgek.api.core import ConfigMap
from edgek.api.kinds.gitsource import SYNC
from edgek.sources.gitsource.repository import Repositories
from tests.support.clients import needs
from tests.support.clients import on_path as on_path
from tests.support.services.git_follower import SITE, GitFollower, key
from tests.support.services.gitkit import gitsource, maps

pytestmark = [pytest.mark.usefixtures("on_path"), pytest.mark.real_clock]

PREFIX = "namePrefix: k-\nresources: "
FLAT = {"kustomization.yaml": PREFIX + "[a.yaml]", "a.yaml": maps("a")}
LAYERED = {
    "prod/kustomization.yaml": PREFIX + "[../base]",
    "base/kustomization.yaml": "resources: [a.yaml]",
    "base/a.yaml": maps("a"),
}


async def synced(it):
    request = str(it.store.revision())
    await it.edit(SITE, lambda doc: doc["metadata"]["annotations"].update({SYNC: request}))
    with it.cache.changes({type(it.cache.snapshot.find(SITE))}) as changes:
        while it.status().last_handled_sync != request:
            await changes.wait()
    return set(it.values())


@needs("kubectl")
@pytest.mark.parametrize(
    ("files", "part", "older"), [(FLAT, "a.yaml", False), (LAYERED, "base", True)]
)
@pytest.mark.long
async def test_the_parts_are_refused_until_they_are_renamed(repo, tmp_path, files, part, older):
    def record():
        (doc,) = it.store.list("ConfigMap", "kube-system").docs
        return doc

    it = GitFollower()
    it.config = evolve(it.config, state_dir=tmp_path)
    it.git = Repositories(it.config)
    repo.commit(files)
    async with it.agent():
        await it.apply(gitsource(url=f"file://{repo.path}", interval="1h"))
        assert await synced(it) == {"k-a"}
        if older:  # The record is that of a release which noted no kustomizations.
            name = record()["metadata"]["name"]
            await it.edit(key(name, "kube-system"), lambda doc: doc["data"].pop("kustomizations"))
    async with it.agent():  # An upgrade finds no new commit, and completes the record.
        with trio.fail_after(30), it.cache.changes({ConfigMap}) as changes:
            while "kustomizations" not in record()["data"]:
                await changes.wait()
    repo.git("rm", next(iter(files)))
    repo.git("commit", "-mRemove")
    async with it.agent():
        assert await synced(it) == {"k-a"}
        assert f"its part {part} is still there" in it.verdict().reason
        repo.git("mv", part, f"plain-{part}")
        repo.git("commit", "-mRename")
        assert await synced(it) == {"a"}
