"""Compose projects that the real releases applied from the manifests folder and from git."""

import pickle
import subprocess
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from edgek.api.kinds.gitsource import READY, SYNC
from edgek.api.kinds.node import MANIFEST_HELD
from edgek.api.meta import ObjectKey, get_condition
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Delete, PutStatus, Replace
from edgek.config import Config
from edgek.host.facts.health import HealthRegistry
from edgek.sources.cluster import SourceCluster
from edgek.sources.filedrop import task
from edgek.sources.gitsource.repository import Repositories
from edgek.sources.gitsource.task import Sources
from edgek.status.behaviours.registry import settled
from tests.fakes.store import MemoryStore, MemoryTxn
from tests.shell.sources.filedrop.watched_folder import manifest, quick  # noqa: F401
from tests.support import release
from tests.support.objects.files import write

pytestmark = [
    pytest.mark.real_clock,
    pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git"),
]

SITE = ObjectKey("GitSource", "", "site")
SAME = {"compose.yaml": "services: {web: {image: a, volumes: ['./data:/data']}}"}
# For each release, a project that it read in another way.
DIFFERENT = {
    release.LEVEL_3: {"compose.yaml": "services: {web: {image: a}}"},
    release.LEVEL_4: {
        "compose.yaml": "services: {web: {image: a}, old: {image: a}}",
        "prod.yaml": "services: {web: {image: a, volumes: ['data:/data']}}\nvolumes: {data: {}}",
        ".env": "COMPOSE_FILE=prod.yaml",
    },
    release.LEVEL_7: {"compose.yaml": "services: {web: {image: a, logging: {driver: none}}}"},
}
REFUSED = {"compose.yaml": "services: {web: {image: a, devices: ['/dev/sda:r']}}"}
EACH_RELEASE = pytest.mark.parametrize("commit", DIFFERENT)


def apply_in_release(top, source):
    """Runs in a release's tree. It applies the folder or the repository, and saves its store."""
    import importlib
    import os
    import pickle
    import sys
    import time
    from pathlib import Path

    import trio

    from edgek.api.meta import ObjectKey
    from edgek.config import Config

    def module(*names):
        found = next(name for name in names if os.path.exists(name.replace(".", "/") + ".py"))
        return importlib.import_module(found)

    def part(name):
        return module(f"edgek.{name}", f"edgek.sources.{name}", f"edgek.cluster.{name}")

    sys.path.insert(0, f"{os.getcwd()}/")  # The child that reads a source must be the release too.
    top = Path(top)
    config = Config(node_name="n", manifests_dir=top / "manifests", state_dir=top)
    store = module("tests.fakes.store", "edgek.testing.store").MemoryStore(config)
    site = ObjectKey("GitSource", "", "site")

    async def create(api, kind, name, **fields):
        doc = {"apiVersion": api, "kind": kind, "metadata": {"name": name}, **fields}
        if kind == "GitSource":
            doc["metadata"]["annotations"] = {"edgek.dev/home": "n"}
        await store.commit([part("store.api").Create(ObjectKey(kind, "", name), doc)])

    async def main():
        cache = part("cache.cache").Cache()
        for name in ("default", "kube-system"):
            await create("v1", "Namespace", name)
        async with trio.open_nursery() as nursery:
            await nursery.start(cache.run, store)
            if source == "folder":
                drop = await nursery.start(part("filedrop.task").run, config, store, cache)
                await drop.level()
                assert {file.state for file in drop.status() if file.file} == {"Applied"}
            else:
                spec = {"url": f"file://{top}/files", "interval": "1h", "prune": True}
                await create("edgek.dev/v1", "GitSource", "site", spec=spec | {"selfHeal": True})
                git = part("gitsource.repository").Repositories(config)
                follower = part("gitsource.task").Sources(config, store, cache, git, time.time)
                nursery.start_soon(follower.run)
                while not store.get(site).get("status", {}).get("conditions"):  # noqa: ASYNC110
                    await trio.sleep(0.05)
                assert store.get(site)["status"].get("commit"), store.get(site)
            nursery.cancel_scope.cancel()

    trio.run(main)
    store.close()
    (top / "store").write_bytes(pickle.dumps(vars(store.disk)))


@pytest.fixture(scope="module")
def trees(tmp_path_factory):
    return tmp_path_factory.mktemp("releases")


