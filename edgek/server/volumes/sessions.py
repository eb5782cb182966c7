"""The WebSockets that reach a volume's files. The agent relays their bytes, as it does for exec."""

from __future__ import annotations

import json
from contextlib import AbstractContextManager, nullcontext, suppress
from typing import Any, cast

import trio

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.pod import Pod
from edgek.errors import BadRequest, Conflict, EdgekError
from edgek.server.context import Context
from edgek.server.http.messages import Answer, Request, Send, Socket, Upgrade
from edgek.server.streams import forward
from edgek.server.streams.pod_io import ExecSession
from edgek.server.streams.pods import run_exec, subprotocol_of
from edgek.server.volumes.answers import (
    claim_of,
    given,
    is_elsewhere,
    outcome,
    pacer_of,
    subject_of,
)
from edgek.storage import file_access
from edgek.storage.operations import imports, lookup
from edgek.storage.operations.context import node_volumes
from edgek.storage.programs import python_module
from edgek.util.classes import frozen

CLEANUP_S = 2.0  # for the program to remove a partial file when its session ends early
_STDIN, _STDOUT, _CLOSE = b"\x00", 1, b"\xff"


async def access(context: Context, request: Request, verb: str) -> Answer:
    """Connect the client to `storage/file_access.py` on the node that has the files."""
    subprotocol, snapshot = subprotocol_of(request), context.cache.snapshot
    subject: Pod | PersistentVolume
    if verb == "chown" and (pod := request.query.get("pod")):
        subject = lookup.named(snapshot, Pod, pod, request.query.get("namespace", "default"))
        node, what = subject.spec.node_name, f"pod {subject.metadata.name}"
        if not node:
            raise BadRequest(f"{what} is not assigned to a node yet")
    else:
        subject = lookup.volume(snapshot, subject_of(request.query))
        node = lookup.node_of(subject, snapshot, context.config.node_name)
        what = subject.title()
    if is_elsewhere(context, request, node, what):
        return forward.socket(context, request, node, subprotocol)
    job = {"verb": verb, "node": node, "local": not (request.peer.node or request.peer.address)}
    guard: AbstractContextManager[None] = nullcontext()
    if isinstance(subject, Pod):
        job["hostPaths"] = [v.host_path.path for v in subject.spec.volumes if v.host_path]
    else:
        root = await lookup.root_of(context, subject, verb)
        job |= {"root": str(root), "provisioned": subject.is_provisioned()}
        if verb in lookup.WRITING:
            volumes = await node_volumes(context)
            guard = volumes.writing(subject)
    argv = [*python_module(file_access.__name__), json.dumps(job)]

    async def serve(socket: Socket) -> None:
        try:
            with guard:
                await connect(context, argv, socket)
        except EdgekError as error:
            await forward.send_status(socket, error)
        finally:
            if verb == "rm" and isinstance(subject, PersistentVolume):
                volumes.note_shrunk(subject)

    return Upgrade(serve, subprotocol)


async def connect(context: Context, argv: list[str], socket: Socket) -> None:
    """Run a program as root in Podman's namespaces, with the socket as its input and output."""
    await relay(await context.pod_io.start_as_root(argv), socket)


async def relay(session: ExecSession, socket: Socket) -> None:
    """Make the socket the input and output of a program that speaks in records."""
    await run_exec(cast("ExecSession", _Lingering(session)), socket, _STDOUT, closes=True)


async def import_(context: Context, request: Request) -> Answer:
    """Take a tar archive as exec takes stdin, and answer with one record, "done" or "error"."""
    subprotocol, query, key = subprotocol_of(request), request.query, claim_of(request.query)
    if not key.name or query.get("volume"):
        raise BadRequest("import volume: expected a claim")
    size, class_name = given(query, "size"), query.get("storageClass")
    if (size or class_name) and lookup.claim_at(context, key) is not None:
        raise Conflict(f"the claim {key.name} exists, and has its own size and storage class")
    volume, node = imports.locate(context, key, given(query, "node"))
    if is_elsewhere(context, request, node, f"claim {key.name}"):
        return forward.socket(context, request, node, subprotocol)
    volumes = await node_volumes(context)
    pacer = pacer_of(context, request).limited(query.integer("bandwidth") or 0)
    uid, gid = query.integer("uid"), query.integer("gid")
    owner = None if uid is None else (uid, -1 if gid is None else gid)
    replace = volume is not None and query.flag("replace")
    updates = query.flag("update")
    job = imports.Import(context, volumes, key, volume, size, class_name, replace, owner, updates)
    await job.check()
    sending, receiving = trio.open_memory_channel[bytes](0)

    async def archive(send: Send) -> None:
        with receiving:  # What arrives later is dropped.
            async for data in receiving:
                await send(data)

    async def answer(socket: Socket) -> None:
        with receiving:
            last = await outcome(lambda: job.run(archive, query.integer("archiveBytes") or 0))
        with suppress(trio.BrokenResourceError):
            await socket.send(bytes([_STDOUT]) + last)

    async def serve(socket: Socket) -> None:
        """The client closes the socket, because closing it here could lose the answer."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(answer, socket)
            while (message := await socket.receive()) is not None:
                await pacer.pace(len(message))
                with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                    if message[:1] == _STDIN:
                        await sending.send(message[1:])
                    elif message[:1] == _CLOSE:
                        sending.close()
            nursery.cancel_scope.cancel()

    return Upgrade(serve, subprotocol)


@frozen
class _Lingering:
    """A session whose program gets time to end by itself before it is killed."""

    _session: ExecSession

    def __getattr__(self, name: str) -> Any:
        return getattr(self._session, name)

    async def __aenter__(self) -> None:
        await self._session.__aenter__()

    async def __aexit__(self, *exc: Any) -> None:
        with trio.move_on_after(CLEANUP_S, shield=True), suppress(EdgekError):
            await self._session.close_stdin()
            await self._session.wait()
        await self._session.__aexit__(*exc)
