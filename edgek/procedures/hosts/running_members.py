"""Finds out for `edgek install` which members are running, and with which version.

The installed agent is asked, which may be of any release. If it is stopped, the members are those
whose addresses it has saved. A member that is not known to run is then called on its peer port,
where every release greets a joining host with its version.
"""

from __future__ import annotations

import threading
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import trio

from edgek.agent.peers import frames, tls
from edgek.agent.peers.dialer import connect
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.cluster.security import certificates, joining, trust
from edgek.errors import EdgekError
from edgek.procedures.hosts.older_members import RUNNING_STATES

ANSWER_S = 10.0  # for the installed agent, which may hang, and for the other members


def membership(socket: Path, state_dir: Path) -> dict[str, Any]:
    """Return a document like that of `edgek members -o json`."""
    found = _ask_agent(socket) or {"me": "", "members": _saved_members(state_dir)}
    doubtful = [m for m in found["members"] if m["address"] and m["state"] not in RUNNING_STATES]
    trio.run(_call_all, doubtful)
    return found


def _ask_agent(socket: Path) -> dict[str, Any] | None:
    with closing(Client(str(socket))) as client:
        timer = threading.Timer(ANSWER_S, client.abort)
        timer.start()
        try:
            return cluster.get(client, "membership")
        except Failure:
            return None
        finally:
            timer.cancel()


def _saved_members(state_dir: Path) -> list[dict[str, Any]]:
    try:
        saved = joining.parse((state_dir / trust.FOLDER / trust.PEERS_FILE).read_bytes())
        seeds = [joining.read_seed(peer) for peer in saved.get("peers", ())]
    except OSError, EdgekError:  # A lone host has no such file.
        return []
    return [seed.document() | {"state": "unheard", "version": ""} for seed in seeds]


async def _call_all(members: list[dict[str, Any]]) -> None:
    with trio.move_on_after(ANSWER_S):
        async with trio.open_nursery() as nursery:
            for member in members:
                nursery.start_soon(_call, member)


async def _call(member: dict[str, Any]) -> None:
    """Correct the member's state and version if its agent answers."""
    with suppress(EdgekError, trio.BrokenResourceError):
        async with await connect(member["name"], member["address"], member["peerPort"]) as tcp:
            stream = trio.SSLStream(tcp, tls.anonymous_client(joining.ALPN))
            hello = joining.read_hello(await frames.receive(stream, joining.ANSWER_BYTES_MAX))
            shown = certificates.read(stream.getpeercert(binary_form=True) or b"")
            if shown.node_id == member["nodeID"]:  # Another host may have that address by now.
                member.update(state="alive", version=hello.version)
