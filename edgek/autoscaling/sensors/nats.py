"""Reads the unfinished messages of a NATS JetStream consumer, or the messages of a stream.

It asks the JetStream API on the client port. Unlike the monitoring port, that is always open,
respects accounts, and is answered by the consumer's leader in a cluster.
"""

from __future__ import annotations

import secrets
from typing import Any

import orjson

from edgek.api.sensors import NATSQueue
from edgek.autoscaling.sensors.broker import BrokerReader, BrokerRefused, Garbled, count
from edgek.autoscaling.sensors.interface import Environment, Reader, Reading
from edgek.util.lazy_import import defer

defer("nats")  # Only its parser is used.

from nats.errors import ProtocolError
from nats.protocol import command, parser

_NO_CONSUMER, _NOT_FOR_ACCOUNT, _NO_STREAM = 10014, 10039, 10059
_NO_JETSTREAM = "JetStream is not enabled for this account; start the server with --jetstream"


def reader(spec: NATSQueue, environment: Environment) -> Reader:
    return _NATS(spec, environment)


class _NATS(BrokerReader):
    SYSTEM = "NATS"
    DEFAULT_PORT = 4222

    def __init__(self, spec: NATSQueue, environment: Environment) -> None:
        super().__init__(environment, spec.service, spec.port, spec.password or spec.token)
        self._spec = spec
        self._inbox = f"_INBOX.{secrets.token_hex(11)}"
        self._subject = (
            f"$JS.API.CONSUMER.INFO.{spec.stream}.{spec.consumer}"
            if spec.consumer
            else f"$JS.API.STREAM.INFO.{spec.stream}"
        )
        self._parser = parser.Parser(self)
        self._answers: dict[str, Any] = {}

    async def log_in(self, secret: str | None) -> None:
        self._parser.reset()
        info = await self._ask(b"", "INFO")
        if not isinstance(info, dict):
            raise Garbled
        if info.get("tls_required"):
            raise BrokerRefused("the server requires TLS, which sensors do not use")
        options: dict[str, object] = {"name": "edgek", "verbose": False}
        options |= {"headers": True, "no_responders": True}
        if self._spec.token:
            options["auth_token"] = secret
        elif secret is not None:
            options |= {"user": self._spec.username, "pass": secret}
        connect = b"CONNECT " + orjson.dumps(options) + b"\r\n"
        await self._ask(connect + command.sub_cmd(self._inbox, "", 1) + parser.PING, "PONG")

    async def measure(self) -> Reading:
        payload = await self._ask(command.pub_cmd(self._subject, self._inbox, b""), "MSG")
        if not payload:  # the status "no responders"
            raise BrokerRefused(_NO_JETSTREAM)
        try:
            info = orjson.loads(payload)
            if "error" in info:
                raise self._refusal(info["error"]["err_code"], info["error"]["description"])
            if self._spec.consumer:
                return Reading(count(info["num_pending"]) + count(info["num_ack_pending"]))
            return Reading(count(info["state"]["messages"]))
        except ValueError, TypeError, KeyError:
            raise Garbled from None

    def _refusal(self, code: int, description: str) -> BrokerRefused:
        stream, consumer = self._spec.stream, self._spec.consumer
        known = {
            _NO_STREAM: f"there is no stream {stream!r}; check the name and the user's account",
            _NO_CONSUMER: f"stream {stream!r} has no consumer {consumer!r}; create a durable one",
            _NOT_FOR_ACCOUNT: _NO_JETSTREAM,
        }
        return BrokerRefused(known.get(code) or f"JetStream answered {self.quote(description)}")

    async def _ask(self, request: bytes, operation: str) -> Any:
        self._answers.clear()
        await self.send(request)
        while operation not in self._answers:
            try:
                await self._parser.parse(await self.receive())
            except ProtocolError, ValueError, AttributeError, RecursionError:
                raise Garbled from None
        return self._answers[operation]

    # The parser calls the following methods.

    async def _process_info(self, info: object) -> None:
        self._answers["INFO"] = info

    async def _process_ping(self) -> None:
        await self.reply(parser.PONG)

    async def _process_pong(self) -> None:
        self._answers["PONG"] = None

    async def _process_msg(
        self, sid: int, subject: bytes, reply: bytes, payload: bytes, headers: bytes | None
    ) -> None:
        self._answers["MSG"] = payload

    async def _process_err(self, message: str) -> None:
        if parser.PERMISSIONS_ERR in message:
            raise BrokerRefused(
                f"allow the user to publish to {self._subject} and subscribe to _INBOX.*"
            )
        if parser.AUTHORIZATION_VIOLATION in message:
            raise self.login_refused("username and password, or token")
        if parser.STALE_CONNECTION in message:
            raise EOFError
        raise BrokerRefused("the server refused the connection; see its log")
