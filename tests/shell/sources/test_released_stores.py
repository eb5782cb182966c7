"""Each release fills a store on disk from its manifests folder and git, and this one opens it.

`shop` is in the folder and `blog` in git. The release refuses `wiki` in the folder and `forum` in
git, which this version could apply. The first two releases have neither Compose nor git.
`tests/e2e/releases/test_stored_projects.py` has the same upgrade with real containers.
"""

import subprocess
import time
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from edgek.api.kinds.gitsource import READY, SYNC
from edgek.api.meta import ObjectKey, get_condition
from edgek.api.registry import KINDS
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Replace
from edgek.cluster.store.disk.lmdb import open_store
from edgek.config import Config
from edgek.sources.cluster import SourceCluster
from edgek.sources.filedrop import task, upgrade
from edgek.sources.gitsource.repository import Repositories
from edgek.sources.gitsource.task import Sources
from tests.shell.sources.filedrop.watched_folder import quick  # noqa: F401
from tests.support import release
from tests.support.objects.files import write
from tests.support.paths import FIXTURES

pytestmark = [
    pytest.mark.real_clock,
    pytest.mark.timeout(600),
    pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git"),
]

PROJECT = {
    "compose.yaml": """
services:
  web:
    image: web:${TAG}
    restart: unless-stopped
    depends_on: [db]
    volumes: [./uploads:/uploads, ./site.conf:/etc/site.conf:ro, cache:/cache]
  db:
    image: db:1
    environment: {DB_PASSWORD: horse}
    healthcheck: {test: [CMD, "true"]}
    volumes: [rows:/rows]
volumes: {cache: {}, rows: {}}
""",
    ".env": "TAG=1",
    "site.conf": "listen 80",
}
# Git has no folder of the host that a service could write to.
IN_GIT = PROJECT | {"compose.yaml": PROJECT["compose.yaml"].replace("./uploads:/uploads, ", "")}
REFUSED = """
services:
  web:
    image: web:1
    volumes: [{type: bind, source: /srv, target: /srv, bind: {recursive: enabled}}]
"""
REPOSITORIES = {"blog": IN_GIT, "forum": {"compose.yaml": REFUSED}}
IDENTITY = {"cluster_id": "cluster", "node_key": "key"}


def apply_in_release(top, repositories, identity):
    """Runs in a release's tree. Return its objects, and which of its sources it has applied."""
    import importlib
    import os
    import sys
    import time
    from pathlib import Path

    import trio

    import edgek
    from edgek.api.meta import ObjectKey
    from edgek.api.registry import KINDS
    from edgek.config import Config

    def part(*names):
        places = (f"edgek.{at}{name}" for name in names for at in ("", "sources.", "cluster."))
        found = next(place for place in places if os.path.exists(place.replace(".", "/") + ".py"))
        return importlib.import_module(found)

    sys.path.insert(0, f"{os.getcwd()}/")  # The child that reads a source must be the release too.
    config = Config(node_name="n", manifests_dir=Path(top, "manifests"), state_dir=Path(top))
    writes = part("store.api")

    async def create(store, api, kind, name, **fields):
        doc = {"apiVersion": api, "kind": kind, "metadata": {"name": name}, **fields}
        if kind == "GitSource":
            doc["metadata"]["annotations"] = {"edgek.dev/home": "n"}
        await store.commit([writes.Create(ObjectKey(kind, "", name), doc)])

    async def follow_git(store, cache, nursery):
        for name in repositories:
            spec = {
                "url": f"file://{top}/{name}",
                "interval": "1h",
                "prune": True,
                "selfHeal": True,
            }
            await create(store, "edgek.dev/v1", "GitSource", name, spec=spec)
        git = part("gitsource.repository").Repositories(config)
        nursery.start_soon(part("gitsource.task").Sources(config, store, cache, git, time.time).run)
        while True:
            statuses = [doc.get("status", {}) for doc in store.list("GitSource").docs]
            if all(status.get("conditions") for status in statuses):
                return [n for n, s in zip(repositories, statuses, strict=True) if s.get("commit")]
            await trio.sleep(0.05)

    async def report(store):
        """Write what the release's node controller writes. The first release has no condition."""
        status = {"nodeInfo": {"kubeletVersion": f"edgek-{edgek.__version__}"}}
        if edgek.__version__ != "2026.12.0":
            status["conditions"] = [{"type": "ManifestsApplied", "status": "False"}]
        await create(store, "v1", "Node", "n")
        await store.commit([writes.PutStatus(ObjectKey("Node", "", "n"), status)])

    async def main():
        cache = part("cache.cache", "controllers.cache").Cache()
        opened = part("store.disk.lmdb", "store.lmdb").open_store(config, **identity)
        async with opened as store, trio.open_nursery() as nursery:
            for name in ("default", "kube-system"):
                await create(store, "v1", "Namespace", name)
            await nursery.start(cache.run, store)
            drop = await nursery.start(part("filedrop.task").run, config, store, cache)
            await drop.level()
            applied = [file.file for file in drop.status() if file.state == "Applied"]
            if repositories:
                applied += await follow_git(store, cache, nursery)
            await report(store)
            docs = [doc for kind in KINDS.kinds for doc in store.list(kind.cls.KIND).docs]
            nursery.cancel_scope.cancel()
        return docs, applied

    return trio.run(main)


