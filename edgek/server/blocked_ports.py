"""Tells a client that the host's firewall blocks ports that it is about to need."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing

import trio

from edgek.api.document import Doc
from edgek.config import Config
from edgek.errors import EdgekError
from edgek.network.firewalls import firewall
from edgek.network.firewalls.foreign import filter_chains
from edgek.network.nftables.nfnl import Netfilter


async def find(config: Config, is_needed: Callable[[firewall.Flow], bool]) -> list[Doc]:
    """Return what `edgek doctor` says about these flows, or nothing if rules cannot be read."""
    return await trio.to_thread.run_sync(_find, config, is_needed)


def _find(config: Config, is_needed: Callable[[firewall.Flow], bool]) -> list[Doc]:
    try:
        flows = firewall.flows(config, firewall.read_routes(), ipv6=False)
        needed = [flow._replace(needed=True) for flow in flows if flow.by_port and is_needed(flow)]
        with closing(Netfilter()) as netfilter:
            blocks = firewall.read_blocks(netfilter, filter_chains(netfilter), needed)
    except OSError, EdgekError:
        return []
    return [{"message": f.message, "commands": f.fix} for f in firewall.check(config, blocks)]
