"""Events of other members: asked at once, merged by time, and never an error."""

from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing

from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.pod import Pod
from edgek.cluster.store.api import Create
from edgek.controllers.runtime.events import event_document, put_event
from edgek.errors import PeerUnavailable
from edgek.server.http.messages import Peer
from edgek.server.rest.events import cluster_events
from edgek.server.streams import forward
from tests.support.server.serverkit import Client, serving

EVENTS = "/api/v1/namespaces/default/events"
TABLE = {"accept": "text/plain;as=Table"}


class Ways:
    """From one server to the others by name, over memory streams."""

    def __init__(self, nursery):
        self.worlds, self.nursery, self.asked = {}, nursery, []
        self.away, self.mute = set(), set()
        self.said = {}  # node -> raw bytes instead of an answer
        self.open = self.most = 0
        self.theirs = []

    async def __call__(self, node):
        self.asked.append(node)
        if node in self.away:
            raise PeerUnavailable(f"reach node {node}: it is away (dead for 12 s)")
        ours, theirs = trio.testing.memory_stream_pair()
        self.theirs.append(theirs)
        if node in self.said:
            await theirs.send_all(self.said[node])
            await theirs.send_eof()
        elif node not in self.mute:
            peer = Peer(node="n1")
            self.nursery.start_soon(self.worlds[node].server.attend, theirs, peer)
        self.open += 1
        self.most = max(self.most, self.open)
        ours.aclose = self._closing(ours.aclose)
        return ours

    def _closing(self, aclose):
        async def close():
            self.open -= 1
            await aclose()

        return close


@asynccontextmanager
async def cluster(*names):
    """Servers of those names; each knows all of them as Members, and has one Event of its own."""
    async with trio.open_nursery() as nursery:
        ways = Ways(nursery)

        async def start(name, task_status):
            async with serving(node=name, remote=ways) as world:
                for number, other in enumerate(names):
                    member = {"metadata": {"name": other}, "kind": "Member"}
                    await world.store.commit([Create(ObjectKey("Member", "", other), member)])
                    if other == name:
                        await tell(world, f"from {name}", at=1000.0 + number)
                task_status.started(world)
                await trio.sleep_forever()

        for name in names:
            ways.worlds[name] = await nursery.start(start, name)
        yield ways.worlds[names[0]], ways
        nursery.cancel_scope.cancel()


async def tell(world, message, at, reason="Pulled", type_="Normal"):
    pod = Pod(metadata=ObjectMeta(name="web", namespace="default"))
    host = world.config.node_name
    doc = event_document(pod, type_, reason, message, component="kubelet", host=host, now=at)
    await world.store.commit([put_event(doc)])


def messages(answer):
    return [e["message"] for e in answer.json()["items"]]


async def test_a_list_tells_what_happened_on_every_node_in_the_order_of_time():
    async with cluster("n1", "n2", "n3") as (near, ways):
        await tell(ways.worlds["n3"], "first of all", at=1.0)
        answer = await (await near.client()).ask("GET", EVENTS)
        assert messages(answer) == ["first of all", "from n1", "from n2", "from n3"]
        assert [e["source"]["host"] for e in answer.json()["items"]] == ["n3", "n1", "n2", "n3"]
        assert "warning" not in answer.headers
        assert sorted(ways.asked) == ["n2", "n3"]  # and they ask nobody: no circles
        everywhere = await (await near.client()).ask("GET", "/api/v1/events?limit=1")
        assert len(messages(everywhere)) == 4  # one page


async def test_an_event_is_found_by_its_name_wherever_it_happened():
    async with cluster("n1", "n2", "n3") as (near, ways):
        ways.away.add("n2")
        far = ways.worlds["n3"].store.list("Event").docs[0]
        client = await near.client()
        path = f"{EVENTS}/{far['metadata']['name']}"
        answer = await client.ask("GET", path)
        assert (answer.status, answer.json()["message"]) == (200, "from n3")
        text = await client.ask("GET", path, headers=TABLE)
        assert "from n3" in text.body.decode()
        elsewhere = path.replace("/default/", "/other/")
        assert (await client.ask("GET", elsewhere)).status == 404
        assert (await client.ask("GET", f"{EVENTS}/nobody-has-it")).status == 404


async def test_who_is_asked_by_a_member_for_an_event_by_name_asks_nobody():
    async with cluster("n1", "n2") as (near, ways):
        far = ways.worlds["n2"].store.list("Event").docs[0]["metadata"]["name"]
        ours, theirs = trio.testing.memory_stream_pair()
        ways.nursery.start_soon(near.server.attend, theirs, Peer(node="n2"))
        assert (await Client(ours).ask("GET", f"{EVENTS}/{far}")).status == 404
        assert ways.asked == []


