"""The agents' part of a transfer: they carry the stream of `wire.py` between the two workers."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from contextlib import nullcontext, suppress
from typing import NamedTuple

import trio

from edgek.api.results import NoRoom
from edgek.errors import Conflict, EdgekError, PathDenied, Unavailable, first_of
from edgek.host.runtime.exec.nsexec import STDERR, STDOUT, Session
from edgek.network.pacing import Pacer
from edgek.storage.copies.interface import NotPaused, Pause, Progress
from edgek.storage.worker import wire
from edgek.storage.worker.wire import CHUNK_BYTES, HEAD, Message

LINGER_S = 10.0  # for the sender to read the last message, which a reset would discard
_ERRORS_BYTES_MAX = 64 << 10  # A failure may name the longest path, with each byte escaped.


class Worker:
    """A worker's stdin and stdout."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def receive(self) -> bytes | None:
        """Return the next bytes of the worker's stdout, or None at its end."""
        return await self._session.outputs[STDOUT].receive_some(CHUNK_BYTES) or None

    async def send(self, message: bytes) -> None:
        """Write to the worker's stdin."""
        await self._session.send_stdin(message)

    async def failure(self, what: str) -> EdgekError | None:
        """Wait for the worker's end, and return why it failed."""
        errors = b""
        while received := await self._session.receive():
            stream, data = received
            if stream == STDERR:
                errors = (errors + data)[-_ERRORS_BYTES_MAX:]
        code = await self._session.wait()
        if not code:
            return None
        try:
            return error_of(what, json.loads(errors))
        except ValueError:
            last = errors.decode(errors="replace").strip().rpartition("\n")[2]
            return Unavailable(f"{what}: the helper process ended with code {code}. {last}".strip())


class Connection:
    """The stream to the other node's agent."""

    def __init__(self, stream: trio.abc.Stream) -> None:
        self._stream = stream

    async def receive(self) -> bytes | None:
        """Return the next bytes from the other node, or None if the connection has ended."""
        with suppress(trio.BrokenResourceError):
            return bytes(await self._stream.receive_some(CHUNK_BYTES)) or None
        return None

    async def send(self, message: bytes) -> None:
        await self._stream.send_all(message)

    async def failure(self, what: str) -> EdgekError:
        """Return the error that reports a connection which ended early."""
        return Unavailable(f"{what}: the connection ended", hint="try again; the copy then resumes")


End = Worker | Connection


class Frames:
    """Splits the bytes from a worker or a connection into frames."""

    def __init__(self, source: End, what: str) -> None:
        self._source = source
        self._what = what
        self._buffer = bytearray()

    async def next(self) -> tuple[Message, bytes]:
        """Return a frame and its message, which is empty for plain bytes."""
        await self._fill(HEAD.size)
        is_message, length = HEAD.unpack_from(self._buffer)
        if length > wire.FRAME_BYTES_MAX:
            raise Unavailable(f"{self._what}: the other side sent an invalid frame")
        await self._fill(HEAD.size + length)
        frame = wire.take_frame(self._buffer)
        message = json.loads(frame[HEAD.size :]) if is_message else {}
        return message, frame

    async def message(self) -> Message:
        """Read the next frame, and return its message."""
        message, _ = await self.next()
        return message

    async def _fill(self, size: int) -> None:
        """Read until the buffer has `size` bytes. Raises the source's failure if that ends
        first."""
        while len(self._buffer) < size:
            data = await self._source.receive()
            if data is None:
                failure = await self._source.failure(self._what)
                raise failure or ended(self._what)
            self._buffer += data


class Sent(NamedTuple):
    record: Message  # of the complete copy
    # The pause raised NotPaused, and the receiver is of 2026.12.6, which cannot make another pass.
    is_premature: bool


