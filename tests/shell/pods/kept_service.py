"""A Compose service whose container is kept, over a fake runtime."""

import shutil

import trio

from edgek.api.kinds import pod_state as podstate
from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import COMPOSE_SERVICE, STOP
from edgek.cluster.store.api import Create
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.pods.exec.io import NodePodIO
from edgek.pods.logs.reader import log_path
from tests.shell.pods.helpers import marked
from tests.support.pods.podman_rig import Rig, pod_document

SECRET = ObjectKey("Secret", "default", "db")


class Service:
    def __init__(self, folder, nursery, **settings):
        self.rig, self.nursery = Rig(folder, **settings), nursery
        secret = {"apiVersion": "v1", "kind": "Secret", "data": {"A": "YQ=="}}
        secret["metadata"] = {"name": "db", "namespace": "default"}
        self.rig.store.commit_now([Create(SECRET, secret)])

    async def up(self, rule="always", **spec):
        await self.rig.start(self.nursery)
        document = marked(pod_document("web", **spec), restart=f"main={rule}")
        document["metadata"]["labels"] = {COMPOSE_SERVICE: "main"}
        self.uid = self.rig.create(document)
        self.first = await self.runs(0)
        return self

    @property
    def main(self):
        return next(iter(self.rig.status("web").container_statuses), None)

    @property
    def id(self):
        return self.rig.runtime.find("main").id

    def calls(self, verb):
        return sum(call.split()[0] == verb for call in self.rig.runtime.calls)

    async def runs(self, restarts):
        """Wait for the run with this restart count, and return the id of its container."""
        await self.rig.until(lambda: self.rig.pods.running(self.uid, "main") and self.main)
        await self.rig.until(
            lambda: self.main.state.running and self.main.restart_count >= restarts
        )
        assert self.main.restart_count == restarts
        assert self.main.container_id == f"podman://{self.id}"
        return self.id

    async def crash(self, code=1):
        await trio.sleep(2)
        self.rig.runtime.finish(self.id, code)

    async def stop(self):
        self.annotate("true")
        await self.rig.until(lambda: podstate.has_stopped(self.rig.pod("web")))

    def annotate(self, stop):
        pod = self.rig.pod("web")
        self.rig.store.commit_now(edit(pod, with_annotations(pod, {STOP: stop})))

    async def next_agent(self, reboot=None):
        self.rig.stop()
        await trio.sleep(1)
        if reboot:
            containers = self.rig.runtime.containers
            containers |= {id: reboot(c) for id, c in containers.items()}
            self.rig.network.pods.clear()
            shutil.rmtree(self.rig.config.run_dir, ignore_errors=True)
        await self.rig.start(self.nursery)
        await self.rig.pods.adopted.wait()

    def prints(self, text, log=0):
        with log_path(self.rig.config.state_dir, self.uid, "main", log).open("a") as file:
            file.write(f"2027-01-01T00:00:00Z stdout F {text}\n")

    async def log(self, **options):
        io = NodePodIO(self.rig.config, None)
        io.pods = self.rig.pods
        chunks = [chunk async for chunk in io.logs(self.rig.pod("web"), "main", **options)]
        return b"".join(chunks).decode().split()
