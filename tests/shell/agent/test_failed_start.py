"""An agent that crashes at its start, and what it tells the other members."""

import pytest
import trio

from edgek.agent import daemon
from edgek.agent.clustering import Clustering
from edgek.config import Config
from edgek.host.install import acceptance


@pytest.mark.parametrize("is_accepted", [False, True])
async def test_a_crash_is_announced_as_a_restart_while_install_can_undo_the_upgrade(
    tmp_path, monkeypatch, is_accepted
):
    announced = []

    async def pause(cluster):
        await trio.lowlevel.checkpoint()  # It raises if gossip is being cancelled already.
        announced.append(True)

    def crash(*_):
        raise NameError("planted")

    monkeypatch.setattr(Clustering, "pause", pause)
    monkeypatch.setattr(daemon._Agent, "announce_ready", crash)
    monkeypatch.setattr(acceptance, "is_accepted", lambda: is_accepted)
    folders = {name: tmp_path / name for name in ("state_dir", "run_dir", "manifests_dir")}
    for folder in folders.values():
        folder.mkdir()
    folders["podman_socket"] = tmp_path / "podman" / "podman.sock"
    config = Config(node_name="n1", witness=True, node_ip="127.0.0.1", peer_port=0, **folders)
    with pytest.RaisesGroup(NameError, flatten_subgroups=True):
        await daemon._agent(*daemon.open_state(config))
    assert announced == ([] if is_accepted else [True])
