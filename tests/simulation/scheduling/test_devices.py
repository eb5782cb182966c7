"""A stick travels between hosts. Its pod follows it, unless the pod has data on its host."""

from functools import partial

import pytest
from attrs import evolve

from edgek.api.codec import unstructure_part
from edgek.api.kinds.node import NodeDevice
from edgek.api.kinds.pod import DEVICES_ATTACHED
from edgek.api.machinery import times
from edgek.api.meta import Condition, set_condition
from edgek.api.pod import ContainerStatus
from edgek.cluster.store.api import PutStatus
from tests.simulation.cluster import agent as cluster_agent
from tests.simulation.cluster.trials import _apply, _fair
from tests.simulation.cluster.world import small_limits
from tests.simulation.seeds import seeds

STICK = NodeDevice(path="/dev/ttyUSB0", granted=True)
DEPLOYMENT = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: radio}
spec:
  selector: {matchLabels: {app: radio}}
  template:
    metadata: {labels: {app: radio}}
    spec:
      containers:
      - name: c
        image: img:1
        volumeMounts: [{name: a, mountPath: /a}, {name: b, mountPath: /b}]
      volumes: [{name: a, hostPath: {path: /dev/ttyUSB0}}, {name: b, hostPath: {path: FOLDER}}]
"""


def report_loss(agent):
    (pod,) = agent.snapshot.on_node(agent.name)
    lost = Condition(type=DEVICES_ATTACHED, status="False")
    conditions = set_condition(pod.status.conditions, lost, times.from_epoch(agent.wall()))
    ran = (ContainerStatus(name="c", container_id="podman://1"),)
    status = evolve(pod.status, conditions=conditions, container_statuses=ran)
    agent.commit(PutStatus(pod.key, unstructure_part(status), uid=pod.metadata.uid), who="trial")


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize(("folder", "follows"), [("/run/udev", True), ("/srv/data", False)])
def test_the_pod_follows_its_stick(monkeypatch, seed, folder, follows):
    plugged, real = {}, cluster_agent.Host

    def host(config, *more, **named):
        attached = partial(plugged.get, config.node_name, ())
        return real(config, *more, attached=attached, **named)

    def plug(*names):
        plugged.clear()
        plugged.update(dict.fromkeys(names, (STICK,)))
        for agent in world.agents:
            agent.board.nudge()
            agent.wake()

    def runs_on(seconds):
        world.net.run(seconds)
        return [name for name, machine in world.machines.items() for _ in machine.containers]

    monkeypatch.setattr(cluster_agent, "Host", host)
    with small_limits():
        world = _fair(seed)
        first, second = world.rng.sample(sorted(world.machines), 2)
        plug(first)
        world.net.run(5)
        _apply(world.agents[0], DEPLOYMENT.replace("FOLDER", folder))
        assert runs_on(20) == [first]
        plug()
        report_loss(world.machines[first].agent)
        assert runs_on(world.rng.choice((1, 30))) == [first]
        plug(second)
        assert runs_on(40) == [second if follows else first]
