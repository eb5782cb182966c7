"""Which tags the search for newer versions begins with."""

from types import SimpleNamespace

import pytest

from tests.support.server.serverkit import serving
from tests.unit.projects.updates.versions import VersionedProject, service


@pytest.fixture
def rolled_back():
    site = VersionedProject(service("web", 1))
    site.up(service("web", 2))
    site.fail()
    return site


async def test_after_a_rollback_the_search_begins_with_the_tag_that_runs(rolled_back):
    async def search(workloads):
        asked.extend(it.template().spec.containers[0].image for it in workloads)
        return {}

    asked, checker = [], SimpleNamespace(newer_versions=search)
    async with serving(store=rolled_back.store, tags=lambda: checker) as world:
        await (await world.client()).ask("POST", "/apis/edgek.dev/v1/updates/versions")
    assert asked == ["web:1"]
