"""The verbs about many hosts as a person types them: real processes, sockets, TLS and files."""

import json
import os
import re
import shlex
import sys
from contextlib import asynccontextmanager

import pytest
import trio

from edgek.agent.peers import imports
from edgek.api.meta import ObjectKey
from edgek.cluster.replication.backlog import Behind
from edgek.cluster.store.api import Bind, Create, PutEvent
from edgek.server.http.messages import Peer as ApiPeer
from tests.support.cluster.peerkit import make_host, running
from tests.support.server.serverkit import Client, FakePodIO, serving
from tests.support.storage.offsitekit import writer

COMMAND = [sys.executable, "-m", "edgek.cli.main"]
BASE = "/apis/edgek.dev/v1"


class Agent:
    """A host with an API socket, started again as often as it asks to be. Its objects of other
    hosts come through `meets` (replication is not in here)."""

    def __init__(self, state_dir, name):
        self.state_dir, self.name = state_dir, name
        self.others = []
        self.host = self.world = None
        self.up = trio.Event()

    async def run(self, *, task_status):
        while True:
            with trio.CancelScope() as life:
                await self._live(life, task_status)
            task_status = trio.TASK_STATUS_IGNORED

    async def _live(self, life, task_status):
        again = trio.Event()
        host = self.host = make_host(self.state_dir, self.name)
        host.cluster._restart = again.set
        pod_io = FakePodIO({"c": [f"{self.name} says so\n".encode()]})

        async def http(stream, peer):
            await self.world.server.attend(stream, ApiPeer(node=peer.name))

        async with (
            serving(
                store=host.store, cluster=host.cluster, remote=host.peers.open_api,
                node=self.name, pod_io=pod_io,
            ) as world,
            running(host, handlers={"http/1.1": http}),
        ):  # fmt: skip
            self.world = world
            for other in self.others:
                if other.host.who.cluster_id == host.who.cluster_id:
                    await host.knows(other.host)
                    await other.host.knows(host)
            await imports.apply_saved(host.state_dir, host.store, host.config)
            self.up.set()
            task_status.started()
            await again.wait()
            self.up = trio.Event()
            await trio.sleep(0.2)  # the answer is on its way
            life.cancel()

    async def __call__(self, *words, code=0, stdin=b""):
        environment = {**os.environ, "PYTHONPATH": os.getcwd(),
                       "EDGEK_SOCKET": str(self.link)}  # fmt: skip
        with trio.fail_after(60):
            done = await trio.run_process(
                [*COMMAND, *words], capture_stdout=True, capture_stderr=True, check=False,
                stdin=stdin, env=environment,
            )  # fmt: skip
        out = (done.stdout + done.stderr).decode()
        assert done.returncode == code, f"{words}: exit {done.returncode}: {out}"
        return out

    @property
    def link(self):
        """A path that leads to the socket of whichever life is running."""
        path = self.state_dir.parent / f"{self.name}.sock"
        path.unlink(missing_ok=True)
        path.symlink_to(self.world.config.socket)
        return path


@pytest.fixture
async def agents(tmp_path):
    first, second = Agent(tmp_path / "1", "n1"), Agent(tmp_path / "2", "n2")
    second.others = [first]
    async with _started(first, second):
        yield first, second


@asynccontextmanager
async def _started(*agents):
    async with trio.open_nursery() as nursery:
        for agent in agents:
            await nursery.start(agent.run)
        yield
        nursery.cancel_scope.cancel()


def config_map(name):
    meta = {"name": name, "namespace": "default"}
    doc = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta, "data": {"a": "1"}}
    return Create(ObjectKey("ConfigMap", "default", name), doc)


async def follow(agent, nursery):
    """The socket is another one after a restart: lead the command there, as run_dir would."""

    async def relink():
        while True:
            up = agent.up
            await up.wait()
            _ = agent.link
            while agent.up is up:  # noqa: ASYNC110 (the agent's next life is another object)
                await trio.sleep(0.02)

    nursery.start_soon(relink)


async def test_a_join_is_complete_only_once_all_members_have_been_copied(agents):
    first, second = agents
    await first.host.knows(second.host)
    cache = first.world.cache
    client = Client(await trio.open_unix_socket(str(first.world.config.socket)))
    cache.set_behind(Behind.JOINING)
    assert (await client.ask("GET", f"{BASE}/cluster/joined?seconds=1")).json()["copying"]

    async def copy_the_rest():
        await trio.sleep(0.2)
        await first.host.knows(make_host(first.state_dir.parent / "3", "n3"))
        cache.set_behind(None)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(copy_the_rest)
        answer = (await client.ask("GET", f"{BASE}/cluster/joined?seconds=20")).json()
    await client.stream.aclose()
    assert (answer["members"], answer["copying"]) == (3, False)


