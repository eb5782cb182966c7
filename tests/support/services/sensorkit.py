"""An Autoscaler's environment for one sensor, and servers on loopback that misbehave."""

import contextlib
from functools import partial

import pytest
import trio

from edgek.api.container import SecretKeySelector
from edgek.api.meta import ObjectMeta
from edgek.api.pod import Pod, PodStatus
from edgek.autoscaling.sensors.interface import SensorError

KEY = SecretKeySelector(name="login", key="password")
PASSWORD = "Open-Sesame"


class Surroundings:
    def __init__(self, port=0, password=PASSWORD):
        self.port, self.password, self.time = port, password, 0.0
        self.addresses = {}  # of the ready pods, by name

    def now(self):
        return self.time

    def pods(self):
        return tuple(
            Pod(metadata=ObjectMeta(name=name), status=PodStatus(pod_ip=address))
            for name, address in self.addresses.items()
        )

    def address(self, service, port):
        return "127.0.0.1", self.port

    def secret(self, key):
        return self.password


async def serve(nursery, handler, host="127.0.0.1", port=0):
    """Return the port on which `handler` gets each connection."""

    async def quietly(stream):
        with contextlib.suppress(trio.BrokenResourceError):
            await handler(stream)

    listeners = await nursery.start(partial(trio.serve_tcp, quietly, port, host=host))
    return listeners[0].socket.getsockname()[1]


def sends(first, forever=b"", pause_s=0.0):
    """A server that ignores what it is asked, and keeps the connection open."""

    async def handler(stream):
        await stream.send_all(first)
        while forever:
            await stream.send_all(forever)
            await trio.sleep(pause_s)
        async for _ in stream:
            pass

    return handler


class FixedAnswer:
    """An HTTP server with one answer."""

    def __init__(self, body=b"", status=200):
        self.body, self.status = body, status
        self.requests, self.streams = [], []

    async def __call__(self, stream):
        self.streams.append(stream)
        with contextlib.suppress(trio.ClosedResourceError):
            async for request in stream:
                self.requests.append(request)
                head = b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n"
                await stream.send_all(head % (self.status, len(self.body)) + self.body)


async def once(reader):
    async with contextlib.aclosing(reader):
        return await reader.read()


async def failure(reader):
    """Return the message of the reading's error, which must be fit to show."""
    with pytest.raises(SensorError) as caught:
        await once(reader)
    message = str(caught.value)
    assert message.isprintable()
    assert len(message) < 500
    assert PASSWORD.lower() not in message.lower()
    return message


def deadline(monkeypatch, seconds):
    for module in ("broker", "http_json", "scraping"):
        monkeypatch.setattr(f"edgek.autoscaling.sensors.{module}.TIMEOUT_S", seconds)
