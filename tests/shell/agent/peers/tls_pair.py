"""Two members that talk over real TLS on loopback."""

from __future__ import annotations

from contextlib import asynccontextmanager

import trio

from tests.support.cluster.peerkit import line, make_host, running

SYNC = "edgek-sync/1"


async def pair(tmp_path, **config):
    """Two members of one cluster that know each other; not running."""
    first, lone = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    async with running(first):
        await lone.cluster.join(line(first), "")
    first = make_host(tmp_path / "1", "n1", disk=first.store.disk, **config)
    return first, make_host(tmp_path / "2", "n2", **config)


@asynccontextmanager
async def together(first, second, handlers=None):
    async with running(first, second, handlers=handlers):
        await first.knows(second)
        await second.knows(first)
        yield


async def echo(host, other, said=b"hello"):
    stream, peer = await host.peers.dialer.dial(other.peer(), SYNC)
    await stream.send_all(said)
    got = await stream.receive_some()
    await stream.aclose()
    return got, peer


async def _ended(stream):
    try:
        return await stream.receive_some() == b""
    except trio.BrokenResourceError:
        return True