class Upgraded:
    """A host whose source a release has applied. Its agent is this version."""

    def __init__(self, top: Path, trees: Path, commit: str, source: str, **projects):
        self.top, self.source = top, source
        self.config = Config(node_name="n", manifests_dir=top / "manifests", state_dir=top)
        self.config.manifests_dir.mkdir()
        for name, files in projects.items():
            write(top / "files" / name, files)
            if source == "folder":
                (self.config.manifests_dir / name).symlink_to(top / "files" / name)
        if source == "git":
            self._git("init", "-q")
            self.commit({"plain.yaml": manifest("plain")})
        release.call(commit, trees, apply_in_release, top, source)
        disk = MemoryTxn()
        for name, tables in pickle.loads((top / "store").read_bytes()).items():
            getattr(disk, name).update(tables)
        self.store = MemoryStore(self.config, disk=disk, epoch=2)

    def _git(self, *words):
        identity = "-c", "user.name=a", "-c", "user.email=a@example.com"
        subprocess.run(["git", "-C", self.top / "files", *identity, *words], check=True)

    def commit(self, files):
        write(self.top / "files", files)
        self._git("add", ".")
        self._git("commit", "-qm", "change")

    def objects(self, project):
        kinds = "Deployment", "Service", "Secret", "PersistentVolumeClaim", "WorkloadPolicy"
        return [doc for kind in kinds for doc in self.store.list(kind, project).docs]

    @asynccontextmanager
    async def agent(self):
        """Start the agent, and wait until it has read its source."""
        self.cache, self.health = Cache(), HealthRegistry()
        with trio.fail_after(300):
            async with trio.open_nursery() as nursery:
                await nursery.start(self.cache.run, self.store)
                if self.source == "folder":
                    arguments = self.config, self.store, self.cache, self.health
                    self.drop = await nursery.start(task.run, *arguments)
                    await self.drop.level()
                else:
                    git = Repositories(self.config, SourceCluster(self.store))
                    sources = Sources(self.config, self.store, self.cache, git, trio.current_time)
                    nursery.start_soon(sources.run)
                    await self.until(lambda: self._has_polled(sources))
                    await self.cache.wait_revision(self.store.revision())
                yield
                nursery.cancel_scope.cancel()

    @staticmethod
    def _has_polled(sources):
        """A follower sleeps only between its steps."""
        followers = sources._followers.values()
        return any(f._poll_at > 0 and f._wake.statistics().tasks_waiting for f in followers)

    async def until(self, condition):
        while not condition():  # noqa: ASYNC110
            await trio.sleep(0.02)

    def file(self, project):
        return next(it for it in self.drop.status() if it.file == f"{project}/compose.yaml")

    def ready(self):
        return get_condition(self.cache.snapshot.find(SITE).status.conditions, READY)

    def verdict(self):
        snapshot = self.cache.snapshot
        return settled(snapshot.find(SITE), snapshot, trio.current_time())


@EACH_RELEASE
async def test_a_project_in_the_folder_is_held_until_it_is_touched(tmp_path, trees, commit):
    host = Upgraded(tmp_path, trees, commit, "folder", shop=DIFFERENT[commit])
    before = host.objects("shop")
    for _start in range(2):
        async with host.agent():
            assert (host.file("shop").state, host.objects("shop")) == (MANIFEST_HELD, before)
            assert host.health.manifests.ok
    file = tmp_path / "manifests/shop/compose.yaml"
    async with host.agent():
        assert f"run `sudo touch {file}`" in host.file("shop").message
        file.touch()
        await host.until(lambda: host.file("shop").state == "Applied")
        assert host.objects("shop") != before


async def test_an_unchanged_project_in_the_folder_is_not_held(tmp_path, trees):
    files = {"compose.yaml": "services: {web: {image: a, volumes: ['./a:/a:ro']}}", "a": "one"}
    host = Upgraded(tmp_path, trees, release.LAST, "folder", blog=files)
    before = host.objects("blog")
    async with host.agent():
        assert (host.file("blog").state, host.objects("blog")) == ("Applied", before)
    revision = host.store.revision()
    async with host.agent():
        assert host.store.revision() == revision
    write(tmp_path / "files/blog", {"a": "two"})
    async with host.agent():
        assert "two" in str(host.store.list("ConfigMap", "blog").docs)


async def test_a_file_that_was_saved_while_no_agent_ran_is_applied(tmp_path, trees):
    host = Upgraded(tmp_path, trees, release.LAST, "folder", blog=SAME)
    write(tmp_path / "files/blog", {"compose.yaml": "services: {web: {image: newer}}"})
    async with host.agent():
        assert host.file("blog").state == "Applied"
        assert "newer" in str(host.objects("blog"))