def write_sources(top: Path) -> None:
    write(top / "shop", PROJECT)
    write(top / "manifests", {"wiki.yaml": REFUSED})
    write(top / "manifests", {"hello.yaml": (FIXTURES / "hello/hello.yaml").read_text()})
    (top / "manifests/shop").symlink_to(top / "shop")
    for name, files in REPOSITORIES.items():
        write(top / name / name, files)
        git = "git", "-C", top / name, "-c", "user.name=a", "-c", "user.email=a@example.com"
        for words in (("init", "-q"), ("add", "."), ("commit", "-qm", "first")):
            subprocess.run([*git, *words], check=True)


class Agent:
    """The parts of this version's agent that read sources."""

    def __init__(self, store, cache, drop):
        self.store, self.cache, self.drop = store, cache, drop

    def docs(self):
        return [doc for kind in KINDS.kinds for doc in self.store.list(kind.cls.KIND).docs]

    def file(self, name):
        return next(file for file in self.drop.status() if file.file == name)

    def ready(self, name):
        source = self.cache.snapshot.find(ObjectKey("GitSource", "", name))
        return get_condition(source.status.conditions, READY)

    async def sync(self, name):
        key = ObjectKey("GitSource", "", name)
        doc = self.store.get(key)
        annotations = {**doc["metadata"]["annotations"], SYNC: "now"}
        metadata = {**doc["metadata"], "annotations": annotations}
        await self.store.commit([Replace(key, {**doc, "metadata": metadata})])
        await until(lambda: self.store.get(key)["status"].get("lastHandledSync") == "now")
        await self.cache.wait_revision(self.store.revision())


async def until(condition):
    with trio.fail_after(300):
        while not condition():  # noqa: ASYNC110
            await trio.sleep(0.02)


@asynccontextmanager
async def started(top: Path, stored: list[dict] | None = None):
    """Open the store, which must have just these objects, and wait until the sources are read."""
    config = Config(node_name="n", manifests_dir=top / "manifests", state_dir=top)
    async with open_store(config, **IDENTITY) as store, trio.open_nursery() as nursery:
        agent = Agent(store, Cache(), None)
        if stored is not None:
            assert by_key(agent.docs()) == by_key(stored)
        upgrade.note(config, store)
        await nursery.start(agent.cache.run, store)
        agent.drop = await nursery.start(task.run, config, store, agent.cache)
        await agent.drop.level()
        git = Sources(
            config, store, agent.cache, Repositories(config, SourceCluster(store)), time.time
        )
        nursery.start_soon(git.run)

        def have_polled():
            """A follower sleeps only between its steps."""
            followers = git._followers.values()
            done = [f for f in followers if f._poll_at > 0 and f._wake.statistics().tasks_waiting]
            return len(done) == len(store.list("GitSource").docs)

        await until(have_polled)
        await agent.cache.wait_revision(store.revision())
        yield agent
        nursery.cancel_scope.cancel()


