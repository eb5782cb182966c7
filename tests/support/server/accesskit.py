"""An API server with its TLS port, and clients for that port."""

from __future__ import annotations

import ssl
from contextlib import asynccontextmanager

import trio
from attrs import define, field

from edgek.cluster.security import api_certificates, identity
from edgek.cluster.security.trust import Trust
from edgek.host.facts.health import HealthRegistry
from edgek.server.port import Port
from edgek.util.net.keypair import load_key_pair
from tests.support.server.serverkit import Answer, ApiServer, Client, serving

CREDENTIALS = "/apis/edgek.dev/v1/credentials"


@define
class TlsServer:
    port: Port
    health: HealthRegistry
    addresses: list[str]
    world: ApiServer = field(init=False)

    async def admin(self, method, path, document=None) -> Answer:
        return await (await self.world.client()).ask(method, path, document)

    async def try_user(self, name, **fields) -> tuple[Answer, bytes]:
        key, public = api_certificates.make_key()
        body = {"name": name, "publicKey": public.decode(), "role": "admin", **fields}
        return await self.admin("POST", CREDENTIALS, body), key

    async def user(self, name, **fields) -> tuple[bytes, bytes]:
        """The certificate and key of a new user."""
        answer, key = await self.try_user(name, **fields)
        assert answer.status == 201, answer.body
        return answer.json()["certificate"].encode(), key

    async def plain(self, source="127.0.0.1") -> trio.SocketStream:
        stream = await trio.open_tcp_stream("127.0.0.1", self.port.number, local_address=source)
        self.world.streams.append(stream)
        return stream

    async def client(self, pair=None, *, name=api_certificates.SERVER_NAME, source="127.0.0.1"):
        context = ssl.create_default_context(cadata=self.port.trust.authority.certificate.decode())
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        if pair:
            load_key_pair(context, *pair)
        plain = await self.plain(source)
        stream = trio.SSLStream(plain, context, server_hostname=name, https_compatible=True)
        await stream.do_handshake()
        return Client(stream)


@asynccontextmanager
async def serving_tls(state_dir, *, api_port=0, **options):
    health, addresses = HealthRegistry(), ["127.0.0.1"]
    trust = Trust(state_dir, identity.ensure(state_dir, "n1"))
    site = TlsServer(Port(trust, health, lambda: tuple(addresses)), health, addresses)
    async with serving(port=site.port, api_port=api_port, **options) as site.world:
        yield site
