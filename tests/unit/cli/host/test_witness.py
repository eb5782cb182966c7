"""The witness image's program refuses a container that cannot work, and joins before it starts."""

import os

import pytest
import trio

from edgek.agent.daemon import open_state
from edgek.api.meta import ObjectKey
from edgek.cli.host import witness
from edgek.cluster.security import identity
from edgek.config import Config
from edgek.errors import EdgekError, TokenRefused
from tests.support.cluster.peerkit import line, make_host, running

BRIDGED = {"lo": (1, 1), "eth0": (2, 17), "sit0": (3, 0)}  # Each has its ifindex and iflink.
OF_A_HOST = {"lo": (1, 1), "eth0": (2, 2), "veth1": (17, 2)}


def check(root, devices=OF_A_HOST, mounted=True, **settings):
    state = root / "state"
    state.mkdir(exist_ok=True)
    files = {"proc/self/mountinfo": f"9 8 0:1 / {state if mounted else '/'} rw - ext4 /dev/a rw"}
    for name, (index, link) in devices.items():
        files |= {f"sys/class/net/{name}/ifindex": index, f"sys/class/net/{name}/iflink": link}
    for name, content in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(f"{content}\n")
    witness.check(Config(node_name="nas", state_dir=state, **settings), root)


def test_it_needs_a_volume_of_its_own_user(tmp_path, monkeypatch):
    check(tmp_path)
    with pytest.raises(EdgekError, match="is not a volume"):
        check(tmp_path, mounted=False)
    monkeypatch.setattr(os, "geteuid", lambda: 4321)
    with pytest.raises(EdgekError, match=f"belongs to uid {os.getuid()}, not to 4321"):
        check(tmp_path)


def test_without_host_networking_it_needs_the_hosts_address(tmp_path):
    with pytest.raises(EdgekError, match=r"network_mode: host.*EDGEK_NODE_IP.*7373.*7946"):
        check(tmp_path, BRIDGED)
    check(tmp_path, BRIDGED, node_ip="192.0.2.13")


async def test_it_is_a_member_at_its_first_start_and_a_refusal_leaves_it_new(tmp_path, capsys):
    first = make_host(tmp_path / "1", "n1")
    nas, late = (Config(node_name=n, state_dir=tmp_path / n, witness=True) for n in ("nas", "late"))
    nas.state_dir.mkdir()
    late.state_dir.mkdir()
    async with running(first):
        token = line(first)
        await trio.to_thread.run_sync(witness.join, nas, token)
        with pytest.raises(TokenRefused):
            await trio.to_thread.run_sync(witness.join, late, token)
    assert identity.is_new(late.state_dir)
    assert not identity.is_new(nas.state_dir)
    assert open_state(nas)[1].cluster_id == first.who.cluster_id
    assert first.store.get(ObjectKey("Member", "", "nas"))["spec"]["witness"]
    said = capsys.readouterr().out
    assert "edgek voters set n1 nas" in said
    assert token not in said
