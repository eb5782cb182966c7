"""The agent follows root's file of grants."""

import pytest
import trio

from edgek.api.grant import Grant
from edgek.config import Config
from edgek.errors import ConfigError
from edgek.host.facts import grant_file
from edgek.host.facts.grant_file import GrantEntry
from edgek.host.facts.grants import Grants
from edgek.pods import actions
from tests.support.pods.podman_rig import pod_document, running_rig

LOGS, PRIVILEGED = Grant(type="logs"), Grant(type="privileged")


@pytest.mark.real_clock
async def test_it_follows_whole_grants_beside_those_of_the_settings(tmp_path, nursery):
    file = tmp_path / "grants.json"
    grants = Grants(Config(node_name="n", grants_file=file, privileged_pods=True))
    await nursery.start(grants.run)
    changed, changes = trio.open_memory_channel(10)
    grants.listen(lambda: changed.send_nowait(grants.all))
    with pytest.raises(ConfigError, match="`sudo edgek host logs`"):
        grants.require("logs", "that")

    with trio.fail_after(120):
        for withdraw in (lambda: grant_file.write(file, []), lambda: file.write_text("{")):
            grant_file.write(file, [GrantEntry(LOGS), GrantEntry(Grant(type="lan"), pending=True)])
            await grants.wait_for("logs")
            assert await changes.receive() == (PRIVILEGED, LOGS)
            withdraw()
            assert await changes.receive() == (PRIVILEGED,)


async def test_a_host_without_an_installation_has_none(tmp_path, nursery):
    grants = Grants(Config(node_name="n", grants_file=tmp_path / "none/grants.json"))
    await nursery.start(grants.run)
    assert grants.all == ()


@pytest.mark.real_clock
async def test_a_grant_ends_the_back_off_of_a_waiting_pod(tmp_path, nursery, monkeypatch):
    monkeypatch.setattr(actions, "backoff_s", lambda *_: 1e6)
    file, folder = tmp_path / "grants.json", tmp_path / "media"
    volumes = [{"name": "v", "hostPath": {"path": str(folder), "type": "Directory"}}]
    async with running_rig(tmp_path, grants_file=file) as rig:
        await nursery.start(rig.grants.run)
        rig.create(pod_document("web", volumes=volumes))
        await rig.until(lambda: rig.events("FailedMount"))
        folder.mkdir()
        grant_file.write(file, [GrantEntry(PRIVILEGED)])
        await rig.until_phase("web", "Running")