async def test_selectors_hold_for_all():
    async with cluster("n1", "n2") as (near, ways):
        await tell(ways.worlds["n2"], "bad", at=2.0, type_="Warning")
        client = await near.client()
        assert messages(await client.ask("GET", f"{EVENTS}?fieldSelector=type%3DWarning")) == [
            "bad"
        ]
        assert messages(await client.ask("GET", "/api/v1/namespaces/other/events")) == []


async def test_the_watch_after_a_list_starts_at_this_nodes_revision():
    async with cluster("n1", "n2") as (near, _):
        client = await near.client()
        at = (await client.ask("GET", EVENTS)).json()["metadata"]["resourceVersion"]
        assert at == str(near.store.revision())
        await client.begin("GET", f"{EVENTS}?watch=true&resourceVersion={at}")
        await tell(near, "later", at=3000.0)
        assert (await client.line())["object"]["message"] == "later"


async def test_people_see_the_node_in_a_table():
    async with cluster("n1", "n2") as (near, _):
        answer = await (await near.client()).ask("GET", f"{EVENTS}?hosts=true", headers=TABLE)
        head, *rows = answer.body.decode().splitlines()
        assert head.split()[-2:] == ["NODE", "MESSAGE"]
        assert [row.split()[-3:] for row in rows] == [["n1", "from", "n1"], ["n2", "from", "n2"]]


async def test_describe_tells_them_too():
    async with cluster("n1", "n2", "n3") as (near, ways):
        await near.put_pod("web")
        ways.away.add("n3")
        path = "/apis/edgek.dev/v1/describe/pods/default/web"
        answer = await (await near.client()).ask("GET", path)
        lines = answer.body.decode().splitlines()
        assert [line.split()[-2:] for line in lines[-2:]] == [["from", "n1"], ["from", "n2"]]
        assert "kubelet, n2" in lines[-1]
        assert "no events from n3 (reach node n3: it is away" in answer.headers["warning"]


async def test_who_is_away_or_talks_nonsense_is_named_and_the_rest_is_told():
    async with cluster("n1", "n2", "n3", "n4", "n5") as (near, ways):
        ways.away.add("n2")
        ways.said["n3"] = b"SSH-2.0-OpenSSH\r\n"
        ways.said["n4"] = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n[]"
        answer = await (await near.client()).ask("GET", EVENTS)
        assert (answer.status, messages(answer)) == (200, ["from n1", "from n5"])
        said = answer.headers["warning"]
        assert said.startswith('299 - "no events from n2 (reach node n2: it is away')
        assert "n3 (ask node n3: it ended the connection)" in said
        assert "n4 (its answer is not a list of events)" in said


async def test_who_does_not_answer_in_time_is_named(monkeypatch):
    monkeypatch.setattr(cluster_events, "ANSWER_S", 0.2)
    async with cluster("n1", "n2", "n3") as (near, ways):
        ways.mute.add("n2")
        answer = await (await near.client()).ask("GET", EVENTS)
        assert messages(answer) == ["from n1", "from n3"]
        assert answer.headers["warning"] == '299 - "no events from n2 (no answer in 0.2 s)"'


async def test_an_answer_without_end_is_given_up(monkeypatch):
    monkeypatch.setattr(cluster_events, "ANSWER_BYTES_MAX", 100)
    async with cluster("n1", "n2") as (near, _):
        answer = await (await near.client()).ask("GET", EVENTS)
        assert messages(answer) == ["from n1"]
        assert "its answer is over 100 bytes" in answer.headers["warning"]


async def test_few_are_asked_at_a_time(monkeypatch):
    monkeypatch.setattr(cluster_events, "AT_ONCE_MAX", 2)
    async with cluster("n1", "n2", "n3", "n4", "n5") as (near, ways):
        answer = await (await near.client()).ask("GET", EVENTS)
        assert len(messages(answer)) == 5
        assert ways.most == 2


async def test_the_whole_is_bounded_and_the_newest_stay(monkeypatch):
    monkeypatch.setattr("edgek.server.rest.read.EVENTS_MAX", 2)
    async with cluster("n1", "n2", "n3") as (near, _):
        answer = await (await near.client()).ask("GET", EVENTS)
        assert messages(answer) == ["from n2", "from n3"]


@pytest.mark.parametrize("path", [EVENTS, "/apis/edgek.dev/v1/describe/pods/default/web"])
async def test_alone_nobody_is_asked(path):
    async with cluster("n1") as (near, ways):
        await near.put_pod("web")
        answer = await (await near.client()).ask("GET", path)
        assert answer.status == 200
        assert ways.asked == []


WATCH = f"{EVENTS}?watch=true&hosts=true"


async def lines(client, count):
    with trio.fail_after(5):
        said = [await client.line() for _ in range(count)]
    return [(line["type"], line["object"]["message"]) for line in said]


