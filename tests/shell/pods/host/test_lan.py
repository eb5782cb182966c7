"""When a pod's worker takes, renews and gives up its LAN address. The device is a fake."""

import time
from contextlib import asynccontextmanager

import trio

from edgek.api.grant import Grant
from edgek.api.kinds.workloadpolicy import LAN_ADDRESS
from edgek.api.meta import ObjectKey, get_condition
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.store.api import Create, Delete, RaiseLevel
from edgek.host.facts import grant_file
from edgek.host.runtime.model import Phase
from edgek.network.links.lan_device import LanOutcome
from edgek.pods.sandbox import LIGHT_LEVEL
from tests.shell.pods.host.lan_waits import waits
from tests.support.pods.podman_rig import pod_document, running_rig

POLICY = ObjectKey("WorkloadPolicy", "default", "web")
LEASED = LanOutcome("192.0.2.53/24", renew_s=600)


class Device:
    def __init__(self):
        self.answer, self.has, self.asked, self.removed = LEASED, False, 0, 0

    async def keep(self, wish, pod_ip, ranges):
        self.asked += 1
        self.has = bool(self.answer.address)
        return self.answer

    async def remove(self, pid):
        self.removed += self.has
        self.has = False

    async def follow(self, changed):
        pass


@asynccontextmanager
async def on_lan(folder, *, granted=True, before=None, **spec):
    """`before` is awaited with the rig when the pod exists as a light one, but no policy yet."""
    file, grant = folder / "grants.json", Grant(type="lan", options={"interface": "eth0"})
    grant_file.write(file, [grant_file.GrantEntry(grant)] * granted)
    spec = {"targets": {"selector": {}}, "lan": {"address": "dhcp"}, **spec}
    meta = {"name": "web", "namespace": "default"}
    policy = {"apiVersion": "edgek.dev/v1", "kind": POLICY.kind, "metadata": meta, "spec": spec}
    async with running_rig(folder, grants_file=file) as rig:
        device = Device()
        rig.network.lan = lambda uid: device
        if before:
            rig.runtime.makes_light = True
            rig.store.commit_now([RaiseLevel(LIGHT_LEVEL)])
            uid = rig.create(pod_document("web"))
            await before(rig)
            assert (sandbox(rig, uid).phase, sandbox(rig, uid).pid) == (Phase.RUNNING, 0)
        rig.store.commit_now([Create(POLICY, policy)])
        yield rig, device, uid if before else rig.create(pod_document("web"))


def sandbox(rig, uid):
    return rig.pods.workers[uid].state.observed.sandbox


def told(rig):
    condition = get_condition(rig.status("web").conditions, LAN_ADDRESS)
    return condition and (condition.status, condition.reason)


async def test_containers_wait_for_the_address_which_lasts_as_long_as_the_policy(
    tmp_path, autojump_clock
):
    async with on_lan(tmp_path) as (rig, device, _):
        device.answer = LanOutcome(reason="InUse", message="another pod has it")
        await rig.until(
            lambda: (told(rig), waits(rig)) == (("False", "InUse"), "WaitingForLanAddress")
        )
        device.answer = LEASED
        await rig.until_phase("web", "Running")
        assert told(rig) == ("True", None)
        asked = device.asked
        await trio.sleep(601)
        assert device.asked > asked

        rig.stop()
        asked = device.asked
        async with trio.open_nursery() as nursery:
            await rig.start(nursery)
            await rig.until(lambda: device.asked > asked)
            assert not device.removed, "a new agent keeps the address"
            rig.store.commit_now([Delete(POLICY)])
            await rig.until(lambda: not device.has and told(rig) is None)
            assert rig.runtime.find("main").phase is Phase.RUNNING
            rig.stop()


async def test_a_node_without_the_grant_takes_no_address(tmp_path, autojump_clock):
    async with on_lan(tmp_path, granted=False) as (rig, device, _):
        await rig.until(lambda: waits(rig) == "WaitingForLanAddress")
        assert (told(rig), device.asked) == (("False", "NotGranted"), 0)


async def test_a_fenced_pod_takes_the_address_under_a_lease_that_covers_its_sandbox(
    tmp_path, autojump_clock
):
    async with on_lan(tmp_path, onPartition="witness") as (rig, device, uid):
        await rig.until(lambda: waits(rig) == "WaitingForLease")
        await trio.sleep(60)
        assert not device.asked
        group = f"libpod-{rig.pods.workers[uid].state.observed.sandbox.infra_id}"
        keep, covered = device.keep, []
        device.keep = lambda *a: covered.append(group in rig.leases.wanted[uid].groups) or keep(*a)
        rig.leases.grant("Pod/default/web", 1)
        await rig.until_phase("web", "Running")
        assert set(covered) == {True}


async def test_a_pod_that_is_stopped_for_a_partition_gives_the_address_up(tmp_path, autojump_clock):
    async with on_lan(tmp_path, onPartition="stop") as (rig, device, _):
        await rig.until_phase("web", "Running")
        rig.cache.present(NodeLiveness(cut_off=Away(time.time() - 60)))
        await rig.until(lambda: not device.has)
        rig.cache.present(NodeLiveness())
        await rig.until(lambda: device.has and rig.runtime.find("main").phase is Phase.RUNNING)


async def test_a_running_light_pod_takes_the_address_and_gets_an_infra_container_at_its_next_run(
    tmp_path, autojump_clock
):
    async def run(rig):
        await rig.until_phase("web", "Running")

    async with on_lan(tmp_path, before=run) as (rig, _, uid):
        first = rig.runtime.find("main")
        await rig.until(lambda: told(rig) == ("True", None))
        assert rig.runtime.find("main") == first
        assert sandbox(rig, uid).pid == first.pid

        rig.runtime.finish(first.id, 1)
        await rig.until(
            lambda: any(is_other_run(c, first) for c in rig.runtime.containers.values())
        )
        assert sandbox(rig, uid).pid not in (0, rig.runtime.find("main").pid)
        await rig.until(lambda: told(rig) == ("True", None))


async def test_a_light_pod_in_which_nothing_runs_gets_an_infra_container_for_the_address(
    tmp_path, autojump_clock
):
    async def stall(rig):
        rig.runtime.refuse["create_container"] = "not yet"
        await trio.sleep(5)

    async with on_lan(tmp_path, before=stall) as (rig, _, uid):
        await rig.until(lambda: told(rig) == ("True", None))
        rig.runtime.refuse.clear()
        await rig.until_phase("web", "Running")
        assert sandbox(rig, uid).pid not in (0, rig.runtime.find("main").pid)


def is_other_run(c, first):
    return c.phase is Phase.RUNNING and not c.infra and c.sandbox != first.sandbox
