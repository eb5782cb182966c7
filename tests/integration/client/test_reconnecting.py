"""Requests and waits against a real server that drops idle connections, stops and starts."""

import json
import sys
import tempfile
from contextlib import closing
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio
from trio.to_thread import run_sync

from edgek.client import destination, following, kinds, kubeconfig, watching
from edgek.client.failure import INTERRUPTED, Failure
from edgek.client.http import Client
from edgek.client.watching import Deadline
from tests.support.server.accesskit import serving_tls
from tests.support.server.serverkit import serving

MAPS = "/api/v1/namespaces/default/configmaps"


class Agent:
    """A server whose socket and objects outlast its restarts."""

    def __init__(self, nursery, socket):
        self.socket, self.store = socket, None
        self._nursery = nursery

    async def start(self, **config):
        async def run(task_status):
            with trio.CancelScope() as self._scope:
                async with serving(store=self.store, **config) as self.world:
                    self.store = self.world.store
                    self.socket.symlink_to(self.world.config.socket)
                    task_status.started()
                    await trio.sleep_forever()
            self.socket.unlink()

        await self._nursery.start(run)

    async def stop(self):
        self._scope.cancel()
        await eventually(lambda: not self.socket.is_symlink())

    async def restart_and_create(self, name):
        """Stay away for several of the client's tries, once it has sent two requests."""
        await eventually(lambda: self.world.server.counters.requests >= 2)
        await self.stop()
        await trio.sleep(0.1)
        await self.start()
        client = Client(str(self.socket))
        await run_sync(create, client, name)
        client.close()


async def eventually(condition):
    with trio.fail_after(30):
        while not condition():  # noqa: ASYNC110
            await trio.sleep(0.01)


def create(client, name):
    doc = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}}
    client.request("POST", MAPS, json.dumps(doc).encode())


def names(client):
    return [doc["metadata"]["name"] for doc in client.get(MAPS)["items"]]


def lacking(found):
    return [] if "awaited" in found else ["waiting for the map"]


def until_created(client, timeout_s=30):
    kind = kinds.find("configmaps")
    return watching.until(client, kind, "default", "awaited", bool, Deadline(timeout_s))


@pytest.fixture
async def agent(nursery, monkeypatch):
    monkeypatch.setattr(watching, "RETRY_S", 0.02)
    monkeypatch.setattr(following, "POLL_S", 0.02)
    with tempfile.TemporaryDirectory(prefix="edgek-c-") as folder:
        agent = Agent(nursery, Path(folder, "socket"))
        await agent.start()
        yield agent
        if agent.socket.is_symlink():
            await agent.stop()


@pytest.fixture
def client(agent):
    client = Client(str(agent.socket))
    yield client
    client.close()


async def test_a_connection_is_kept_between_requests(agent, client):
    await run_sync(lambda: [create(client, name) for name in "abc"])
    assert agent.world.server.counters.accepted == 1


async def test_a_change_after_a_restart_is_sent_once(agent, client):
    await run_sync(create, client, "before")
    await agent.stop()
    await agent.start()
    await run_sync(create, client, "after")
    assert agent.world.server.counters.requests == 1
    assert await run_sync(names, client) == ["after", "before"]


@pytest.mark.parametrize("over_tls", [False, True])
async def test_a_connection_that_was_idle_too_long_is_replaced(tmp_path, monkeypatch, over_tls):
    async with serving_tls(tmp_path / "state", idle_timeout_s=0.5) as site:
        client, counts = Client(str(site.world.config.socket)), site.world.server.counts
        if over_tls:
            argv = [sys.executable, "-m", "edgek.cli.main", "user", "create", "ann", "--role=admin"]
            made = await trio.run_process([*argv, "--socket", client.path], capture_stdout=True)
            (file := tmp_path / "kubeconfig").write_bytes(made.stdout)
            monkeypatch.setattr(destination, "remote", lambda: kubeconfig.load(str(file), ""))
            client, counts = Client(), site.port.counts
        await run_sync(create, client, "before")
        await eventually(lambda: not counts()["connections"])
        await run_sync(create, client, "after")
        assert await run_sync(names, client) == ["after", "before"]
        client.close()


async def test_until_outlasts_a_restart(agent, client, nursery):
    nursery.start_soon(agent.restart_and_create, "awaited")
    assert await run_sync(until_created, client)


async def test_a_stream_of_states_is_opened_again(agent, client):
    states = watching.states(client, f"{MAPS}?watch=true", Deadline(30))
    with closing(Client(str(agent.socket))) as other:
        await run_sync(create, other, "kept")
    assert (await run_sync(next, states))["object"]["metadata"]["name"] == "kept"
    await agent.stop()
    await agent.start()
    assert (await run_sync(next, states))["object"]["metadata"]["name"] == "kept"


async def test_follow_outlasts_a_restart(agent, client, nursery):
    nursery.start_soon(agent.restart_and_create, "awaited")
    console = Mock()
    assert await run_sync(following.follow, partial(names, client), lacking, console, "") == [
        "awaited"
    ]
    shown = [call.args[0] for call in console.progress.call_args_list]
    assert (shown[0], shown[-1]) == (["waiting for the map"], ())


@pytest.mark.parametrize(("restart_s", "timeout_s"), [(0.2, 0), (600, 1)])
@pytest.mark.parametrize("wait", ["until", "follow"])
async def test_an_agent_that_stays_away_is_named(
    agent, client, nursery, monkeypatch, wait, restart_s, timeout_s
):
    async def stop():
        await eventually(lambda: agent.world.server.counters.requests)
        await agent.stop()

    monkeypatch.setattr(watching, "RESTART_S", restart_s)
    nursery.start_soon(stop)
    read, deadline = partial(names, client), Deadline(timeout_s)
    waits = {
        "until": partial(until_created, client, timeout_s),
        "follow": partial(following.follow, read, lacking, Mock(), "", deadline),
    }
    with pytest.raises(Failure, match="no agent answers"):
        await run_sync(waits[wait])


async def test_until_does_not_wait_for_an_agent_that_was_never_there(agent, client, monkeypatch):
    await agent.stop()
    monkeypatch.setattr(watching, "time", Mock(sleep=Mock(side_effect=AssertionError)))
    with pytest.raises(Failure, match="no agent answers"):
        watching.until(client, kinds.find("configmaps"), "default", "awaited", bool, Mock())


async def test_the_deadline_ends_a_wait(client):
    assert not await run_sync(until_created, client, 0.1)
    read = partial(names, client)
    with pytest.raises(Failure, match="timed out") as caught:
        await run_sync(following.follow, read, lacking, Mock(), "look again", Deadline(0.1))
    assert (caught.value.hint, caught.value.reason) == ("look again", "Timeout")


async def test_a_refusal_or_ctrl_c_ends_a_wait_at_once(agent, client):
    with pytest.raises(Failure, match="not found"):
        await run_sync(following.follow, partial(client.get, f"{MAPS}/x"), lacking, Mock(), "")
    assert agent.world.server.counters.requests == 1
    with pytest.raises(Failure, match="interrupted") as caught:
        following.follow(Mock(side_effect=KeyboardInterrupt), lacking, Mock(), "")
    assert caught.value.code == INTERRUPTED
