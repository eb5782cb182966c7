"""`edgek install` finds an older member that is running, also if this host's agent is stopped."""

from functools import partial
from unittest.mock import Mock

import pytest
import trio
from click.testing import CliRunner

from edgek import __version__
from edgek.agent.peers import admission
from edgek.api.levels import PREVIOUS_RELEASE
from edgek.cli.host import install
from edgek.host.install import acceptance
from edgek.host.install.system import InstallError
from edgek.procedures.hosts import running_members
from edgek.util.classes import evolve
from tests.support.cluster.peerkit import make_host, running

TOO_OLD = "2026.12.3"


@pytest.fixture
def me(tmp_path, monkeypatch):
    """The host on which `install` runs. Nothing listens on its agent's socket."""
    host = make_host(tmp_path / "me", "me")
    settings = {"state_dir": str(host.state_dir), "run_dir": str(tmp_path / "run")}
    monkeypatch.setattr(install.refusals, "settings", lambda: settings)
    monkeypatch.setattr(acceptance, "VENV", tmp_path / "venv")
    monkeypatch.setattr(install, "os", Mock(geteuid=lambda: 0))
    monkeypatch.setattr(install, "has_systemd", lambda: False)
    for name in ("_check_platform", "_check_state_lasts"):
        monkeypatch.setattr(install, name, Mock())
    # This is the first step that changes anything.
    monkeypatch.setattr(install, "_offer_packages", Mock(side_effect=InstallError("it goes on")))
    monkeypatch.setattr(admission, "__version__", TOO_OLD)
    return host


@pytest.fixture
def attic(tmp_path):
    return make_host(tmp_path / "attic", "attic")


async def outcome():
    done = await trio.to_thread.run_sync(CliRunner().invoke, install.install, ["--packages"])
    return str(done.exception)


async def test_a_saved_member_counts_while_it_runs_and_is_too_old(me, attic, monkeypatch):
    assert await outcome() == "it goes on"
    async with running(attic):
        me.trust.save_seeds([attic.peers.me()])
        assert f"these are running: attic ({TOO_OLD})" in await outcome()
        with monkeypatch.context() as upgraded:
            upgraded.setattr(admission, "__version__", PREVIOUS_RELEASE)
            assert await outcome() == "it goes on"
    assert await outcome() == "it goes on"


async def test_another_host_at_a_saved_address_does_not_count(me, attic):
    async with running(attic):
        me.trust.save_seeds([evolve(attic.peers.me(), node_id="0" * 16)])
        assert await outcome() == "it goes on"


async def test_a_repair_is_never_refused(me, attic):
    info = f"lib/python3.11/site-packages/edgek-{__version__}.dist-info"
    (acceptance.VENV / info).mkdir(parents=True)
    async with running(attic):
        me.trust.save_seeds([attic.peers.me()])
        assert await outcome() == "it goes on"


@pytest.mark.parametrize("state", ["restarting", "suspect"])
async def test_a_member_that_the_agent_is_unsure_of_is_called(me, attic, monkeypatch, state):
    def answer(seed, _client, _path):
        return {"me": "me", "members": [seed.document() | {"state": state, "version": TOO_OLD}]}

    async with running(attic):
        monkeypatch.setattr(running_members.cluster, "get", partial(answer, attic.peers.me()))
        assert "these are running: attic" in await outcome()
    assert await outcome() == "it goes on"
