"""Makes the agent and Podman use `http_proxy`, except for the cluster's present addresses."""

from __future__ import annotations

import os
from collections.abc import Iterator

import trio

from edgek.api.core import Node, Service
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.snapshot import Snapshot
from edgek.config import Config
from edgek.host.runtime.podman import registry_config
from edgek.util.net import outbound


async def run(
    config: Config, cache: Cache, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
) -> None:
    """Start it before anything that connects to other networks, and only if there is a proxy."""
    configured = config.proxy()
    assert configured is not None
    for name in outbound.VARIABLES:  # A Podman that inherits them would ignore its settings.
        os.environ.pop(name, None)

    async def update(*, restart: bool) -> None:
        proxy = configured.bypassed_by(_cluster_hosts(cache.snapshot))
        if proxy == outbound.current():
            return
        outbound.use(proxy)
        if not config.witness:
            variables = proxy.environment()
            await trio.to_thread.run_sync(registry_config.set_proxy, config, variables, restart)

    with cache.changes((Node, Service)) as changes:
        await update(restart=True)
        task_status.started()
        while True:
            await changes.wait()
            await update(restart=False)  # Pulls go on, and Podman ends by itself when it is idle.


def _cluster_hosts(snapshot: Snapshot) -> Iterator[str]:
    for node in snapshot.list(Node):
        yield node.key.name
        yield from (each.address for each in node.status.addresses)
    for service in snapshot.list(Service):
        yield from (each.ip or "" for each in service.status.load_balancer.ingress)
