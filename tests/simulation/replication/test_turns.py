"""While hosts reach each other, edits take turns. When they do not, edits still succeed in time."""

from __future__ import annotations

from functools import partial

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.turns import asking, wire
from tests.simulation.replication.editing import CONFLICTS, MAPS, MERGE, Agent, Site, config_map
from tests.simulation.seeds import seeds

APPLY = "/apis/edgek.dev/v1/apply"
SERVER_SIDE = "application/apply-patch+yaml"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"


def arbiter(site: Site, name: str, kind: str = "ConfigMap") -> Agent:
    names = [agent.name for agent in site.agents]
    return site.agent(asking.arbiter_of(ObjectKey(kind, "default", name), names))


def others(site: Site, agent: Agent) -> list[Agent]:
    return [other for other in site.agents if other is not agent]


def questions(site: Site) -> list[tuple[str, wire.Question]]:
    sent = [(to, wire.Decoder().feed(data)) for _, to, data in site.sent]
    return [(to, m) for to, messages in sent for m in messages if isinstance(m, wire.Question)]


def assert_no_conflict(site: Site) -> None:
    site.run(2)
    for agent in site.agents:
        listed = site.ask(agent, "GET", CONFLICTS)[1]
        assert (listed["items"], listed["deleted"]) == ([], [])


async def add_keys(agent: Agent, client: int, count: int) -> None:
    for n in range(count):
        assert await agent.add_key("c", f"{agent.name}-{client}-{n}") == 200


async def count_up(agent: Agent, tries: int) -> int:
    accepted = 0
    for _ in range(tries):
        _, doc = await agent.ask("GET", f"{MAPS}/c")
        doc["data"] = {"n": str(int(doc.get("data", {}).get("n", 0)) + 1)}
        status, _ = await agent.ask("PUT", f"{MAPS}/c", doc)
        assert status in (200, 409)
        accepted += status == 200
    return accepted


@pytest.mark.parametrize("seed", seeds(40))
def test_hosts_that_patch_different_keys_at_once_keep_every_key(seed):
    hosts, clients = 3 + seed % 3, 1 + seed % 4
    with Site(seed, hosts, delay_s=(0.0005, 0.005)[seed % 2]) as site:
        site.create("c")
        site.do(*(partial(add_keys, a, c, 8) for a in site.agents for c in range(clients)))
        assert_no_conflict(site)
        assert [len(agent.data("c")) for agent in site.agents] == [hosts * clients * 8] * hosts
        assert site.slowest_s < 1.5


@pytest.mark.parametrize("seed", seeds(40))
def test_a_counter_ends_at_the_number_of_accepted_writes(seed):
    with Site(seed, delay_s=(0.0005, 0.03)[seed % 2]) as site:
        site.create("c")
        accepted = sum(site.do(*(partial(count_up, a, 20) for a in 2 * site.agents)))
        assert_no_conflict(site)
        assert accepted >= 20
        assert [agent.data("c") for agent in site.agents] == [{"n": str(accepted)}] * 3


def test_a_busy_client_on_the_arbiters_host_does_not_starve_the_others():
    async def keep_busy(agent: Agent) -> None:
        for n in range(150):
            await agent.ask("PATCH", f"{MAPS}/c", {"data": {"busy": str(n)}}, MERGE)
            await trio.sleep(0.005)

    with Site(0, delay_s=0.02) as site:
        site.create("c")
        home = arbiter(site, "c")
        site.do(partial(keep_busy, home), partial(add_keys, others(site, home)[0], 0, 1))
        assert_no_conflict(site)
        assert site.slowest_s < 0.5


@pytest.mark.parametrize("seed", seeds(20))
def test_applies_of_many_objects_on_all_hosts_end_as_one_of_them(seed):
    names = [f"c{n}" for n in range(12)]
    with Site(seed) as site:
        bodies = {a: {"items": [config_map(n, {"by": a.name}) for n in names]} for a in site.agents}
        answers = site.do(*(partial(a.ask, "POST", APPLY, body) for a, body in bodies.items()))
        outcomes = sorted(
            sorted({item["outcome"] for item in body["items"]}) for _, body in answers
        )
        assert outcomes == [["configured"], ["configured"], ["created"]]
        assert_no_conflict(site)
        assert len({agent.data(name)["by"] for agent in site.agents for name in names}) == 1
        assert site.slowest_s < 0.5


