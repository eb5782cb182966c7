"""An upload ends when its client has vanished, and goes on while that is only slow."""

import pytest
import trio

from edgek.errors import Unavailable
from edgek.network.pacing import Pacer
from edgek.server.volumes import inputs as server
from edgek.storage.inputs.sender import STALL_S
from edgek.storage.worker import wire
from tests.support.storage.input_hosts import Lab
from tests.support.storage.input_trees import listing_of

DAY_S = 86_400


class Laptop:
    """Sends nothing, never closes the connection, and takes `delay_s` for each kB that it reads."""

    def __init__(self, delay_s):
        self.delay_s, self.read = delay_s, b""

    async def receive(self):
        await trio.sleep_forever()

    async def send(self, message):
        await trio.sleep(self.delay_s * len(message) / 1000)
        self.read += message


async def test_a_client_that_reads_nothing_gives_up_the_namespaces_turn(
    tmp_path, nursery, monkeypatch
):
    monkeypatch.setattr(server, "STALL_S", 0.1)
    monkeypatch.setattr(server, "HEARTBEAT_S", 0.001)
    lab = Lab(tmp_path, nursery)
    lab.namespace("default", "11111111-1111-1111-1111-111111111111")
    node = lab.start("a")
    folder = tmp_path / "src"
    folder.mkdir()
    (folder / "fit.py").write_text("first")
    digest = listing_of(folder).digest
    answer = server._taking(lambda client: node.upload("default", digest, 5, client, Pacer()))
    with trio.fail_after(20):
        await answer.serve(Laptop(DAY_S))
        await lab.upload(node, folder)
    files = await node.ensure("default", digest, lambda *_: None)
    assert (files / "fit.py").read_text() == "first"


@pytest.mark.parametrize("delay_s", [0, 1000 * DAY_S])
@pytest.mark.parametrize("fails", [False, True])
async def test_the_connection_ends_after_the_result(autojump_clock, delay_s, fails):
    async def upload(_client):
        await trio.sleep(100)
        if fails:
            raise Unavailable("nothing has arrived")

    with trio.fail_after(DAY_S):
        await server._taking(upload).serve(Laptop(delay_s))
    assert trio.current_time() == 100 + STALL_S


async def test_a_slow_link_gets_a_large_frame(autojump_clock):
    laptop = Laptop(1)
    frame = wire.message("fetch", padding="x" * 200_000)
    await server._taking(lambda client: client.send(frame)).serve(laptop)
    assert frame in laptop.read
    assert wire.message("done") in laptop.read


async def test_heartbeats_may_block_while_the_client_compares_a_file(autojump_clock):
    class Comparing(Laptop):
        async def send(self, message):
            await trio.sleep_until(10 * STALL_S)
            await super().send(message)

    async def upload(_client):
        await trio.sleep(10 * STALL_S)

    laptop = Comparing(0)
    await server._taking(upload).serve(laptop)
    assert wire.message("done") in laptop.read
