"""A fenced pod's life over a fake runtime: created, told, started under its lease, given back."""

from __future__ import annotations

from typing import Any

import trio
import trio.testing

from edgek.api.kinds.pod_state import is_leased
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Create, Delete
from edgek.host.mounts.prepare import TOKEN_FILE, run_pod_dir
from edgek.host.runtime.model import Phase
from tests.fakes.store import MemoryStore
from tests.support.pods.podman_rig import FakeLeases, Rig, key, pod_document, running_rig

ONCE = "Pod/default/once"
POLICY = ObjectKey("WorkloadPolicy", "default", "once")


def policy() -> dict[str, Any]:
    return {
        "apiVersion": "edgek.dev/v1",
        "kind": "WorkloadPolicy",
        "metadata": {"name": "once", "namespace": "default"},
        "spec": {"targets": {"kind": "Pod", "selector": {}}, "onPartition": "witness"},
    }


def fenced_rig(rig: Rig, **spec: Any) -> tuple[str, FakeLeases]:
    assert rig.leases is not None
    rig.store.commit_now([Create(POLICY, policy())])
    return rig.create(pod_document("once", **spec)), rig.leases


def waits(rig: Rig) -> tuple[str, str]:
    for c in rig.status("once").container_statuses:
        if c.state.waiting is not None:
            return c.state.waiting.reason or "", c.state.waiting.message or ""
    return "", ""


def created(rig: Rig) -> bool:
    return any(
        c.labels.get("io.edgek.container") == "main" and c.phase is Phase.CREATED
        for c in rig.runtime.containers.values()
    )


