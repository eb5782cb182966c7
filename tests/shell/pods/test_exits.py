"""Each exit that edgek did not ask for leaves one Event, over a fake runtime."""

import trio
from attrs import evolve

from edgek.api import event_facts as ef
from edgek.api.meta import ObjectMeta
from edgek.api.pod import Pod
from edgek.controllers.runtime.events import EVENT_BURST, Recorder
from edgek.controllers.runtime.types import Notice
from edgek.host.runtime.model import Phase
from tests.shell.pods.restarting_service import Service, shut_down


def exits(service):
    """Return the count, the exit code, the run and the mark of an OOM kill of each Event."""
    found = (d for d in service.rig.store.list("Event").docs if d["reason"] == ef.EXITED)
    facts = ((d["count"], d["metadata"]["annotations"]) for d in found)
    return sorted((n, f[ef.EXIT_CODE], f[ef.RUN], f.get(ef.OOM)) for n, f in facts)


async def test_each_exit_is_counted_once_with_the_facts_of_the_last(
    tmp_path, nursery, autojump_clock
):
    service = await Service.start(tmp_path, nursery, "always")
    for run in range(3):
        service.exit(28)
        await service.runs(run + 1)
    service.rig.runtime.finish(service.rig.runtime.find("main").id, 137, oom=True)
    await service.runs(4)
    await service.next_agent()
    await trio.sleep(60)
    assert exits(service) == [(1, "137", "3", ef.TRUE), (3, "28", "2", None)]


async def test_an_exit_between_two_agents_is_reported_once(tmp_path, nursery, autojump_clock):
    service = await Service.start(tmp_path, nursery, "no")

    def crash(c):
        is_main = c.id == service.main.container_id.removeprefix("podman://")
        return evolve(c, phase=Phase.EXITED, pid=0, exit_code=3) if is_main else c

    for _ in range(2):
        await service.next_agent(crash)
        await trio.sleep(60)
        assert exits(service) == [(1, "3", "0", None)]


async def test_a_boot_is_no_exit(tmp_path, nursery, autojump_clock):
    service = await Service.start(tmp_path, nursery, "always")
    await service.next_agent(shut_down, boots=True)
    await service.runs(1)
    await trio.sleep(60)
    assert exits(service) == []


async def test_a_deletion_is_no_exit(tmp_path, nursery, autojump_clock):
    service = await Service.start(tmp_path, nursery, "always")
    service.rig.delete("web")
    await service.rig.until(lambda: service.rig.pod("web") is None)
    await trio.sleep(60)
    assert service.rig.events("Killing")
    assert exits(service) == []


def test_routine_events_do_not_use_up_the_limit_of_exits():
    pod, recorder = Pod(metadata=ObjectMeta(name="web", uid="1")), Recorder("n1")

    def is_recorded(reason):
        return recorder.record(Notice(pod, "Warning", reason, "text"), "edgek", 0, 0) is not None

    assert sum(is_recorded("Unhealthy") for _ in range(100)) == EVENT_BURST
    assert sum(is_recorded(ef.EXITED) for _ in range(100)) == EVENT_BURST