async def send(
    sender: Worker,
    receiver: End,
    what: str,
    pause: Pause | None,
    pacer: Pacer,
    progress: Callable[[Progress], None],
    check_source: Callable[[], Awaitable[object]],
) -> Sent:
    """Relay a transfer at the source, and pause the volume for the last pass. The worker keeps
    reading a directory that was taken away, so `check_source` must raise if that has happened."""
    frames = Frames(receiver, what)

    async def pass_on(frame: bytes) -> None:
        """Forward one of the receiver's frames to the sending worker."""
        with suppress(trio.BrokenResourceError):  # `outward` reports why it ended.
            await sender.send(frame)

    async def until(wanted: Callable[[Message], bool]) -> tuple[Message, bytes]:
        """Pass frames on to the sender, up to a message that is returned with its frame."""
        while True:
            message, frame = await frames.next()
            if message.get("do") == "error":
                raise error_of(what, message)
            if message.get("do") == "progress":
                progress(_progress_in(message))
            elif wanted(message):
                return message, frame
            else:
                await pass_on(frame)

    async def outward() -> None:
        """Forward the sending worker's output to the receiver, and raise if that worker ends."""
        with suppress(trio.BrokenResourceError):  # The receiver's last message tells why.
            await _pump(sender, receiver, pacer)
            failure = await sender.failure(f"{what}: at the source")
            raise failure or ended(what)

    async def last_pass() -> tuple[bytes, bool]:
        """Relay passes up to one in a real pause. Return the frame that asks to commit it, and
        whether that is premature."""
        while True:
            _, frame = await until(lambda message: bool(message.get("last")))
            try:
                async with pause() if pause else nullcontext():
                    await pass_on(frame)
                    commit, frame = await until(lambda message: message.get("do") == "commit")
            except NotPaused:
                if "version" not in commit:
                    return frame, True
                await pass_on(wire.message("again"))
            else:
                return frame, False

    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(outward)
            frame, is_premature = await last_pass()
            await check_source()
            await pass_on(frame)  # Only now is it known that the pause lasted.
            done, _ = await until(lambda message: message.get("do") == "done")
            nursery.cancel_scope.cancel()
    except ExceptionGroup as errors:
        raise first_of(errors) from None
    return Sent(dict(done["copy"]), is_premature)


def _progress_in(message: Message) -> Progress:
    return Progress(
        phase=message["phase"],
        done_bytes=message["done"],
        total_bytes=message["total"],
        unwatched=message.get("unwatched", ""),
    )


async def receive(worker: Worker, sender: Connection, pacer: Pacer) -> None:
    """Relay a transfer between the sending node and the receiving worker, until either ends."""

    async def inward() -> None:
        """Forward the sender's bytes to the worker, and end the relay when they end."""
        while data := await sender.receive():
            await pacer.pace(len(data))
            with suppress(trio.BrokenResourceError):
                await worker.send(data)
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(inward)
        with suppress(trio.BrokenResourceError):
            await _pump(worker, sender, Pacer())
            failure = await worker.failure("at the destination")
            if failure:
                await refuse(sender, failure)
            await trio.sleep(LINGER_S)
        nursery.cancel_scope.cancel()


async def _pump(source: End, target: End, pacer: Pacer) -> None:
    """Forward bytes from source to target at the pacer's rate, until the source ends."""
    while data := await source.receive():
        await pacer.pace(len(data))
        await target.send(data)


async def refuse(sender: Connection, error: EdgekError) -> None:
    """Send an error to the sending node, if that still listens."""
    fields = {"message": error.message, "hint": error.hint, "conflict": isinstance(error, Conflict)}
    if isinstance(error, NoRoom):
        fields["full"] = True
    with suppress(trio.BrokenResourceError), trio.move_on_after(LINGER_S):
        await sender.send(wire.message("error", **fields))


async def confirm(sender: Connection, **fields: object) -> None:
    """Tell the other node that its request is done, and give it the time to read that."""
    with suppress(trio.BrokenResourceError), trio.move_on_after(LINGER_S):
        await sender.send(wire.message("done", **fields))
        await sender.receive()


async def await_done(target: End, what: str) -> Message:
    """Return the answer of `confirm`, or raise that of `refuse`."""
    message = await Frames(target, what).message()
    if message.get("do") != "done":
        raise error_of(what, message)
    return message


def ended(what: str) -> EdgekError:
    """Return the error for a worker that ended early without a reason."""
    return Unavailable(f"{what}: the helper process ended early")


def error_of(what: str, failure: Message) -> EdgekError:
    """Convert the failure that a worker or another node has reported to an exception."""
    kind = Conflict if failure.get("conflict") else Unavailable
    if failure.get("denied"):
        kind = PathDenied
    if failure.get("full"):
        kind = NoRoom
    return kind(f"{what}: {failure['message']}", hint=failure["hint"])
