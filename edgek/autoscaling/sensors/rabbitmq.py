"""Reads the ready messages of a RabbitMQ queue over AMQP 0-9-1, which needs no plugin.

A passive declaration of a queue returns its current length and never creates it.
"""

from __future__ import annotations

from typing import TypeVar

from pamqp import base, frame, header
from pamqp.commands import Channel, Connection, Queue

from edgek.api.sensors import RabbitMQQueue
from edgek.autoscaling.sensors.broker import BrokerReader, BrokerRefused, Garbled
from edgek.autoscaling.sensors.interface import Environment, Reader, Reading

_Method = TypeVar("_Method", bound=base.Frame)
_HEADER_BYTES = 7
_METHOD_FRAME = 1
_ACCESS_REFUSED, _NOT_FOUND, _NOT_ALLOWED = 403, 404, 530


def reader(spec: RabbitMQQueue, environment: Environment) -> Reader:
    return _RabbitMQ(spec, environment)


class _Declare(Queue.Declare):
    def validate(self) -> None:
        """RabbitMQ allows more characters in a queue's name than the specification does."""


class _RabbitMQ(BrokerReader):
    SYSTEM = "RabbitMQ"
    DEFAULT_PORT = 5672

    def __init__(self, spec: RabbitMQQueue, environment: Environment) -> None:
        super().__init__(environment, spec.service, spec.port, spec.password)
        self._spec = spec
        self._user = spec.username or "guest"
        self._vhost = spec.vhost or "/"
        self._buffer = b""

    async def log_in(self, secret: str | None) -> None:
        self._buffer = b""
        await self._call(header.ProtocolHeader(), 0, Connection.Start)
        login = Connection.StartOk(
            # Without this capability, the server answers a wrong password by hanging up.
            {"product": "edgek", "capabilities": {"authentication_failure_close": True}},
            response=f"\0{self._user}\0{'guest' if secret is None else secret}",
        )
        tune = await self._call(login, 0, Connection.Tune)
        await self.send(frame.marshal(Connection.TuneOk(1, tune.frame_max, heartbeat=0), 0))
        await self._call(Connection.Open(self._vhost), 0, Connection.OpenOk)
        await self._call(Channel.Open(), 1, Channel.OpenOk)

    async def measure(self) -> Reading:
        declare = _Declare(queue=self._spec.queue, passive=True)
        return Reading((await self._call(declare, 1, Queue.DeclareOk)).message_count or 0)

    async def _call(self, request: frame.FrameTypes, channel: int, kind: type[_Method]) -> _Method:
        await self.send(frame.marshal(request, channel))
        answer = await self._frame()
        if isinstance(answer, kind):
            return answer
        if not isinstance(answer, Connection.Close | Channel.Close):
            raise Garbled
        if kind is Connection.Tune:
            raise self.login_refused()
        if kind is Connection.OpenOk and answer.reply_code == _NOT_ALLOWED:
            raise BrokerRefused(
                f"vhost {self._vhost!r} does not exist, or user {self._user!r} may not use it"
            )
        if kind is not Queue.DeclareOk:
            raise BrokerRefused(f"the server closed the connection with code {answer.reply_code}")
        queue = f"queue {self._spec.queue!r} in vhost {self._vhost!r}"
        if answer.reply_code == _NOT_FOUND:
            raise BrokerRefused(f"there is no {queue}; check the name, or declare the queue")
        if answer.reply_code == _ACCESS_REFUSED:
            raise BrokerRefused(f"user {self._user!r} has no permission for {queue}")
        if isinstance(answer, Connection.Close):  # The server is shutting down.
            raise EOFError
        raise BrokerRefused(f"cannot read {queue}: {self.quote(answer.reply_text)}")

    async def _frame(self) -> frame.FrameTypes:
        while len(self._buffer) < _HEADER_BYTES:
            self._buffer += await self.receive()
        kind, _, size = frame.frame_parts(self._buffer)
        if kind != _METHOD_FRAME or not size:
            raise Garbled
        if size > self.ANSWER_BYTES_MAX:
            raise self.too_large()
        while len(self._buffer) <= _HEADER_BYTES + size:
            self._buffer += await self.receive()
        try:
            used, _, method = frame.unmarshal(self._buffer)
        except Exception:  # pamqp lets many kinds of error through for a malformed table.
            raise Garbled from None
        self._buffer = self._buffer[used:]
        return method
