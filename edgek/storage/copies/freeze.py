"""Freezes the containers that mount a volume, so that a copy shows it at one moment."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from functools import partial
from math import inf
from pathlib import Path

import trio

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import ObjectKey
from edgek.cluster.cache import claims
from edgek.errors import Unavailable
from edgek.host.mounts.cleanup import pause_pid
from edgek.host.runtime.exec.nsexec import Session, Zygote
from edgek.projects.updates import history
from edgek.storage.context import Context

PROGRAM = Path(__file__).with_name("freezer.py")  # It is not imported, to save memory.
WAIT_S = 120.0  # for containers that are starting, and for another freeze of the same containers
THAW_S = 10.0


@asynccontextmanager
async def freeze(context: Context, volume: PersistentVolume, limit_s: float) -> AsyncIterator[None]:
    """Implement `NodeCopies.freeze`. The block is cancelled when `limit_s` has passed."""
    key = volume.claim_key() or ObjectKey(PersistentVolumeClaim.KIND, "", "")
    subject = f"the claim {key.name}"
    node = _other_node(context, key) if volume.is_shared() else ""
    if node:
        problem = f"a pod on {node} also uses it"
        raise Unavailable(f"cannot freeze the containers of {subject}: {problem}")
    find = partial(context.pods.to_freeze, key, volume.metadata.name)
    async with _freeze(context, subject, [key], find, limit_s):
        yield


def freeze_project(
    context: Context, namespace: str, limit_s: float, *, is_update: bool = False
) -> AbstractAsyncContextManager[None]:
    """Return a context in which all of a project's containers on this node are frozen.

    An update that has stopped them all has no limit, as another try would only keep them waiting.
    """

    def find() -> tuple[dict[str, int], list[int]]:
        """Return the project's containers, all of whose probes must rest."""
        containers = context.pods.containers_in(namespace)
        return containers, list(containers.values())

    keys = [claim.key for claim in context.snapshot.list(PersistentVolumeClaim, namespace)]
    return _freeze(context, f"the project {namespace}", keys, find, limit_s, is_update=is_update)


def freeze_together(
    context: Context, volumes: Sequence[PersistentVolume], limit_s: float
) -> AbstractAsyncContextManager[None]:
    """Return a context in which these local volumes of one namespace are frozen. A namespace
    without a history may have unrelated workloads, so only the containers that mount them stop."""
    names = {key: volume.key.name for volume in volumes if (key := volume.claim_key())}
    namespace = min(names).namespace
    if history.of(namespace, context.snapshot):
        return freeze_project(context, namespace, limit_s)

    def find() -> tuple[dict[str, int], list[int]]:
        """Return the containers that mount any of the volumes, and those whose probes must rest."""
        containers = dict[str, int]()
        probed = list[int]()
        for key, name in names.items():
            mounting, neighbours = context.pods.to_freeze(key, name)
            containers |= mounting
            probed += neighbours
        return containers, probed

    subject = f"the claim {' and '.join(key.name for key in names)}"
    return _freeze(context, subject, list(names), find, limit_s)


@asynccontextmanager
async def _freeze(
    context: Context,
    subject: str,
    keys: Sequence[ObjectKey],
    find: Callable[[], tuple[dict[str, int], list[int]]],
    limit_s: float,
    *,
    is_update: bool = False,
) -> AsyncIterator[None]:
    """Start no container of the claims `keys` during the block, and freeze those that `find` names
    in the form of `LocalPods.to_freeze`."""
    helper = context.helper
    what = f"freeze the containers of {subject}"
    async with AsyncExitStack() as stack:
        with trio.move_on_after(WAIT_S) as waiting:
            await context.pods.adopted.wait()
            await stack.enter_async_context(context.gates.closed(keys))
            containers, probed = find()
            if containers:
                pid = None if helper is None else pause_pid(context.config)
                if helper is None or pid is None:
                    raise Unavailable(f"cannot {what}: Podman has no user namespace")
                await stack.enter_async_context(helper.gates.closed(probed))
        if waiting.cancelled_caught:
            raise Unavailable(f"cannot {what}: one of them is still starting", hint="try again")
        if containers:
            assert helper is not None
            assert pid is not None
            await stack.enter_async_context(frozen(helper, pid, containers, limit_s, what))
        with trio.move_on_after(inf if is_update and not containers else limit_s) as limit:
            yield
        if limit.cancelled_caught:
            raise Unavailable(
                f"{subject} could not be copied within the {limit_s:g} s for which its "
                "containers may be frozen",
                hint="raise the freeze limit: `freezeLimit` of a replica or a schedule, or "
                "`--freeze-limit` of a command",
            ).with_facts(freeze_s=str(limit_s))


@asynccontextmanager
async def frozen(
    helper: Zygote, pause: int, containers: Mapping[str, int], limit_s: float, what: str
) -> AsyncIterator[None]:
    """Keep containers, given by id and pid, frozen during the block. This runs `freezer.py` in the
    namespaces of the process `pause`."""
    argv = [sys.executable, "-I", "-S", str(PROGRAM), str(limit_s)]
    argv += [f"{id}={pid}" for id, pid in containers.items()]
    async with await helper.start(pause, argv, stdin=True, in_mntns=True) as session:
        try:
            answer = await _line(session)
            if answer != "frozen":
                raise Unavailable(f"cannot {what}: {answer}", hint="try again")
            yield
        finally:
            answer = "the freezer does not respond"
            with trio.move_on_after(THAW_S) as scope:
                scope.shield = True  # Probes must not resume before the containers do.
                await session.close_stdin()
                answer = await _line(session)
        if answer != "held":
            raise Unavailable(f"cannot {what} until the copy is done: {answer}", hint="try again")


async def _line(session: Session) -> str:
    """Return the freezer's next line of output, or a message that it was killed."""
    line = b""
    while not line.endswith(b"\n"):
        received = await session.receive()
        if not received:
            break
        _, data = received
        line += data
    return line.decode(errors="replace").strip() or "the freezer was killed"


def _other_node(context: Context, key: ObjectKey) -> str:
    """Return another node on which a pending or running pod uses the claim, or ""."""
    claim = context.snapshot.get(PersistentVolumeClaim, key.namespace, key.name)
    users = claims.users_of(claim, context.snapshot) if claim else ()
    nodes = {
        pod.spec.node_name or "" for pod in users if pod.status.phase in ("Pending", "Running")
    }
    return max(nodes - {context.config.node_name}, default="")
