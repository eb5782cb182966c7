"""Tells the Node while no upstream name server answers. It asks only after a pod's query failed."""

from __future__ import annotations

from itertools import count

import trio

from edgek.host.facts.health import DNS, HealthRegistry
from edgek.network.dns.forward import Forwarder
from edgek.util.backoff import backoff_s

PROBE_S_MIN, PROBE_S_MAX = 2.0, 30.0


async def watch(forwarder: Forwarder, health: HealthRegistry) -> None:
    while True:
        await forwarder.failed.wait()
        for probes in count(1):
            if await forwarder.probe():
                break
            if probes > 1:  # A resolver may just be restarting.
                servers = ", ".join(s.removesuffix(":53") for s in forwarder.statistics().upstreams)
                message = f"nothing answers at {servers}" if servers else "it has no name server"
                health.report(DNS, ok=False, reason="NoResolver", message=message, blocking=False)
            await trio.sleep(backoff_s(probes, PROBE_S_MIN, PROBE_S_MAX))
        health.report(DNS, ok=True)
        await trio.sleep(PROBE_S_MIN)
        forwarder.failed = trio.Event()