def writes(agent: Agent, version: str) -> dict[str, tuple]:
    """Each way to write the ConfigMap `c`, with a value that names the host."""
    path, mine = f"{MAPS}/c", {agent.name: "x"}
    known = {"resourceVersion": version}
    add = [{"op": "add", "path": f"/data/{agent.name}", "value": "x"}]
    test = [{"op": "test", "path": "/metadata/resourceVersion", "value": version}]
    return {
        "create": ("POST", MAPS, config_map("new", mine)),
        "put": ("PUT", path, config_map("c", mine)),
        "put a version": ("PUT", path, config_map("c", mine, **known)),
        "merge": ("PATCH", path, {"data": mine}, MERGE),
        "merge a version": ("PATCH", path, {"metadata": known, "data": mine}, MERGE),
        "strategic": ("PATCH", path, {"data": mine}, "application/strategic-merge-patch+json"),
        "json": ("PATCH", path, add, "application/json-patch+json"),
        "json a version": ("PATCH", path, test + add, "application/json-patch+json"),
        "server-side": (
            "PATCH", f"{path}?fieldManager={agent.name}", config_map("c", mine), SERVER_SIDE
        ),
        "apply": ("POST", APPLY, {"items": [config_map("c", mine)]}),
        "delete": ("DELETE", path),
        "delete a version": ("DELETE", path, {"preconditions": known}),
    }  # fmt: skip


def write(site: Site, agent: Agent, way: str):
    version = site.ask(agent, "GET", f"{MAPS}/c")[1]["metadata"]["resourceVersion"]
    return partial(agent.ask, *writes(agent, version)[way])


@pytest.mark.parametrize(
    ("way", "statuses", "keys"),
    [
        ("create", [201, 409, 409], 1),
        ("put", [200, 200, 200], 1),
        ("put a version", [200, 409, 409], 1),
        ("merge", [200, 200, 200], 4),
        ("merge a version", [200, 409, 409], 2),
        ("strategic", [200, 200, 200], 4),
        ("json", [200, 200, 200], 4),
        ("server-side", [200, 200, 200], 4),
        ("apply", [200, 200, 200], 1),
        ("delete", [200, 404, 404], 0),
    ],
)
def test_every_way_to_write_takes_turns(way, statuses, keys):
    with Site(0) as site:
        site.ask(site.agents[0], "POST", MAPS, config_map("c", {"first": "x"}))
        site.run(1)
        answers = site.do(*[write(site, agent, way) for agent in site.agents])
        assert sorted(status for status, _ in answers) == statuses
        assert_no_conflict(site)
        assert [len(agent.data("c")) for agent in site.agents] == [keys] * 3


@pytest.mark.parametrize("media", [MERGE, SERVER_SIDE])
def test_scaling_takes_turns(media):
    labels = {"app": "web"}
    pod = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
    spec = {"selector": {"matchLabels": labels}, "template": pod}
    web = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}
    path = f"{DEPLOYMENTS}/web/scale?fieldManager=me&force=true"
    with Site(0) as site:
        site.ask(site.agents[0], "POST", DEPLOYMENTS, web)
        site.run(1)
        bodies = {a: {"spec": {"replicas": n}} for n, a in enumerate(site.agents, 2)}
        answers = site.do(*(partial(a.ask, "PATCH", path, b, media) for a, b in bodies.items()))
        assert [status for status, _ in answers] == [200] * 3
        assert_no_conflict(site)


def test_an_edit_and_a_deletion_take_turns():
    for first in range(3):
        with Site(first) as site:
            site.create("c")
            a, b = site.agents[first], site.agents[first - 1]
            site.do(partial(a.add_key, "c", "k"), partial(b.ask, "DELETE", MAPS))
            assert_no_conflict(site)


def test_two_hosts_that_restore_one_lost_edit_take_turns():
    with Site(0) as site:
        site.create("c")
        a, b, c = site.agents
        site.world.partition([a.host])
        site.do(partial(a.add_key, "c", "one"), partial(b.add_key, "c", "two"))
        site.heal()
        (row,) = site.ask(a, "GET", CONFLICTS)[1]["items"]
        body = {**row, "id": row["lost"][0]["id"]}
        answers = site.do(*(partial(agent.ask, "POST", CONFLICTS, body) for agent in (b, c)))
        assert sorted(status for status, _ in answers) == [200, 404]


def test_a_request_asks_each_member_once_and_only_about_what_changes():
    with Site(0) as site:
        items = [config_map(f"c{n}", {"k": "old"}) for n in range(30)]
        site.ask(site.agents[0], "POST", APPLY, {"items": items})
        assert sorted(to for to, _ in questions(site)) == ["n1", "n2"]
        site.sent.clear()
        site.ask(site.agents[0], "POST", APPLY, {"items": items})
        site.ask(site.agents[0], "PUT", f"{MAPS}/c0?dryRun=All", config_map("c0", {}))
        for item in items:
            site.ask(site.agents[0], "PUT", f"{MAPS}/{item['metadata']['name']}", item)
        assert questions(site) == []
        changed = next(i for i in items if arbiter(site, i["metadata"]["name"]).name == "n1")
        changed["data"] = {"k": "new"}
        site.ask(site.agents[0], "POST", APPLY, {"items": items})
        ((to, question),) = questions(site)
        assert (to, [key.name for key in question.objects]) == ("n1", [changed["metadata"]["name"]])