async def test_a_second_host_joins_by_one_line(agents):
    first, second = agents
    said = await first("init")
    assert first.host.who.cluster_id in said
    assert "members      1" in said
    token = (await first("token", "create", "--ttl=10m", "--uses=2")).strip()
    assert re.fullmatch(r"edgek1_[A-Za-z0-9_-]+", token)
    async with trio.open_nursery() as nursery:
        await follow(second, nursery)
        said = await second("join", "-", stdin=token.encode() + b"\n")
        nursery.cancel_scope.cancel()
    assert f"joined cluster {first.host.who.cluster_id} as n2: 2 members" in said
    listed = await first("token", "list")
    assert re.search(r"usable +1/2 +in 9m\S* +n2", listed), listed
    for agent in agents:
        found = json.loads(await agent("members", "-o", "json"))["members"]
        assert {m["name"]: m["state"] for m in found} == {"n1": "alive", "n2": "alive"}
    wide = await second("members", "-o", "wide")
    assert re.search(r"n2 \* +alive", wide)
    assert re.search(r"n1 +alive +127\.0\.0\.1 +\S+ +0 +- +- +[0-9a-f]{16}", wide), wide
    said = await second("keys", "rotate")
    assert "on 2 members: ring version 4" in said
    assert first.host.trust.ring.version == 4
    assert "ring version 4" in await first("keys", "list")


async def test_what_goes_wrong_is_said(agents):
    first, second = agents
    assert "not a join token" in await second("join", "nonsense", code=1)
    assert "incomplete or damaged" in await second("join", "-", code=1, stdin=b"edgek1_AQ")
    made = json.loads(await first("token", "create", "-o", "json"))
    assert "revoked" in await first("token", "revoke", made["id"])
    said = await second("join", made["token"], code=1)
    assert "it was revoked" in said
    assert "edgek token create" in said
    assert "no such token" in await second("token", "revoke", made["id"], code=1)
    await second.host.store.commit([config_map("mine")])
    token = (await first("token", "create")).strip()
    said = await second("join", token, code=1)
    assert "ConfigMap default/mine" in said
    assert "--import" in said
    assert "cannot be used together" in await second("join", token, "--import", "--discard", code=2)
    assert "expected a time" in await first("token", "create", "--ttl=soon", code=2)
    assert "No tokens" in await second("token", "list")


async def test_objects_come_along(agents):
    first, second = agents
    await second.host.store.commit([config_map("mine")])
    token = (await first("token", "create")).strip()
    async with trio.open_nursery() as nursery:
        await follow(second, nursery)
        said = await second("join", token, "--import")
        nursery.cancel_scope.cancel()
    assert "1 object imported from this host" in said
    assert "mine" in await second("get", "cm")


