"""`edgek sync`, `get` and `why` with a GitSource that follows a real local repository."""

import json
import re
import time

import pytest
import trio

from edgek.gitsource.repository import Repositories
from edgek.gitsource.task import Sources
from tests.integration.cli.test_verbs import Edgek
from tests.support.gitkit import gitsource, maps
from tests.support.serverkit import serving


@pytest.mark.slow
async def test_a_commit_is_applied_or_refused_with_its_place(tmp_path):
    repository, state = tmp_path / "site", tmp_path / "state"
    (repository / "apps" / "web").mkdir(parents=True)
    state.mkdir()

    async def git(*words):
        identity = "-c", "user.name=test", "-c", "user.email=test@example.com"
        done = await trio.run_process(
            ["git", *identity, *words], cwd=repository, capture_stdout=True
        )
        return done.stdout.decode()

    async def commit(text):
        (repository / "apps" / "web" / "a.yaml").write_text(text)
        await git("add", ".")
        await git("commit", "-m", "change")
        return (await git("rev-parse", "HEAD"))[:12]

    await git("init")
    good = await commit(maps("a"))
    async with serving(state_dir=state) as world, trio.open_nursery() as nursery:
        config, edgek = world.config, Edgek(world, tmp_path)
        sources = Sources(config, world.store, world.cache, Repositories(config), time.time)
        nursery.start_soon(sources.run)
        source = gitsource(url=f"file://{repository}", path="apps", interval="1h")
        await edgek("apply", "-f", "-", stdin=json.dumps(source).encode())
        applied = f"gitsource/site: commit {good} is applied\n"
        assert await edgek("sync", "site", "--wait") == applied
        broken = await commit(maps("a", value="2") + "dta: {}\n")
        refusal = f"commit {broken} is not applied: apps/web/a.yaml:6:1: dta: unknown field"
        assert refusal in await edgek("sync", "site", "--wait", code=1)
        assert re.search(f"site .* HEAD +{good} +Invalid ", await edgek("get", "gitsources"))
        assert f"from apps/web/a.yaml in commit {good}" in await edgek("why", "configmap/a")
        await edgek("patch", "gitsource/site", "-p", '{"spec": {"suspend": true}}')
        assert "is suspended" in await edgek("sync", "site", code=1)
        assert list(state.iterdir()) == []
        nursery.cancel_scope.cancel()
