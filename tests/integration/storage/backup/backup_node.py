"""A node that sends backups with the real worker and the real restic."""

from __future__ import annotations

import base64
import json
import shutil
import subprocess
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from types import SimpleNamespace

import pytest

from edgek.api.manifest import load
from edgek.cluster.store.api import Apply
from edgek.host.runtime.exec.nsexec import open_zygote
from edgek.server.context import Context
from edgek.storage.backup import offsite, projects
from edgek.storage.backup.context import Job, ProjectJob
from edgek.storage.offsite import restic
from tests.integration.storage.copies.copying import Side
from tests.support import privileges
from tests.support.pods.podman_rig import NODE
from tests.support.pods.volume_rig import volume_rig
from tests.support.storage.offsitekit import backup_schedule

pytestmark = [
    pytest.mark.skipif(not shutil.which("restic"), reason="restic is not installed"),
    pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking()),
    pytest.mark.timeout(600),
]
SECRET = {"RESTIC_PASSWORD": "s3cret $(pass) 'word'\n"}


@pytest.fixture(scope="module")
def empty(tmp_path_factory):
    with restic.opened(str(path := tmp_path_factory.mktemp("restic")), SECRET) as program:
        program.run("init")
    return path


@pytest.fixture
def repository(empty, tmp_path):
    return shutil.copytree(empty, tmp_path / "place/repository")


def run(repository, *args, secret=SECRET):
    with restic.opened(str(repository), secret) as program:
        return program.run(*args)


class Node:
    restic_runs_frozen = 0
    before_freeze = after_thaw = staticmethod(lambda: None)

    async def send(self, **job):
        return await offsite.send(
            self.context, Job(**{"schedule": "nightly", "tags": "edgek", **job})
        )

    async def send_project(self, *volumes, versions="", parent=""):
        async def show(*_):
            pass

        versions = versions or projects.versions_id("default", self.context.cache.snapshot)
        job = ProjectJob("nightly", "edgek", "default", versions, dict.fromkeys(volumes, parent))
        return await offsite.send_project(self.context, job, show)

    @contextmanager
    def held_open(self, path):
        """Have a process of Podman's user namespace hold the file open, as a database does."""
        argv = ["nsenter", f"--target={self.pause}", "--user", "cat"]
        with path.open("r+b") as file, subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=file):
            yield file

    async def add_volume(self, name):
        self.rig.claim(name)
        await self.context.cache.wait_revision(self.rig.store.revision())
        return await self.volumes.ensure(self.rig.volume(f"pvc-{name}"))

    @asynccontextmanager
    async def freeze(self, _what, _limit_s):
        self.before_freeze()
        self.freezes += 1
        before = len(list(self.repository.glob("snapshots/*")))
        yield
        self.restic_runs_frozen += len(list(self.repository.glob("snapshots/*"))) - before
        self.after_thaw()


@pytest.fixture
async def node(tmp_path, monkeypatch, nursery, repository):
    async with open_zygote() as zygote, volume_rig(tmp_path / "place", monkeypatch) as rig:
        side, node = await Side().open(rig, zygote, nursery, 100000, NODE), Node()
        node.pause = int((rig.config.state_dir.parent / "libpod/tmp/pause.pid").read_text())

        async def start(argv):
            assert "s3cret" not in repr(argv)
            node.session = await zygote.start(node.pause, argv, stdin=True, in_mntns=True)
            return node.session

        async def given(value):
            return value

        data = {name: base64.b64encode(text.encode()).decode() for name, text in SECRET.items()}
        meta = {"name": "backup", "namespace": "kube-system"}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": meta, "data": data}
        for doc in (secret, backup_schedule(repository=str(repository), freezeLimit="10m")):
            rig.store.commit_now([Apply(m.key, m.doc) for m in load(json.dumps(doc).encode())])
        rig.claim()
        node.source, node.freezes = await side.volumes.ensure(rig.volume()), 0
        side.volumes.copies, side.copies.freeze = side.copies, node.freeze
        side.volumes.freeze_project, node.repository = node.freeze, repository
        cache = side.volumes._context.cache
        await cache.wait_revision(rig.store.revision())
        node.rig, node.volumes, node.context = rig, side.volumes, Context(
            rig.config, rig.store, cache, SimpleNamespace(start_as_root=start), dict,
            volumes=partial(given, side.volumes), images=partial(given, rig.pods.images),
        )  # fmt: skip
        node.start = start
        yield node
