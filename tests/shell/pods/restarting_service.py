"""A pod with one of Docker's rules for restarts, over a fake runtime."""

import shutil

import trio
from attrs import evolve

from edgek.host.runtime.model import Phase
from edgek.status.behaviours.registry import settled
from tests.shell.pods.helpers import marked
from tests.support.pods.podman_rig import IMAGE, Rig, pod_document


class Service:
    def __init__(self, rig, nursery):
        self.rig, self.nursery = rig, nursery

    @classmethod
    async def start(cls, folder, nursery, rule, **spec):
        rig = Rig(folder)
        rig.runtime.remote[IMAGE] = rig.runtime.local[IMAGE]
        await rig.start(nursery)
        rig.create(marked(pod_document("web", **spec), restart=f"main={rule}"))
        await (it := cls(rig, nursery)).runs(0)
        return it

    @property
    def main(self):
        return next(iter(self.rig.status("web").container_statuses), None)

    async def runs(self, attempt):
        await self.rig.until(
            lambda: self.main and self.main.state.running and self.main.restart_count == attempt
        )

    def exit(self, code):
        self.rig.runtime.finish(self.rig.runtime.find("main").id, code)

    async def stays_ended(self, attempt):
        await self.rig.until(lambda: self.main.state.terminated)
        await trio.sleep(700)
        assert self.main.state.terminated
        assert self.main.restart_count == attempt
        assert self.rig.runtime.calls.count("start " + self.main.container_id[9:]) == 1
        return settled(self.rig.pod("web"), self.rig.cache.snapshot, 2e9)

    async def next_agent(self, change=lambda c: c, *, boots=False):
        """`change` says what became of each container, or None if Podman has lost it."""
        self.rig.stop()
        await trio.sleep(1)
        changed = {
            id: change(evolve(c, started_at=1e9)) for id, c in self.rig.runtime.containers.items()
        }
        self.rig.runtime.containers = {id: c for id, c in changed.items() if c}
        if boots:
            shutil.rmtree(self.rig.config.run_dir, ignore_errors=True)
        await self.rig.start(self.nursery)


def shut_down(c):
    return evolve(c, phase=Phase.EXITED, pid=0)
