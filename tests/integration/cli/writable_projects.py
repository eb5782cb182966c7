"""A Compose project whose files its pods can write, against a real API server."""

from __future__ import annotations

import pytest
import trio
from click.testing import CliRunner

from edgek.api.grant import Grant
from edgek.cli.root import edgek as cli
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.host.facts import grant_file
from edgek.procedures.docker import docker
from edgek.procedures.manifests import compose
from tests.integration.cli.helpers import names
from tests.support.objects.files import write


def app(text):
    return f"services: {{app: {{{text}}}}}\n"


class InProcessCommands:
    """Runs commands in this process, which is much quicker than starting one for each."""

    def __init__(self, edgek):
        self.edgek, self.folder = edgek, edgek.home / "site"

    async def invoke(self, *words):
        return await trio.to_thread.run_sync(CliRunner().invoke, cli, words)

    async def does(self, verb, *flags):
        done = await self.invoke(verb, "-f", str(self.folder), *flags)
        assert done.exit_code == 0, (done.output, done.exception)

    async def refuses(self, verb="apply"):
        before = self.edgek.world.store.revision()
        done = await self.invoke(verb, "-f", str(self.folder))
        assert isinstance(done.exception, Failure), (verb, done.output, done.exception)
        assert self.edgek.world.store.revision() == before
        return str(done.exception)

    async def runs(self, text="volumes: ['.:/site']"):
        self.write({"compose.yaml": app(f"image: app, {text}")})
        await self.does("apply")

    def write(self, files):
        write(self.folder, files)

    def records(self):
        secrets = names(self.edgek, "Secret", "kube-system")
        return [name for name in secrets if name.startswith("folder-trust-")]


@pytest.fixture
def site(edgek, monkeypatch):
    site, grants = InProcessCommands(edgek), edgek.home / "grants.json"
    grant_file.write(grants, [grant_file.GrantEntry(Grant(type="folder", name=str(site.folder)))])
    write(edgek.home, {"root.env": "KEY=sesame", "other.yaml": app("image: other")})
    monkeypatch.setenv("EDGEK_GRANTS_FILE", str(grants))
    monkeypatch.setenv("EDGEK_SOCKET", edgek.environment["EDGEK_SOCKET"])
    monkeypatch.setenv("CLOUD_TOKEN", "sesame")
    monkeypatch.setattr(docker, "SOCKET", str(edgek.home / "no.sock"))
    clients, start = [], Client.__init__  # A verb leaves its connection to the end of the process.

    def tracked(client, *args):
        clients.append(client)
        start(client, *args)

    monkeypatch.setattr(Client, "__init__", tracked)
    yield site
    for client in clients:
        client.close()
    compose.local_node.cache_clear()
