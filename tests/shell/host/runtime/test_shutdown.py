"""The host goes down: pods end in order and within their grace, and nothing is started again."""

from __future__ import annotations

from types import SimpleNamespace as Namespace

import trio

from edgek.agent import daemon
from edgek.config import Config
from edgek.util.systemd import Notifier
from tests.shell.pods.helpers import WORDS, running
from tests.support.pods.podman_rig import Rig, pod_document, running_rig


async def test_pods_end_in_order_and_stay_ended(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        deaf = {"command": ["/bin/ignore-term"]}
        rig.create(pod_document("web"))
        rig.create(pod_document("deaf", container=deaf, terminationGracePeriodSeconds=7))
        rig.create(pod_document("critical", priorityClassName="system-node-critical"))
        for name in ("web", "deaf", "critical"):
            await rig.until_phase(name, "Running")
        began = trio.current_time()
        await rig.pods.close(WORDS, 60.0)
        assert 6.9 < trio.current_time() - began < 9
        assert not running(rig)
        names = {c.id: c.labels["io.edgek.pod"] for c in rig.runtime.containers.values()}
        told = [(names[id], number) for _, id, number in rig.runtime.signals]
        assert sorted(told[:2]) == [("deaf", 15), ("web", 15)]
        assert told[2:] == [("deaf", 9), ("critical", 15)]
        await trio.sleep(600)
        assert not running(rig), "the next agent starts them again, not this one"
        assert rig.pod("web") is not None


async def test_it_takes_no_longer_than_it_may(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.create(pod_document("deaf", container={"command": ["/bin/ignore-term"]}))
        await rig.until_phase("deaf", "Running")
        began = trio.current_time()
        await rig.pods.close(WORDS, 5.0)
        assert trio.current_time() - began < 6


async def test_the_next_agent_starts_them_again(tmp_path, autojump_clock):
    rig = Rig(tmp_path)
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        await rig.pods.close(WORDS, 60.0)
        rig.stop()
        await rig.start(nursery)
        await rig.until(lambda: running(rig) == {"web"})
        nursery.cancel_scope.cancel()


async def test_a_pod_that_arrives_meanwhile_waits_for_the_next_agent(tmp_path, autojump_clock):
    """A queued Job takes the room that the shutdown has just freed."""
    rig = Rig(tmp_path)
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        await rig.pods.close(WORDS, 60.0)
        rig.create(pod_document("late", restartPolicy="Never"))
        await trio.sleep(600)
        assert not running(rig)
        rig.stop()
        await rig.start(nursery)
        await rig.until(lambda: running(rig) == {"late"})
        nursery.cancel_scope.cancel()


async def test_work_that_the_hosts_end_cut_short_is_not_done(tmp_path, autojump_clock):
    """It left politely, with 0."""
    rig = Rig(tmp_path)
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        polite = {"command": ["/bin/ignore-term"]}
        rig.create(pod_document("job", restartPolicy="OnFailure", container=polite))
        await rig.until_phase("job", "Running")
        nursery.start_soon(rig.pods.close, WORDS, 60.0)
        await rig.until(lambda: bool(rig.runtime.signals))
        rig.runtime.finish(rig.runtime.find("main").id, 0)
        await rig.until(lambda: not running(rig))
        rig.stop()
        await rig.start(nursery)
        await rig.until(lambda: running(rig) == {"job"})
        assert rig.status("job").phase != "Succeeded"
        nursery.cancel_scope.cancel()


async def test_only_the_hosts_end_ends_pods(monkeypatch):
    """Whatever else stops the agent leaves them running."""
    asked: list[tuple[str, float]] = []

    async def shut_down(budget_s):
        asked.append(("the last passes", budget_s))

    class Pods:
        storage = Namespace(replicas=Namespace(built=Namespace(shut_down=shut_down)))

        async def close(self, words: str, budget_s: float) -> None:
            asked.append((words, budget_s))

    for stopping in (False, True):

        async def answer(stopping: bool = stopping) -> bool:
            return stopping

        monkeypatch.setattr(daemon, "host_is_stopping", answer)
        await daemon._end_pods(Pods(), Notifier(), Config(node_name="n", shutdown_grace_s=7.0))
        assert asked == ([(WORDS, 7.0), ("the last passes", 30.0)] if stopping else [])