async def test_it_is_created_told_and_started_only_under_its_lease(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        uid, leases = fenced_rig(rig)
        await rig.until(lambda: waits(rig)[0] == "WaitingForLease")
        assert waits(rig)[1] == "granted by 1 of 3 voters"
        main = rig.runtime.find("main")
        assert main.phase is Phase.CREATED
        wanted = leases.wanted[uid]
        assert (wanted.identity, wanted.groups, wanted.pids) == (ONCE, (f"libpod-{main.id}",), ())
        token = run_pod_dir(rig.config, uid) / "lease" / TOKEN_FILE
        assert not token.exists()

        leases.grant(ONCE, 41)
        await rig.until_phase("once", "Running")
        assert token.read_text() == "41\n"
        pid = rig.runtime.find("main").pid
        await rig.until(lambda: leases.wanted[uid].pids == (pid,))


async def test_one_that_was_killed_is_made_again_and_waits_for_a_lease(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        uid, leases = fenced_rig(rig)
        leases.grant(ONCE, 41)
        await rig.until_phase("once", "Running")
        leases.grant(ONCE, None)
        rig.runtime.finish(rig.runtime.find("main").id, 137)  # the fencer did
        await rig.until(lambda: created(rig) and waits(rig)[0] == "WaitingForLease")
        new = rig.runtime.find("main")
        assert leases.wanted[uid].groups == (f"libpod-{new.id}",)
        leases.grant(ONCE, 42)
        await rig.until(lambda: rig.runtime.find("main").phase is Phase.RUNNING)
        assert (run_pod_dir(rig.config, uid) / "lease" / TOKEN_FILE).read_text() == "42\n"


async def test_a_lease_lost_between_plan_and_start_starts_nothing(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        uid, leases = fenced_rig(rig)
        await rig.until(lambda: waits(rig)[0] == "WaitingForLease")
        asked: list[int | None] = []

        def token(of: str) -> int | None:
            """Held when the plan asks, gone when the step does; the next plan knows it is."""
            asked.append(41 if not asked else None)
            return asked[-1]

        leases.token = token  # type: ignore[method-assign]
        leases.grant(ONCE, 41)
        await rig.until(lambda: len(asked) >= 3)
        await trio.testing.wait_all_tasks_blocked()
        assert rig.runtime.find("main").phase is Phase.CREATED
        assert uid in leases.wanted


async def test_the_lease_is_kept_until_nothing_runs_then_given_back(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        _, leases = fenced_rig(rig)
        leases.grant(ONCE, 41)
        await rig.until_phase("once", "Running")
        main = rig.runtime.find("main")
        alive: list[bool] = []
        drop = leases.drop

        def dropped(of: str) -> None:
            if of in leases.wanted:
                alive.append(rig.runtime.containers[main.id].phase is Phase.RUNNING)
            drop(of)

        leases.drop = dropped  # type: ignore[method-assign]
        rig.delete("once", grace_s=5)
        await rig.until(lambda: rig.pod("once") is None)
        assert alive == [False]
        assert leases.wanted == {}


async def test_a_pod_that_has_run_to_its_end_gives_it_back(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        _, leases = fenced_rig(rig, restartPolicy="Never")
        leases.grant(ONCE, 41)
        await rig.until_phase("once", "Running")
        rig.runtime.finish(rig.runtime.find("main").id, 0)
        await rig.until_phase("once", "Succeeded")
        assert leases.wanted == {}


async def test_the_next_agent_wants_what_runs_before_the_fencer_hears_of_it(
    tmp_path, autojump_clock
):
    async with trio.open_nursery() as nursery:
        rig = Rig(tmp_path)
        await rig.start(nursery)
        uid, leases = fenced_rig(rig)
        leases.grant(ONCE, 41)
        await rig.until_phase("once", "Running")
        pid = rig.runtime.find("main").pid
        rig.stop()
        rig.leases = again = FakeLeases()
        await rig.start(nursery)
        await rig.pods.adopted.wait()
        (told,) = again.is_adopted
        assert (told[uid].identity, told[uid].pids) == (ONCE, (pid,))
        assert rig.runtime.find("main").phase is Phase.RUNNING
        rig.stop()


async def test_one_that_no_store_knows_any_more_stays_under_its_lease(tmp_path, autojump_clock):
    async with trio.open_nursery() as nursery:
        rig = Rig(tmp_path)
        await rig.start(nursery)
        uid, leases = fenced_rig(rig)
        leases.grant(ONCE, 41)
        await rig.until_phase("once", "Running")
        rig.stop()
        rig.store = MemoryStore(rig.config)  # an empty one: the disk was lost
        rig.leases = again = FakeLeases()
        await rig.start(nursery)
        await rig.pods.adopted.wait()
        assert rig.pods.quarantined() == (key("once"),)
        (told,) = again.is_adopted
        assert (told[uid].identity, told[uid].pids) == (ONCE, (rig.runtime.find("main").pid,))
        rig.runtime.finish(rig.runtime.find("main").id, 137)
        await rig.until(lambda: again.wanted == {})
        rig.stop()


async def test_without_its_policy_it_needs_no_lease_any_more(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        uid, leases = fenced_rig(rig)
        await rig.until(lambda: uid in leases.wanted)
        rig.store.commit_now([Delete(POLICY, grace_s=0)])
        await rig.until_phase("once", "Running")
        assert leases.wanted == {}


async def test_an_agent_that_fences_nothing_starts_nothing_fenced(tmp_path, autojump_clock):
    async with trio.open_nursery() as nursery:
        rig = Rig(tmp_path)
        rig.leases = None
        await rig.start(nursery)
        rig.store.commit_now([Create(POLICY, policy())])
        rig.create(pod_document("once"))
        await rig.until(
            lambda: (
                waits(rig)
                == ("WaitingForLease", "the pod needs a lease, but this agent runs without fencing")
            )
        )
        rig.stop()


async def test_it_stays_fenced_to_its_end_though_its_policy_knows_it_no_more(
    tmp_path, autojump_clock
):
    async with running_rig(tmp_path) as rig:
        uid, leases = fenced_rig(rig, container={"command": ["/bin/ignore-term"]})
        await rig.until(lambda: waits(rig)[0] == "WaitingForLease")
        leases.grant(ONCE, 7)
        await rig.until_phase("once", "Running")
        await rig.until(lambda: is_leased(rig.pod("once")))
        rig.delete("once", grace_s=20)
        rig.store.commit_now([Delete(POLICY)])
        await trio.sleep(10)
        assert uid in leases.wanted
        await rig.until(lambda: rig.pod("once") is None)
        await rig.until(lambda: uid not in leases.wanted)