async def test_a_watch_of_all_tells_what_there_is_then_what_happens_anywhere():
    async with cluster("n1", "n2", "n3") as (near, ways):
        client = await near.client()
        await client.begin("GET", WATCH)
        was = await lines(client, 3)
        assert was == [("ADDED", "from n1"), ("ADDED", "from n2"), ("ADDED", "from n3")]
        for name in ("n3", "n1", "n2"):
            await tell(ways.worlds[name], f"later {name}", at=2000.0)
            ((_, message),) = await lines(client, 1)
            assert message == f"later {name}"
        await tell(ways.worlds["n2"], "later n2", at=2001.0)  # again: counted up
        assert await lines(client, 1) == [("MODIFIED", "later n2")]


async def test_a_watch_as_a_table_names_nodes_and_heeds_selectors():
    async with cluster("n1", "n2") as (near, ways):
        client = await near.client()
        await client.begin("GET", f"{WATCH}&fieldSelector=type%3DWarning", headers=TABLE)
        await tell(ways.worlds["n2"], "fine", at=2000.0)
        await tell(ways.worlds["n2"], "bad", at=2001.0, type_="Warning")
        with trio.fail_after(5):
            assert (await client.line_bytes()).split()[-2:] == [b"NODE", b"MESSAGE"]
            assert (await client.line_bytes()).split()[-2:] == [b"n2", b"bad"]


async def test_a_watch_goes_on_when_a_node_goes_and_takes_it_up_when_it_is_back(monkeypatch):
    monkeypatch.setattr(cluster_events, "AGAIN_S", 0.05)
    async with cluster("n1", "n2", "n3") as (near, ways):
        ways.away.add("n2")
        client = await near.client()
        await client.begin("GET", WATCH)
        assert await lines(client, 2) == [("ADDED", "from n1"), ("ADDED", "from n3")]
        await tell(ways.worlds["n3"], "n2 is gone", at=2000.0)
        assert await lines(client, 1) == [("MODIFIED", "n2 is gone")]
        ways.away.clear()
        assert await lines(client, 1) == [("MODIFIED", "from n2")]  # what was missed
        await trio.aclose_forcefully(ways.theirs[-1])  # its host dies
        await tell(ways.worlds["n2"], "back", at=3000.0)
        assert await lines(client, 1) == [("MODIFIED", "back")]  # and nothing is told twice


async def test_a_watch_that_does_not_ask_for_all_follows_this_node_alone():
    async with cluster("n1", "n2") as (near, ways):
        client = await near.client()
        await client.begin("GET", f"{EVENTS}?watch=true")
        assert await lines(client, 1) == [("ADDED", "from n1")]
        assert ways.asked == []


async def test_leaving_a_watch_ends_it_on_every_node():
    async with cluster("n1", "n2") as (near, ways):
        client = await near.client()
        await client.begin("GET", WATCH)
        await lines(client, 2)
        await tell(ways.worlds["n2"], "followed", at=2000.0)
        await lines(client, 1)
        client.stream.socket.close()
        with trio.fail_after(5):
            while ways.worlds["n2"].server.counts()["connections"]:  # noqa: ASYNC110
                await trio.sleep(0.01)


async def test_a_line_without_end_is_given_up_and_few_nodes_are_followed(monkeypatch):
    monkeypatch.setattr(cluster_events, "LINE_BYTES_MAX", 100)
    monkeypatch.setattr(cluster_events, "FOLLOWED_MAX", 1)
    async with cluster("n1", "n2", "n3") as (near, ways):
        client = await near.client()
        ways.said["n2"] = b"HTTP/1.1 200 OK\r\ncontent-length: 9999\r\n\r\n" + b"x" * 200
        await client.begin("GET", WATCH)
        assert await lines(client, 2) == [("ADDED", "from n1"), ("ADDED", "from n3")]
        with trio.fail_after(5):
            while len(ways.asked) < 3:  # noqa: ASYNC110 (the third is the watch)
                await trio.sleep(0.01)
        await tell(near, "goes on", at=2000.0)
        assert await lines(client, 1) == [("ADDED", "goes on")]
        assert ways.asked.count("n3") == 1  # listed, not followed


async def test_the_selector_source_works_with_a_member_that_does_not_know_it(monkeypatch):
    asked, fetch = [], forward.fetch

    async def noting(context, call, *more):
        asked.append(call.query.get("fieldSelector"))
        return await fetch(context, call, *more)

    monkeypatch.setattr(forward, "fetch", noting)
    async with cluster("n1", "n2") as (world, _):
        client = await world.client()
        for source, wanted in (("kubelet", ["from n1", "from n2"]), ("other", [])):
            answer = await client.ask("GET", f"{EVENTS}?fieldSelector=source={source},type=Normal")
            assert messages(answer) == wanted
    assert asked == ["source=kubelet,type=Normal", "source=other,type=Normal"]