def by_key(docs):
    return {(d["kind"], d["metadata"].get("namespace"), d["metadata"]["name"]): d for d in docs}


def delivered(docs):
    """Return the objects without the sources' own records and reports."""
    return {
        (kind, namespace, name): doc
        for (kind, namespace, name), doc in by_key(docs).items()
        if kind not in ("GitSource", "Event") and namespace != "kube-system"
    }


def volumes(docs, project):
    """Return the uid of the claim, or the folder, that each service mounts at each path."""
    objects, found = by_key(docs), {}
    for service in ("web", "db"):
        pod = objects["Deployment", project, service]["spec"]["template"]["spec"]
        for mount in pod["containers"][0]["volumeMounts"]:
            volume = next(volume for volume in pod["volumes"] if volume["name"] == mount["name"])
            if claim := volume.get("persistentVolumeClaim"):
                stored = objects["PersistentVolumeClaim", project, claim["claimName"]]
                found[mount["mountPath"]] = stored["metadata"]["uid"]
            elif "hostPath" in volume:
                found[mount["mountPath"]] = volume["hostPath"]["path"]
    assert found.keys() >= {"/cache", "/rows"}
    return found


@pytest.mark.parametrize("commit", release.since(release.LEVEL_3))
async def test_the_upgrade_changes_no_object_and_starts_nothing_that_was_refused(tmp_path, commit):
    write_sources(tmp_path)
    arguments = tmp_path, list(REPOSITORIES), IDENTITY
    stored, applied = release.call(commit, tmp_path, apply_in_release, *arguments)
    assert applied == ["hello.yaml", "shop/compose.yaml", "blog"]

    async with started(tmp_path, stored) as agent:
        assert delivered(agent.docs()) == delivered(stored)
        assert "older than the upgrade" in agent.file("wiki.yaml").message
        assert agent.ready("forum").reason == "Held"

        # A new reading may restart a service, but leaves it its volumes.
        for file in ("shop/compose.yaml", "wiki.yaml"):
            (tmp_path / "manifests" / file).touch()
            await agent.drop.level()
            await until(lambda file=file: agent.file(file).state == "Applied")
        for name in REPOSITORIES:
            await agent.sync(name)
            assert agent.ready(name).reason == "Applied"
        for project in ("shop", "blog"):
            assert volumes(agent.docs(), project) == volumes(stored, project)
        for project in ("wiki", "forum"):
            assert agent.store.list("Deployment", project).docs


@pytest.mark.parametrize("commit", [release.LEVEL_1, release.LEVEL_2])
async def test_no_project_starts_after_a_release_without_compose(tmp_path, commit):
    write_sources(tmp_path)
    stored, applied = release.call(commit, tmp_path, apply_in_release, tmp_path, [], IDENTITY)
    assert applied == ["hello.yaml"]

    async with started(tmp_path, stored) as agent:
        assert delivered(agent.docs()) == delivered(stored)
        for file in ("shop/compose.yaml", "wiki.yaml"):
            assert "older than the upgrade" in agent.file(file).message


async def test_what_the_release_refused_still_waits_after_a_restart(tmp_path):
    write_sources(tmp_path)
    (tmp_path / "manifests/shop").unlink()
    stored, _ = release.call(
        release.LAST, tmp_path, apply_in_release, tmp_path, ["forum"], IDENTITY
    )
    for _start in range(2):
        async with started(tmp_path) as agent:
            assert delivered(agent.docs()) == delivered(stored)
            assert agent.ready("forum").reason == "Held"
