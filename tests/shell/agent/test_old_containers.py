"""The agent follows root's file of the containers that Docker runs of adopted projects."""

import pytest
import trio

from edgek.agent.old_containers import follow
from edgek.host.facts import old_containers
from edgek.host.facts.health import DOCKER, HealthRegistry


@pytest.mark.real_clock
async def test_it_reports_the_file_from_the_start_and_until_it_goes(tmp_path, nursery):
    health = HealthRegistry()
    send, changes = trio.open_memory_channel(9)
    health.listen(lambda: send.send_nowait(health.parts[DOCKER]))
    old_containers.write(tmp_path, {"shop": ["db", "web"]})
    nursery.start_soon(follow, tmp_path, health)
    assert (await changes.receive()).message == "db, web of the project shop"
    old_containers.write(tmp_path, {"shop": ["db"], "blog": ["php"]})
    assert (await changes.receive()).facts == {"projects": "blog shop"}
    old_containers.write(tmp_path, {})
    assert (await changes.receive()).ok
