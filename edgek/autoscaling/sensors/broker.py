"""What the readers of Redis, RabbitMQ and NATS share: a connection that is kept between readings.

Each system's parser does no I/O, so no thread is needed, and every answer has a deadline and a
limit on its size.
"""

from __future__ import annotations

from abc import ABC, abstractmethod

import trio

from edgek.api.container import SecretKeySelector
from edgek.autoscaling.sensors.interface import Environment, Reading, SensorError
from edgek.util.net.http_client import authority, close, reason

TIMEOUT_S = 2.0  # It is shorter than the loop's deadline, so that the error can name the server.
QUOTED_CHARS_MAX = 200


class BrokerRefused(Exception):
    """The server gave no reading. The message follows the server's name."""


class TooLarge(BrokerRefused):
    """The rest of the answer was not read, so the connection is of no further use."""


class Garbled(Exception):
    """The answer is not in the system's protocol."""


class BrokerReader(ABC):
    SYSTEM: str
    DEFAULT_PORT: int
    ANSWER_BYTES_MAX = 256 << 10

    _stream: trio.SocketStream

    def __init__(
        self,
        environment: Environment,
        service: str,
        port: int | None,
        secret: SecretKeySelector | None,
    ) -> None:
        self._environment = environment
        self._service = service
        self._port = port or self.DEFAULT_PORT
        self._secret_key = secret
        self._secret: str | None = None
        self._address: tuple[str, int] | None = None  # It is set while there is a connection.
        self._received = 0

    @abstractmethod
    async def log_in(self, secret: str | None) -> None:
        """Begin a new connection. Its errors must not quote the server, which may echo secrets."""

    @abstractmethod
    async def measure(self) -> Reading: ...

    async def read(self) -> Reading:
        address = self._environment.address(self._service, self._port)
        secret = self._environment.secret(self._secret_key) if self._secret_key else None
        if (address, secret) != (self._address, self._secret):
            await self.aclose()
        self._secret = secret
        problem = f"no answer within {TIMEOUT_S:g}s"
        try:
            with trio.move_on_after(TIMEOUT_S):
                if self._address:
                    try:
                        return await self.measure()
                    except trio.BrokenResourceError, EOFError:  # The server may have restarted.
                        await self.aclose()
                self._stream = await trio.open_tcp_stream(*address)
                self._address = address
                await self.log_in(secret)
                return await self.measure()
        except BrokerRefused as error:
            problem = str(error)
        except Garbled:
            problem = f"the answer is not in {self.SYSTEM}'s protocol; check the port"
        except EOFError:
            problem = "the server closed the connection; check the port, and that it needs no TLS"
        except (OSError, trio.BrokenResourceError) as error:
            problem = reason(error)
        await self.aclose()
        raise SensorError(
            f"{self.SYSTEM} at Service {self._service} ({authority(*address)}): {problem}"
        ).with_facts(service=self._service)

    async def aclose(self) -> None:
        if self._address:
            self._address = None
            await close(self._stream)

    async def send(self, request: bytes) -> None:
        """Send a request. The limit on the size of its answer begins here."""
        self._received = 0
        await self.reply(request)

    async def reply(self, data: bytes) -> None:
        await self._stream.send_all(data)

    async def receive(self) -> bytes:
        data = await self._stream.receive_some(16 << 10)
        if not data:
            raise EOFError
        self._received += len(data)
        if self._received > self.ANSWER_BYTES_MAX:
            raise self.too_large()
        return data

    def too_large(self) -> TooLarge:
        return TooLarge(f"the answer is larger than {self.ANSWER_BYTES_MAX >> 10} KiB")

    def quote(self, text: object) -> str:
        """Return the server's words in a form that is safe for an Event or a terminal."""
        words = str(text).replace(self._secret, "***") if self._secret else str(text)
        return ascii(words[:QUOTED_CHARS_MAX])

    def login_refused(self, fields: str = "username and password") -> BrokerRefused:
        if self._secret_key is None:
            return BrokerRefused(f"the server needs a login; set {fields}")
        advice = f"check {fields}, and key {self._secret_key.key} of Secret {self._secret_key.name}"
        if self._secret and self._secret.endswith("\n"):
            advice += ", which ends with a line break"
        return BrokerRefused(f"the login was refused; {advice}")


def count(value: object) -> int:
    """Return a number of items that a server sent."""
    if type(value) is not int or value < 0:
        raise Garbled
    return value