def test_one_edit_after_another_costs_one_round_trip_each():
    with Site(0, delay_s=0.01) as site:
        site.create("c")
        agent = others(site, arbiter(site, "c"))[0]
        site.do(partial(agent.add_key, "c", "opens-the-stream"))
        site.sent.clear()
        site.slowest_s = 0.0
        site.do(partial(add_keys, agent, 0, 10))
        assert len(questions(site)) == 10
        assert site.slowest_s <= 2 * 0.015


@pytest.mark.parametrize("fault", ["dead", "cut off"])
@pytest.mark.parametrize("way", ["merge", "put a version"])
def test_a_silent_arbiter_delays_one_edit_by_a_second_and_is_asked_again_later(fault, way):
    with Site(0) as site:
        site.create("c")
        home = arbiter(site, "c")
        agent = others(site, home)[0]
        site.do(partial(agent.add_key, "c", "opens-the-stream"))
        site.crash(home) if fault == "dead" else site.world.partition([home.host])
        assert site.do(write(site, agent, way))[0][0] == 200
        assert site.slowest_s == pytest.approx(asking.SILENCE_S, abs=0.05)
        site.slowest_s = 0.0
        site.do(partial(add_keys, agent, 0, 3))
        assert site.slowest_s < 0.1
        site.restart(home) if fault == "dead" else site.world.cut.clear()
        site.run(3)
        site.sent.clear()
        site.do(partial(add_keys, agent, 1, 1))
        assert [to for to, _ in questions(site)] == [home.name]


def test_an_arbiter_that_has_restarted_is_asked_on_a_new_stream():
    with Site(0) as site:
        site.create("c")
        home = arbiter(site, "c")
        site.do(*(partial(add_keys, agent, 0, 1) for agent in site.agents))
        site.run(1)
        site.crash(home)
        site.restart(home)
        site.run(1)
        site.do(*(partial(add_keys, agent, 1, 5) for agent in site.agents))
        assert_no_conflict(site)
        assert site.slowest_s < 0.5


@pytest.mark.parametrize(
    ("way", "status"),
    [
        ("put a version", 409),
        ("merge a version", 409),
        ("json a version", 409),
        ("delete a version", 409),
        ("put", 200),
        ("merge", 200),
        ("server-side", 200),
        ("apply", 200),
        ("delete", 200),
    ],
)
def test_if_the_newer_version_never_comes_only_a_named_version_is_refused(way, status):
    with Site(0) as site:
        site.ask(site.agents[0], "POST", MAPS, config_map("c", {"first": "x"}))
        site.run(1)
        home = arbiter(site, "c")
        agent = others(site, home)[0]
        with site.tasks:
            agent.host.exchange.hold(True)  # It reads no more of the others' logs.
        site.do(partial(home.add_key, "c", "newer"))
        assert site.do(write(site, agent, way))[0][0] == status
        assert site.slowest_s == pytest.approx(asking.PATIENCE_S, abs=0.05)


def test_a_host_that_does_not_commit_gives_its_yes_back():
    with Site(0) as site:
        site.create("c")
        a, b = others(site, arbiter(site, "c"))
        assert site.ask(a, "POST", MAPS, config_map("c", {}))[0] == 409
        site.do(partial(add_keys, b, 0, 1))
        assert site.slowest_s < 0.1


def test_hosts_take_turns_beside_a_released_member_and_never_ask_it():
    with Site(0, 4, released=1) as site:
        names = [f"c{n}" for n in range(8)]
        site.create(*names)
        new = site.agents[:3]
        site.do(*(partial(a.add_key, name, a.name) for a in new for name in names))
        assert_no_conflict(site)
        assert {len(agent.data(name)) for agent in site.agents for name in names} == {3}


def test_a_request_that_is_cancelled_while_it_waits_holds_up_nobody_for_long():
    async def give_up(agent: Agent) -> None:
        with trio.move_on_after(0.015):
            await agent.add_key("c", "cancelled")

    with Site(0, delay_s=0.02) as site:
        site.create("c")
        a, b = others(site, arbiter(site, "c"))
        site.do(partial(add_keys, a, 0, 1))
        site.slowest_s = 0.0
        site.do(partial(give_up, a))
        site.do(partial(add_keys, a, 1, 1))
        assert site.slowest_s < 0.1
        site.do(partial(add_keys, b, 0, 1))
        assert site.slowest_s < 1.2
        assert_no_conflict(site)
        assert not a.turns.under_way
