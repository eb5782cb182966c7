"""Backends of the real HAProxy that give no answer."""

from __future__ import annotations

from contextlib import asynccontextmanager, suppress
from functools import partial

import trio
from attrs import evolve

from edgek.api.kinds.endpointslice import (
    SERVICE_NAME_LABEL,
    Endpoint,
    EndpointConditions,
    EndpointPort,
    EndpointSlice,
)
from tests.support.network.haproxy import ingress, meta, until

ONE, TWO, THREE = "127.81.3.1", "127.81.3.2", "127.81.3.3"


@asynccontextmanager
async def running(world):
    with trio.fail_after(30):
        async with world.agent(), trio.open_nursery() as nursery:
            await until(world.is_serving)
            yield nursery
            nursery.cancel_scope.cancel()


def endpoints(name, *ready, unready=()):
    listed = tuple(
        Endpoint(addresses=(ip,), conditions=EndpointConditions(ready=ip in ready))
        for ip in (*ready, *unready)
    )
    metadata = evolve(meta(name), labels={SERVICE_NAME_LABEL: name})
    return EndpointSlice(metadata=metadata, endpoints=listed, ports=(EndpointPort(port=8080),))


def annotated(**given):
    site = ingress(root="web")
    named = {f"nginx.ingress.kubernetes.io/{k.replace('_', '-')}": v for k, v in given.items()}
    return evolve(
        site, metadata=evolve(site.metadata, annotations={**site.metadata.annotations, **named})
    )


async def listen(nursery, address, handle, context=None):
    async def each(stream):
        stream = trio.SSLStream(stream, context, server_side=True) if context else stream
        with suppress(trio.BrokenResourceError):
            await handle(stream)
        await trio.aclose_forcefully(stream)

    await nursery.start(partial(trio.serve_tcp, each, 8080, host=address))
