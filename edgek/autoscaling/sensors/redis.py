"""Reads the length of a Redis list or stream, or the unfinished entries of a consumer group.

A missing key reads as 0. Once entries were trimmed or deleted, the unread ones are counted here,
and beyond the limits below the reading may be too high or partial. A delivered entry counts until
it is acknowledged or XAUTOCLAIM clears it, even if it was trimmed.
"""

from __future__ import annotations

import re
from typing import Any

import hiredis
import trio

from edgek.api.sensors import RedisQueue
from edgek.autoscaling.sensors.broker import BrokerReader, BrokerRefused, Garbled, TooLarge, count
from edgek.autoscaling.sensors.interface import Environment, Reader, Reading

PAGE_ENTRIES_MAX = 128
PAGE_BYTES = 1 << 20  # A page has the entries' contents. Those of the last one tell how many fit.
COUNTED_ENTRIES_MAX = 1000
COUNTED_BYTES_MAX = 8 << 20
RECOUNT_BYTES_PER_S = 1 << 20  # A stream that looks unchanged is counted again at this rate.
SPARE_S = 0.5  # Counting ends this long before the reading's deadline.
# hiredis allocates an array as soon as it has read its length.
_LONG_ARRAY = re.compile(rb"[*%~>|]\d{5}")
_STRING = re.compile(rb"[$=](\d{1,20})")


def reader(spec: RedisQueue, environment: Environment) -> Reader:
    return _Redis(spec, environment)


class _Redis(BrokerReader):
    SYSTEM = "Redis"
    DEFAULT_PORT = 6379
    ANSWER_BYTES_MAX = COUNTED_BYTES_MAX

    def __init__(self, spec: RedisQueue, environment: Environment) -> None:
        super().__init__(environment, spec.service, spec.port, spec.password)
        self._spec = spec
        self._key = spec.list or spec.stream or ""
        self._bytes = 0  # received for this reading
        self._counted: tuple[object, float, Reading] | None = None  # for which state, until when

    async def log_in(self, secret: str | None) -> None:
        if secret is not None:
            user = (self._spec.username,) if self._spec.username else ()
            answer = await self._exchange("AUTH", *user, secret)
            if "without any password configured" in str(answer):
                raise BrokerRefused("the server has no password; remove password from the sensor")
            if answer != b"OK":
                raise self.login_refused()
        if self._spec.database:
            await self._ask("SELECT", str(self._spec.database))

    async def measure(self) -> Reading:
        length = count(await self._ask("LLEN" if self._spec.list else "XLEN", self._key))
        if self._spec.group is None or not (length or await self._ask("EXISTS", self._key)):
            return Reading(length)
        group = await self._group(self._spec.group)
        now, state = trio.current_time(), (length, group)
        if self._counted is None or self._counted[0] != state or now >= self._counted[1]:
            self._bytes, pending = 0, count(group.get(b"pending"))
            unread, partial = await self._unread(group, length)
            until = now + self._bytes / RECOUNT_BYTES_PER_S
            self._counted = state, until, Reading(pending + unread, partial)
        return self._counted[2]

    async def _group(self, name: str) -> dict[bytes, Any]:
        groups = await self._ask("XINFO", "GROUPS", self._key)
        try:
            for fields in groups:
                group = dict(zip(fields[::2], fields[1::2], strict=True))
                if group[b"name"] == name.encode():
                    return group
        except TypeError, ValueError, KeyError:
            raise Garbled from None
        raise BrokerRefused(
            f"stream {self._key!r} has no group {name!r}; create it with XGROUP CREATE"
        )

    async def _unread(self, group: dict[bytes, Any], length: int) -> tuple[int, str]:
        """Return the entries that the group has not read, and what is missing from that number.

        Redis 6 has no lag. Later versions lack it after XDEL, or for a group made with "$". Redis
        7.0 also keeps for ever in it the entries that were trimmed before the group read them. So
        once anything was removed from the stream, the lag is only an upper bound.
        """
        lag = None if group.get(b"lag") is None else count(group[b"lag"])
        if lag is not None and count(group.get(b"entries-read") or 0) + lag == length:
            return lag, ""
        try:
            unread, complete = await self._count_after(group[b"last-delivered-id"], length)
        except TypeError, ValueError, LookupError:
            raise Garbled from None
        except BrokerRefused:  # The user may lack XRANGE.
            if lag is None:
                raise
            unread, complete = 0, False
        if complete:
            return unread, ""
        if lag is not None:
            return min(lag, length), ""
        return unread, f"Redis does not know the group's lag, so only {unread} entries were counted"

    async def _count_after(self, delivered: bytes, length: int) -> tuple[int, bool]:
        """Return the number of later entries, and whether it is all of them."""
        unread, last, size = 0, delivered, 1
        with trio.move_on_at(trio.current_effective_deadline() - SPARE_S):
            try:
                while unread < COUNTED_ENTRIES_MAX and self._bytes < COUNTED_BYTES_MAX:
                    before = self._bytes
                    page = await self._range(b"(" + last, b"+", size)
                    unread += len(page)
                    if len(page) < size:
                        return unread, True
                    last, fit = page[-1][0], size * PAGE_BYTES // (self._bytes - before)
                    size = max(1, min(4 * size, fit, PAGE_ENTRIES_MAX))
                    size = min(size, COUNTED_ENTRIES_MAX - unread)
                has_read_some = await self._range(b"-", delivered, 1)
                return (unread, False) if has_read_some else (length, True)
            except TooLarge:
                unread = max(unread, 1)
        await self.aclose()  # An answer is half read.
        return unread, False

    async def _range(self, start: bytes, end: bytes, size: int) -> Any:
        return await self._ask(
            "XRANGE", self._key, start.decode(), end.decode(), "COUNT", str(size)
        )

    async def _ask(self, *command: str) -> Any:
        answer = await self._exchange(*command)
        if not isinstance(answer, hiredis.ReplyError):
            return answer
        code = str(answer).partition(" ")[0]
        if code == "NOAUTH":
            raise self.login_refused("password")
        if code == "WRONGTYPE":
            wanted, other = ("list", "stream") if self._spec.list else ("stream", "list")
            raise BrokerRefused(
                f"key {self._key!r} is not a {wanted}; "
                f"check its TYPE, and use the field {other} if it is a {other}"
            )
        if code == "MOVED":
            raise BrokerRefused(f"key {self._key!r} is on another shard; name that shard's Service")
        raise BrokerRefused(f"{command[0]} failed with {self.quote(answer)}")

    async def _exchange(self, *command: str) -> Any:
        await self.send(hiredis.pack_command(command))  # type: ignore[arg-type]
        parser, seen, at = hiredis.Reader(notEnoughData=...), bytearray(), 0
        while True:
            data = await self.receive()
            seen += data
            self._bytes += len(data)
            while (end := seen.find(b"\r\n", at)) >= 0:
                if _LONG_ARRAY.match(seen, at):
                    raise self.too_large()
                string = _STRING.match(seen, at)  # Its contents may look like anything.
                at = end + 2 + (int(string[1]) + 2 if string else 0)
            parser.feed(data)
            try:
                if (answer := parser.gets()) is not ...:
                    return answer
            except hiredis.ProtocolError, TypeError, ValueError:
                raise Garbled from None
