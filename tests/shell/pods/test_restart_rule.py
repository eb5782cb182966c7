"""Docker's rules for restarts and pulls, over a fake runtime."""

import pytest
import trio
from attrs import evolve

from edgek.api.kinds import pod_state as podstate
from edgek.cluster.store.api import Create, PutStatus
from edgek.host.runtime.model import Image, Phase
from tests.shell.pods.helpers import marked, waits
from tests.shell.pods.restarting_service import Service, shut_down
from tests.support.pods.podman_rig import IMAGE, Rig, key, pod_document

REBOOTS = [shut_down, lambda c: evolve(c, phase=Phase.CREATED, pid=0), lambda c: None]


@pytest.mark.parametrize(
    ("rule", "codes"),
    [("unset", [0]), ("unset", [3]), ("no", [3]), ("on-failure", [1, 0]), ("on-failure:1", [1, 3])],
)
@pytest.mark.parametrize(
    "change", [lambda c: c, *REBOOTS], ids=["agent", "exited", "reset", "lost"]
)
async def test_an_end_is_final(tmp_path, nursery, autojump_clock, rule, codes, change):
    it = await Service.start(tmp_path, nursery, rule)
    for attempt, code in enumerate(codes):
        await it.runs(attempt)
        await trio.sleep(700)  # A long run does not renew the limit.
        it.exit(code)
    await it.stays_ended(attempt)
    await it.next_agent(change)
    verdict = await it.stays_ended(attempt)
    assert podstate.is_available(it.rig.pod("web"), 0, 0) == (not code)
    assert not podstate.is_ready(it.rig.pod("web"))
    if code:
        assert (verdict.state, "exit code 3" in verdict.reason) == ("Unsettled", True)
        assert "edgek logs web -c main" in verdict.remedy
    else:
        assert (verdict.state, verdict.reason) == ("Settled", "completed")


@pytest.mark.parametrize("is_seen", [False, True])
@pytest.mark.parametrize("reboot", REBOOTS, ids=["exited", "reset", "lost"])
async def test_with_the_rule_no_it_stays_down_after_a_boot(
    tmp_path, nursery, autojump_clock, reboot, is_seen
):
    it = await Service.start(tmp_path, nursery, "no")
    if is_seen:
        it.exit(0)
        await it.rig.until(lambda: it.main.state.terminated)
    await it.next_agent(reboot, boots=True)
    await it.stays_ended(0)
    await it.next_agent()
    verdict = await it.stays_ended(0)
    assert (verdict.state, it.main.state.terminated.reason) == ("Unsettled", "HostStopped")


async def test_with_the_rule_no_a_good_end_outlasts_a_boot(tmp_path, nursery, autojump_clock):
    it = await Service.start(tmp_path, nursery, "no")
    it.exit(0)
    await it.stays_ended(0)
    await it.next_agent(REBOOTS[1], boots=True)
    assert (await it.stays_ended(0)).state == "Settled"


@pytest.mark.parametrize("is_seen", [False, True])
@pytest.mark.parametrize(("rule", "boots"), [("unset", True), ("no", False)])
async def test_a_server_that_ends_with_its_sandbox_comes_back(
    tmp_path, nursery, autojump_clock, is_seen, rule, boots
):
    it = await Service.start(tmp_path, nursery, rule)
    if is_seen:
        it.exit(0)
        await it.rig.until(lambda: it.main.state.terminated)
    await it.next_agent(shut_down, boots=boots)
    await it.runs(1)


@pytest.mark.parametrize("reboot", REBOOTS, ids=["exited", "reset", "lost"])
async def test_without_a_rule_it_is_retried_until_it_is_back(
    tmp_path, nursery, autojump_clock, reboot
):
    it = await Service.start(tmp_path, nursery, "unset")
    await it.next_agent(reboot)
    await it.runs(1)
    it.exit(1)
    await it.runs(2)
    await trio.sleep(700)
    it.exit(1)
    await it.stays_ended(2)


async def test_after_a_reboot_it_awaits_its_dependency_again(tmp_path, nursery, autojump_clock):
    def db_is(state):
        status = {"name": "db", "restartCount": 1, "state": state}
        rig.store.commit_now([PutStatus(key("db"), {"containerStatuses": [status]})])

    await (rig := Rig(tmp_path)).start(nursery)
    rig.store.commit_now([Create(key("db"), pod_document("db", container={"name": "db"}))])
    db_is({"running": {}})
    rig.create(marked(pod_document("web"), restart="main=unset", depends_on="main:db=started"))
    await (it := Service(rig, nursery)).runs(0)
    db_is({"waiting": {"reason": "ContainerCreating"}})
    await it.next_agent(shut_down)
    await rig.until(lambda: waits(rig))
    db_is({"running": {}})
    await it.runs(1)


async def test_a_restart_asks_no_registry(tmp_path, nursery, autojump_clock):
    it = await Service.start(tmp_path, nursery, "always", container={"imagePullPolicy": "Always"})
    it.rig.runtime.remote[IMAGE] = Image("sha256:newer")
    it.exit(0)
    await it.runs(1)
    await it.next_agent(shut_down)
    await it.runs(2)
    assert it.rig.runtime.calls.count(f"pull {IMAGE}") == 1
