"""`edgek sync`, `get` and `why` with a GitSource that follows a real local repository."""

import json
import re
import time

import trio

from edgek.api.meta import ObjectKey
from edgek.api.stored.home import HOME
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.store.api import Apply, PutStatus
from edgek.sources.gitsource.repository import Repositories
from edgek.sources.gitsource.task import Sources
from tests.support.server.command import Edgek
from tests.support.server.serverkit import serving
from tests.support.services.gitkit import gitsource, maps
from tests.support.services.gitserver import Repository

FILE = "apps/web/a.yaml"


async def test_a_commit_is_applied_or_refused_with_its_place(tmp_path):
    repository, state = Repository(tmp_path / "site"), tmp_path / "state"
    state.mkdir()
    good = repository.commit({FILE: maps("a")})[:12]
    async with serving(state_dir=state) as world, trio.open_nursery() as nursery:
        config, edgek = world.config, Edgek(world, tmp_path)
        sources = Sources(config, world.store, world.cache, Repositories(config), time.time)
        nursery.start_soon(sources.run)
        source = gitsource(url=f"file://{repository.path}", path="apps", interval="1h")
        await edgek("apply", "-f", "-", stdin=json.dumps(source).encode())
        applied = f"gitsource/site: commit {good} is applied\n"
        assert await edgek("sync", "site", "--wait") == applied
        broken = repository.commit({FILE: maps("a", value="2") + "dta: {}\n"})[:12]
        refusal = f"commit {broken} is not applied: {FILE}:6:1: dta: unknown field"
        assert refusal in await edgek("sync", "site", "--wait", code=1)
        assert re.search(f"site .* HEAD +{good} +Invalid ", await edgek("get", "gitsources"))
        assert f"from {FILE} in commit {good}" in await edgek("why", "configmap/a")
        await edgek("patch", "gitsource/site", "-p", '{"spec": {"suspend": true}}')
        assert "is suspended" in await edgek("sync", "site", code=1)
        assert list(state.iterdir()) == []
        nursery.cancel_scope.cancel()


async def test_a_home_node_that_dies_is_named_by_sync_and_get(tmp_path):
    key, source = ObjectKey("GitSource", "", "site"), gitsource()
    source["metadata"]["annotations"] = {HOME: "n2"}
    status = {"commit": "abc", "conditions": [{"type": "Ready", "status": "True"}]}
    async with serving() as world, trio.open_nursery() as nursery:
        await world.store.commit([Apply(key, source), PutStatus(key, status)])
        edgek, before = Edgek(world, tmp_path), world.store.revision()
        sync = await nursery.start(edgek.run, "sync", "site", "--wait")
        with trio.fail_after(60):
            await world.cache.wait_revision(before + 1)
            await trio.sleep(0.2)  # It is watching by now.
            world.cache.present(NodeLiveness(away={"n2": Away(1_800_000_000.0)}))
            said = (await sync.stdout.receive_some()).decode()
        assert "gitsource/site is waiting for its home node n2" in said
        assert f"edgek annotate gitsource/site {HOME}=NODE" in said
        assert " HomeUnreachable " in await edgek("get", "gitsources")
        nursery.cancel_scope.cancel()
