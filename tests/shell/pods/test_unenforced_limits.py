"""A pod whose limits do not hold says so."""

import trio

from edgek.api.meta import get_condition
from edgek.api.pod import LIMITS_ENFORCED
from edgek.status.behaviours.registry import explain
from tests.support.pods.podman_rig import Rig, pod_document

LIMITED = {"resources": {"limits": {"memory": "64Mi", "cpu": "1"}}}


def said(rig, name):
    condition = get_condition(rig.status(name).conditions, LIMITS_ENFORCED)
    return "" if condition is None else condition.message


async def test_it_is_told_until_the_container_has_its_limit(tmp_path, autojump_clock):
    rig = Rig(tmp_path)
    rig.runtime.controllers = frozenset({"cpu"})
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        rig.create(pod_document("limited", container=LIMITED))
        await rig.until_phase("limited", "Running")
        first = rig.runtime.find("main").id
        rig.create(pod_document("free"))
        await rig.until_phase("free", "Running")
        await rig.until(lambda: bool(rig.events("LimitsNotEnforced")))
        (message,) = rig.events("LimitsNotEnforced")
        assert message.startswith("the memory limit is not enforced")
        assert "edgek doctor" in message
        assert message in explain(rig.pod("limited"), rig.cache.snapshot, 0.0)
        assert said(rig, "free") == ""

        rig.stop()
        rig.runtime.controllers = frozenset({"cpu", "memory"})
        await rig.start(nursery)
        await rig.until(lambda: "create the pod again" in said(rig, "limited"))
        rig.runtime.finish(first, 1)  # its next container gets the limit
        await rig.until(lambda: said(rig, "limited") == "")
        rig.stop()
