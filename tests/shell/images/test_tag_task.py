"""The scheduled checks of one node under virtual time, and what they tell."""

import base64
import json
from contextlib import asynccontextmanager

import pytest
import trio

from edgek.api.apps import Deployment
from edgek.api.meta import ObjectKey
from edgek.api.stored import digests, offers
from edgek.api.stored.update_record import PASSED, PREFIX, ROLLED_BACK, Update, wanted
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Create
from edgek.config import Config
from edgek.controllers.runtime.naming import template_hash
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.images.tags import mirrors, registry
from edgek.images.tags.checks import Checker
from edgek.images.tags.task import Task
from edgek.projects.updates.triggers import tag_schedule
from edgek.status.behaviours import registry as behaviours
from edgek.status.notifications.updates import news
from edgek.util.net.http_client import Response
from tests.fakes.store import MemoryStore
from tests.support.benches.tagkit import Hosts, deployment, policy

MIDNIGHT, HOUR = 20_000 * 86400, 3600
DAY = 24 * HOUR


class TagWatchers:
    def __init__(self, hosts, own):
        self.hosts, self.own, self.began = hosts, own, trio.current_time()
        self.store, self.cache = MemoryStore(Config(node_name="n1"), clock=self.wall), Cache()
        self.scope, self.imported = trio.CancelScope(), []

    def wall(self):
        return MIDNIGHT + trio.current_time() - self.began

    def restart(self):
        self.scope.cancel()
        self.scope = scope = trio.CancelScope()
        self.checker = Checker(
            self.cache,
            self.store,
            "n1",
            registry.Registries(self.own),
            self.wall,
            self.imported.copy,
        )

        async def run():
            with scope:
                await Task(self.checker, "cluster").run()

        self.nursery.start_soon(run)

    async def add(self, *docs):
        keys = [
            ObjectKey(d["kind"], d["metadata"]["namespace"], d["metadata"]["name"]) for d in docs
        ]
        await self.checker.commit(list(map(Create, keys, docs, strict=True)))

    async def run(self, name, repository, namespace="default", **pod):
        """Add a workload that has the present digest of its tag."""
        image = f"reg.test/{repository}"
        first = self.hosts.tags.get(repository) or self.hosts.push(repository, amd64="1", arm64="1")
        await self.add(deployment(name, image, namespace, **pod))
        old = self.get(name, namespace)
        new = digests.with_record(old, digests.Digests(first={image: [first]}), "n1")
        await self.checker.commit(edit(old, new))

    def get(self, name, namespace="default"):
        return self.cache.snapshot.get(Deployment, namespace, name)

    def runs(self, name, namespace="default"):
        (digest,) = digests.of(self.get(name, namespace)).values()
        return digest

    def push(self, repository, version):
        return self.hosts.push(repository, amd64=version, arm64=version)

    async def end(self, state, *names, namespace="default", fault=""):
        """Do what the controller does at the end of a probation."""
        for old in (self.get(name, namespace) for name in names):
            revision = template_hash(wanted(old))
            update = Update(
                number=1, state=state, since=self.wall(), revision=revision, fault=fault
            )
            await self.checker.commit(edit(old, with_annotations(old, {PREFIX: update.text()})))
            await trio.sleep(5)

    def warnings(self):
        causes = behaviours.summary(self.cache.snapshot, self.wall()).causes
        return [f"{c.reason}; {c.remedy}" for c in causes if c.state == "Warning"]

    def events(self, reason):
        return [e["message"] for e in self.store.list("Event").docs if e["reason"] == reason]


@pytest.fixture
def site(monkeypatch, tmp_path):
    async def inline(function, *args):  # A thread would make the clock real.
        return function(*args)

    hosts = Hosts()
    monkeypatch.setattr(registry, "fetch", hosts.fetch)
    monkeypatch.setattr(mirrors, "ETC", tmp_path)
    monkeypatch.setattr(tag_schedule, "SLEEP_MAX_S", DAY)
    monkeypatch.setattr(trio.to_thread, "run_sync", inline)

    @asynccontextmanager
    async def running():
        made = TagWatchers(hosts, tmp_path)
        async with trio.open_nursery() as made.nursery:
            await made.nursery.start(made.cache.run, made.store)
            made.restart()
            yield made
            made.nursery.cancel_scope.cancel()

    return running


async def test_fifty_tags_cost_fifty_requests_a_day_and_no_write(site):
    async with site() as s:
        await s.add(policy("Apply"), policy("Tell", "other"), policy("Pin", "pinned"))
        for n in range(50):
            await s.run(f"web{n}", f"web{n}")
        await s.run("twin", "web0", "other")
        await s.run("still", "still", "pinned")
        before = s.store.revision()
        for _ in range(4):
            await trio.sleep(6 * HOUR)
            s.restart()
        assert s.hosts.methods() == ["HEAD"] * 50
        assert s.store.revision() == before


