"""A client that does what the page's JavaScript does."""

import orjson
import trio

from edgek.server.http.websocket import WebSocket
from tests.support.server.serverkit import websocket_headers

LINK, LOGIN, WATCH = (f"/apis/edgek.dev/v1/dashboard/{p}" for p in ("link", "login", "watch"))
PODS = "/api/v1/namespaces/default/pods"
PATIENCE_S = 60


def bearer(token):
    return {"authorization": f"Bearer {token}"}


def upgrade(*tokens):
    return websocket_headers("watch.edgek.dev", *tokens)


class Page:
    def __init__(self, socket):
        self.socket = socket
        self.objects, self.listed, self.errors, self.values = {}, set(), {}, {}
        self.received, self.user, self.closed = b"", None, False

    @classmethod
    async def open(cls, client, *tokens, headers=None):
        answer = await client.begin("GET", WATCH, headers=upgrade(*tokens) | (headers or {}))
        assert (answer.status, answer.headers["sec-websocket-protocol"]) == (101, "watch.edgek.dev")
        return cls(WebSocket(client.stream, client.trailing(), client=True))

    async def send(self, **message):
        await self.socket.send(orjson.dumps(message))

    async def list(self, number, path):
        """The names in a new subscription, or the code of its error."""
        await self.send(id=number, path=path)
        await self.until(lambda: number in self.listed or number in self.errors)
        return self.errors.get(number) or set(self.objects[number])

    async def until(self, condition):
        deadline = trio.current_time() + PATIENCE_S  # Heartbeats keep arriving for ever.
        while not condition():
            assert not self.closed
            assert trio.current_time() < deadline
            if (data := await self.socket.receive()) is None:
                self.closed = True
            else:
                self.received += data
                self._take(orjson.loads(data))

    def _take(self, message):
        number, self.user = message.get("id"), message.get("user", self.user)
        if message.get("reset"):
            self.objects[number] = {}
            self.listed.discard(number)
            self.errors.pop(number, None)
        for doc in message.get("put", ()):
            name = f"{doc['metadata'].get('namespace', '')}/{doc['metadata']['name']}"
            self.objects[number][name] = doc
        for name in message.get("deleted", ()):
            self.objects[number].pop(name, None)
        if message.get("listed"):
            self.listed.add(number)
        if "error" in message:
            self.errors[number] = message["error"]["code"]
        if "value" in message:
            self.values[number] = message["value"]
