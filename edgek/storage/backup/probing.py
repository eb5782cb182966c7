"""Tries a repository from this node, for `edgek protect` and `edgek restore --kit`."""

from __future__ import annotations

import os
import sys
from contextlib import suppress

import orjson

from edgek import LOCATION
from edgek.api.answers.backups import Probe
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.errors import Unavailable
from edgek.storage import programs
from edgek.storage.backup.context import Context
from edgek.storage.offsite.sender import Access
from edgek.storage.operations.context import node_volumes
from edgek.util.net import outbound

_START = (
    "import sys; sys.path.append(sys.argv[1]); from edgek.storage.offsite.probe import main; main()"
)


async def probe(context: Context, access: Access, *, create: bool) -> Probe:
    """Return the answer of `storage/offsite/probe.py`, with this node's name and the agent's ids.

    With `create`, make a new repository there first. Raises Unavailable."""
    local = await node_volumes(context)
    me = context.config.node_name
    here = context.cache.snapshot.indexed(PersistentVolume, "node", me)
    paths = []
    for volume in (volume for volume in here if volume.path()):
        with suppress(Unavailable):  # One project's absent disk must hold up no other's backup.
            paths.append(local.reach(volume.path()))
    job = {
        "repository": access.repository,
        "secret": dict(access.secret),
        "proxy": outbound.environment(),
        "create": create,
        "volumes": paths,
    }

    async def feed(send: programs.Send) -> None:
        await send(orjson.dumps(job))

    argv = [sys.executable, "-I", "-S", "-c", _START, LOCATION]
    code, output, errors = await programs.run(context.pod_io.start_as_root, argv, feed)
    if code:
        raise Unavailable(f"try the repository on node {me}: {errors or f'exit code {code}'}")
    found: Probe = orjson.loads(output)
    return {**found, "node": me, "uid": os.getuid(), "gid": os.getgid()}
