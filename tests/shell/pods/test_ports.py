"""A pod's worker waits for a host port that the dataplane does not give it."""

from edgek.api.kinds.pod import PORTS_FREE
from edgek.api.meta import ObjectKey, get_condition
from tests.shell.pods.host.lan_waits import waits
from tests.support.pods.podman_rig import pod_document, running_rig


async def test_containers_wait_for_a_port_and_start_when_it_is_free(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.reach.refused = {ObjectKey("Pod", "default", "web"): "port 22 is in use"}
        rig.create(pod_document("web"))
        await rig.until(lambda: waits(rig) == "WaitingForPort")
        condition = get_condition(rig.status("web").conditions, PORTS_FREE)
        assert condition.message == "port 22 is in use"
        rig.reach.refused = {}
        rig.reach.move()
        await rig.until_phase("web", "Running")
        assert get_condition(rig.status("web").conditions, PORTS_FREE) is None