@EACH_RELEASE
async def test_a_project_in_git_is_held_until_a_commit_changes_it(tmp_path, trees, commit):
    host = Upgraded(tmp_path, trees, commit, "git", shop=DIFFERENT[commit])
    before, plain = host.objects("shop"), ObjectKey("ConfigMap", "default", "plain")
    async with host.agent():
        (warning,) = host.verdict().warnings
        assert "the project shop keeps its objects" in warning.text
        assert (host.verdict().state, host.objects("shop")) == ("Settled", before)
        await host.store.commit([Delete(plain)])
        await host.until(lambda: host.store.get(plain))  # The rest is still repaired.
    host.commit({"plain.yaml": manifest("plain", value="2")})
    async with host.agent():
        assert host.store.get(plain)["data"] == {"value": "2"}
        assert (host.ready().reason, host.objects("shop")) == ("Held", before)
    name = "prod.yaml" if "prod.yaml" in DIFFERENT[commit] else "compose.yaml"
    host.commit({f"shop/{name}": DIFFERENT[commit][name].replace("image: a", "image: b")})
    async with host.agent():
        assert (host.ready().reason, host.verdict().warnings) == ("Applied", ())
        (web,) = host.store.list("Deployment", "shop").docs
        assert web["spec"]["template"]["spec"]["containers"][0]["image"] == "b"


@pytest.mark.parametrize("source", ["folder", "git"])
async def test_a_project_that_is_now_refused_keeps_running(tmp_path, trees, source):
    host = Upgraded(tmp_path, trees, release.LEVEL_7, source, shop=REFUSED)
    before = host.objects("shop")
    async with host.agent():
        if source == "folder":
            is_well, said = host.health.manifests.ok, host.file("shop").message
        else:
            is_well, said = host.verdict().state == "Settled", host.verdict().warnings[0].text
        assert (is_well, host.objects("shop")) == (True, before)
        assert "keeps its objects as they are" in said
        assert "compose.yaml:1:38: services.web.devices[0]: its permissions" in said


async def test_a_new_commit_holds_only_the_project_that_it_leaves_as_it_was(tmp_path, trees):
    old = DIFFERENT[release.LEVEL_7]
    host = Upgraded(tmp_path, trees, release.LEVEL_7, "git", shop=old, blog=old)
    before = host.objects("shop")
    host.commit({"blog/compose.yaml": old["compose.yaml"].replace("image: a", "image: newer")})
    async with host.agent():
        assert "the project shop keeps" in host.ready().message
        assert host.objects("shop") == before
        assert "newer" in str(host.objects("blog"))


async def test_sync_applies_a_held_project(tmp_path, trees):
    commit = [*DIFFERENT][-1]
    host = Upgraded(tmp_path, trees, commit, "git", shop=DIFFERENT[commit])
    before = host.objects("shop")
    async with host.agent():
        assert "edgek sync site" in str(host.verdict().warnings)
        doc = host.store.get(SITE)
        annotations = {**doc["metadata"]["annotations"], SYNC: "now"}
        metadata = {**doc["metadata"], "annotations": annotations}
        await host.store.commit([Replace(SITE, {**doc, "metadata": metadata})])
        await host.until(lambda: host.ready().reason == "Applied")
        assert host.objects("shop") != before


async def test_an_unchanged_project_in_git_is_not_held(tmp_path, trees):
    host = Upgraded(tmp_path, trees, release.LAST, "git", blog=SAME)
    before, web = host.objects("blog"), ObjectKey("Deployment", "blog", "web")
    async with host.agent():
        assert (host.ready().reason, host.objects("blog")) == ("Applied", before)
        await host.store.commit([Delete(web)])
        await host.until(lambda: host.store.get(web))
    revision = host.store.revision()
    async with host.agent():
        assert host.store.revision() == revision


async def test_changes_by_hand_from_before_the_upgrade_hold_nothing(tmp_path, trees):
    host = Upgraded(tmp_path, trees, release.LAST, "git", blog=SAME)
    web, service = (ObjectKey(kind, "blog", "web") for kind in ("Deployment", "Service"))
    doc = host.store.get(web)
    edited = {**doc, "spec": {**doc["spec"], "strategy": {"type": "RollingUpdate"}}}
    reported = {**host.store.get(SITE)["status"], "drift": [f"{web} differs in spec.strategy.type"]}
    await host.store.commit([Replace(web, edited), Delete(service), PutStatus(SITE, reported)])
    async with host.agent():
        assert host.ready().reason == "Applied"
        assert host.store.get(service)
        assert host.store.get(web)["spec"] == doc["spec"]