async def test_a_node_is_removed(agents):
    first, second = agents
    token = (await first("token", "create")).strip()
    async with trio.open_nursery() as nursery:
        await follow(second, nursery)
        await second("join", token)
        nursery.cancel_scope.cancel()
    store = first.host.store
    await store.commit([Create(ObjectKey("Node", "", "n2"), {
        "apiVersion": "v1", "kind": "Node", "metadata": {"name": "n2"}})])  # fmt: skip
    for name, owners in (("bare", []), ("owned", [{
        "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "rs", "uid": "u"}])):  # fmt: skip
        key = ObjectKey("Pod", "default", name)
        meta = {"name": name, "namespace": "default", "ownerReferences": owners}
        spec = {"containers": [{"name": "c", "image": "x"}]}
        doc = {"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec}
        await store.commit([Create(key, doc), Bind(key, "n2")])
    said = await first("node", "remove", "n2", "--yes")
    assert "1 pod will be recreated on other nodes" in said
    assert "1 pod without a controller deleted: default/bare" in said
    assert store.get(ObjectKey("Node", "", "n2")) is None
    assert store.get(ObjectKey("Member", "", "n2")) is None
    assert "no such node" in await first("node", "remove", "n2", "--yes", code=1)
    assert "cannot remove itself" in await first("node", "remove", "n1", "--yes", code=1)


async def test_logs_and_exec_reach_a_pod_of_another_host(agents):
    first, second = agents
    token = (await first("token", "create")).strip()
    async with trio.open_nursery() as nursery:
        await follow(second, nursery)
        await second("join", token)
        nursery.cancel_scope.cancel()
    for agent in agents:
        await agent.world.put_pod("web", node="n2")
    assert await first("logs", "web") == "n2 says so\n"
    assert await first("exec", "web", "--", "echo", "hello") == "hello\n"
    assert "going" in await first("exec", "web", "--", "exit", "7", code=7)
    first.host.lost(second.host)
    said = await first("logs", "web", code=1)
    assert "reach node n2: it is unreachable (dead for" in said
    assert "edgek members" in said


async def test_events_are_of_every_host_and_a_silent_one_is_named(agents):
    first, second = agents
    token = (await first("token", "create")).strip()
    async with trio.open_nursery() as nursery:
        await follow(second, nursery)
        await second("join", token)
        nursery.cancel_scope.cancel()
    for agent in agents:
        await agent.world.put_pod("web", node="n2")
        event = {
            "apiVersion": "v1", "kind": "Event", "reason": "Told", "message": f"by {agent.name}",
            "metadata": {"name": "e", "namespace": "default"}, "type": "Normal",
            "involvedObject": {"kind": "Pod", "namespace": "default", "name": "web"},
            "source": {"component": "edgek", "host": agent.name},
        }  # fmt: skip
        await agent.host.store.commit([PutEvent(ObjectKey("Event", "default", "e"), event)])
    for agent in agents:
        said = await agent("events", "--for", "pod/web")
        assert re.search(r"n1 +by n1\n", said)
        assert re.search(r"n2 +by n2\n", said)
        assert "Warning" not in said
        assert "edgek, n2" in await agent("describe", "pod/web")
    first.host.lost(second.host)
    said = await first("events")
    assert "by n1" in said
    assert "Warning: no events from n2 (reach node n2: it is unreachable (dead for" in said


async def test_routes_refuse_what_they_do_not_know(agents):
    first, _ = agents
    client = Client(await trio.open_unix_socket(str(first.world.config.socket)))
    for method, path, status in (
        ("GET", "join", 404), ("PUT", "join", 405), ("DELETE", "tokens", 405),
        ("POST", "keys", 405), ("GET", "removals/n9", 404), ("DELETE", "membership", 405),
    ):  # fmt: skip
        assert (await client.ask(method, f"{BASE}/{path}")).status == status, (method, path)
    for path, body in (
        ("join", {}), ("join", []), ("join", {"token": 5}), ("tokens", {"uses": "x"}),
        ("tokens", {"ttlSeconds": 1.5}), ("removals/n2", {"force": "yes"}),
        ("join", {"token": "x", "mode": "maybe"}),
    ):  # fmt: skip
        assert (await client.ask("POST", f"{BASE}/{path}", body)).status == 400, (path, body)
    assert (await client.ask("POST", f"{BASE}/tokens", {"uses": 0})).status == 422
    await client.stream.aclose()


async def test_an_agent_outside_of_any_cluster_says_so():
    async with serving() as world:
        answer = await (await world.client()).ask("GET", f"{BASE}/membership")
        assert answer.status == 503
        assert "clustering is not enabled" in answer.json()["message"]


async def test_an_interrupted_host_removes_its_last_peer_after_the_printed_commands(agents):
    first, second = agents
    token = (await first("token", "create")).strip()
    async with trio.open_nursery() as nursery:
        await follow(second, nursery)
        await second("join", token)
        nursery.cancel_scope.cancel()
    pod = writer("/srv/data", nodeName="n1")
    template = {"metadata": {"labels": {"app": "db"}}, "spec": pod["spec"]}
    service = {"selector": {"matchLabels": {"app": "db"}}, "template": template}
    job = {"template": {"spec": pod["spec"] | {"restartPolicy": "Never"}}}
    docs = [pod]
    for version, kind, spec in (
        ("apps/v1", "Deployment", service),
        ("apps/v1", "DaemonSet", service),
        ("batch/v1", "Job", job),
        ("batch/v1", "CronJob", {"schedule": "@daily", "jobTemplate": {"spec": job}}),
    ):
        docs.append({"apiVersion": version, "kind": kind, "metadata": {"name": "db"}, "spec": spec})
    await first("apply", "-f", "-", stdin="\n---\n".join(map(json.dumps, docs)).encode())
    first.world.cache.set_behind(Behind.INTERRUPTED)

    assert "edgek node remove n2" in await first("delete", "member", "n2", code=1)
    refusal = await first("node", "remove", "n2", "--yes", "--force", code=1)
    lines = refusal.split("`")[1].split(" && ")
    assert len(lines) == len(docs)
    for line in lines:
        await first(*shlex.split(line)[1:])
    assert "node n2 removed" in await first("node", "remove", "n2", "--yes", "--force")
    assert "db started" in await first("start", "--all", "-n", "default")