async def test_a_namespace_asks_only_with_its_own_pull_secret(site):
    async with site() as s:
        locked = Response(401, {"www-authenticate": "Basic"}, b"")
        s.hosts.answer = lambda _, __, headers: None if "Authorization" in headers else locked
        auths = json.dumps({"auths": {"reg.test": {"username": "ann", "password": "s3cret"}}})
        meta, refs = {"name": "default", "namespace": "default"}, [{"name": "default"}]
        await s.add(
            {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": meta,
             "imagePullSecrets": refs},
            {"apiVersion": "v1", "kind": "Secret", "metadata": meta,
             "type": "kubernetes.io/dockerconfigjson",
             "data": {".dockerconfigjson": base64.b64encode(auths.encode()).decode()}},
        )  # fmt: skip
        await s.run("web", "web")
        await s.run("web", "web", "other", imagePullSecrets=refs)
        await s.add(deployment("built", "localhost/built"))
        new = s.push("web", "2")
        problems = await s.checker.check(s.cache.snapshot.list(Deployment))
        assert [key.namespace for key, _ in problems] == ["other"]
        assert offers.of(s.get("web"))["reg.test/web"].digest == new
        assert not offers.known(s.get("web", "other"))


async def test_tell_warns_once_for_the_project_until_the_tag_moves_back(site):
    async with site() as s:
        await s.add(policy("Tell", "shop"))
        for name in ("db", "web"):
            await s.run(name, name, "shop")
            s.push(name, "2")
        await trio.sleep(DAY)
        before, _ = s.store.revision(), s.hosts.methods()
        await trio.sleep(DAY)
        assert (s.hosts.methods(), s.store.revision()) == (["HEAD"] * 2, before)
        assert s.events("Offered") == ["Newer images: reg.test/db (2), reg.test/web (2)"]
        assert s.warnings() == [
            "newer images are offered: reg.test/db (2), reg.test/web (2); "
            "run `edgek update deployment/db deployment/web -n shop`"
        ]
        assert s.runs("db", "shop") == s.push("db", "1")
        s.push("web", "1")
        await trio.sleep(DAY)
        assert not s.warnings()


@pytest.mark.parametrize(
    ("answer", "words", "most"),
    [
        (Response(429, {"retry-after": "10800"}, b""), "limits the rate", 2),
        (Response(503, {}, b""), "has an outage", 10),
        ("connection refused", "cannot be reached", 10),
    ],
)
async def test_a_limit_or_an_outage_is_named_once_and_waited_out(site, answer, words, most):
    async with site() as s:
        await s.add(policy("Apply"))
        for name in ("db", "web"):
            await s.run(name, name)
        new, s.hosts.answer = s.push("web", "2"), lambda *_: answer
        await trio.sleep(4.5 * HOUR)
        before = s.store.revision()
        await trio.sleep(4 * HOUR)
        (warning,) = s.warnings()
        assert words in warning
        assert "reg.test/web: on host n1, " in warning
        assert 2 <= len(s.hosts.methods()) <= most
        assert s.store.revision() == before
        s.hosts.answer = lambda *_: None
        await trio.sleep(3 * HOUR)
        assert (s.warnings(), s.runs("web")) == ([], new)


async def test_an_image_is_taken_once_it_has_been_known_for_the_least_age(site):
    async with site() as s:
        await s.add(policy("Apply", minAge="48h"))
        await s.run("web", "web")
        old, _ = s.runs("web"), s.push("web", "2")
        await trio.sleep(2 * DAY)
        mended = s.push("web", "2.1")
        await trio.sleep(2 * DAY)
        assert (s.runs("web"), s.warnings()) == (old, [])
        await trio.sleep(DAY)
        assert s.runs("web") == mended


async def test_projects_update_in_turn_and_each_tells_its_end_once(site):
    async with site() as s:
        await s.add(policy("Apply"), policy("Apply", "shop"))
        for name, namespace in (("db", "default"), ("web", "default"), ("cart", "shop")):
            await s.run(name, name, namespace)
            s.push(name, "2")
        await trio.sleep(4.5 * HOUR)
        assert [s.runs("db"), s.runs("web")] == [s.hosts.tags["db"], s.hosts.tags["web"]]
        assert s.runs("cart", "shop") != s.hosts.tags["cart"]
        await s.end(PASSED, "db", "web")
        assert s.events("Updated") == ["Updated reg.test/db (2), reg.test/web (2)"]
        assert s.runs("cart", "shop") == s.hosts.tags["cart"]
        await s.end(ROLLED_BACK, "cart", namespace="shop", fault="it crashed")
        assert s.events("Undone") == ["Undid reg.test/cart (2): it crashed"]
        assert [it.key.namespace for it in news(s.cache.snapshot, s.wall())] == ["default"]
        before = s.store.revision()
        await trio.sleep(2 * DAY)
        assert (s.store.revision(), list(news(s.cache.snapshot, s.wall()))) == (before, [])
        s.push("web", "3")
        await trio.sleep(DAY)
        await s.end(PASSED, "web")
        assert "Updated reg.test/web (2 to 3)" in s.events("Updated")


async def test_an_update_that_a_person_has_undone_is_not_taken_again(site):
    async with site() as s:
        await s.add(policy("Apply"))
        await s.run("web", "web")
        old, _ = s.runs("web"), s.push("web", "2")
        await trio.sleep(5 * HOUR)
        web = s.get("web")
        await s.checker.commit(edit(web, digests.undone(web, "", "n1", {})))
        await trio.sleep(2 * DAY)
        assert s.runs("web") == old


async def test_an_image_that_only_this_host_has_imported_is_not_checked(site):
    async with site() as s:
        await s.run("web", "web")
        s.push("web", "2")
        s.imported.append("reg.test/web:latest")
        assert (await s.checker.check([s.get("web")]), offers.of(s.get("web"))) == ({}, {})
        s.imported.clear()
        await s.checker.check([s.get("web")])
        assert offers.of(s.get("web"))
