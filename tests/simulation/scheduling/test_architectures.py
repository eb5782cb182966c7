"""One host is of another architecture. Pods end up where their image runs, and then rest."""

import pytest
from attrs import evolve

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.codec import unstructure_part
from edgek.api.kinds.node import ImagePlatforms, NodeImages
from edgek.api.pod import ContainerState, ContainerStateWaiting, ContainerStatus, Pod
from edgek.cluster.store.api import PutStatus
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.scheduler.architectures import answer, cannot_pull, questions
from tests.simulation.cluster import agent as cluster_agent
from tests.simulation.cluster.pods import Pods
from tests.simulation.cluster.trials import _apply, _fair
from tests.simulation.cluster.world import small_limits
from tests.simulation.seeds import seeds
from tests.support.benches.controllerkit import deployment_yaml

REPLICAS = 4


class Trial:
    def __init__(self, monkeypatch, seed, built):
        self.built, self.misplaced, host, start = built, set(), cluster_agent.Host, Pods._start

        def architecture(name):
            return "arm64" if name == f"n{1 + seed % 3}" else "amd64"

        def on_its_host(config, facts, *more, **named):
            info = evolve(facts.info, architecture=architecture(config.node_name))
            return host(config, evolve(facts, info=info), *more, **named)

        def start_or_fail(pods, pod, mounts):
            if architecture(pods.agent.name) == built:
                start(pods, pod, mounts)
            elif not cannot_pull(pod):
                self.misplaced.add(pod.metadata.uid)
                state = ContainerState(waiting=ContainerStateWaiting(reason="ErrImagePull"))
                told = (ContainerStatus(name="c", state=state),)
                status = unstructure_part(evolve(pod.status, container_statuses=told))
                pods.agent.commit(PutStatus(pod.key, status, uid=pod.metadata.uid), who="pods")

        monkeypatch.setattr(cluster_agent, "Host", on_its_host)
        monkeypatch.setattr(Pods, "_start", start_or_fail)
        self.world = _fair(seed)
        self.world.net.run(5)
        for agent in self.world.agents:  # as `peers/levels.py` does
            member = agent.snapshot.get(Member, "", agent.name)
            marked = with_annotations(member, {levels.ANNOTATION: str(levels.LEVEL)})
            agent.commit(*edit(member, marked), who="trial")
        self.world.net.run(5)
        _apply(self.world.rng.choice(self.world.agents), deployment_yaml("web", replicas=REPLICAS))

    def run(self, seconds, registry_is_up=True):
        """Each node asks as `images/platforms.py` does, and answers take their time."""
        found = (self.built,) * registry_is_up
        for _ in range(seconds):
            self.world.net.run(1)
            for agent in self.world.agents:
                for image in questions(agent.snapshot, agent.name):
                    old = answer(image, agent.snapshot)
                    is_news = old is None or found not in ((), old.architectures)
                    if is_news and self.world.rng.random() < 0.6:
                        serial = old.serial + 1 if old else 0
                        new = ImagePlatforms(image=image, architectures=found, serial=serial)
                        agent.board.report_image_store(NodeImages(platforms=(new,)))
                        agent.wake()
        return sum(len(machine.containers) for machine in self.world.machines.values())


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("built", ["amd64", "arm64", "s390x"])
def test_no_pod_goes_to_a_host_that_cannot_run_it(monkeypatch, seed, built):
    with small_limits():
        trial = Trial(monkeypatch, seed, built)
        assert (trial.run(30), trial.misplaced) == (REPLICAS * (built != "s390x"), set())
        for pod in trial.world.agents[0].snapshot.on_node(""):
            for host in ("amd64", "arm64"):
                assert f"were {host}, but image " in pod.status.conditions[0].message


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("built", ["arm64", "s390x"])
def test_pods_that_were_placed_without_an_answer_move_once_or_stay(monkeypatch, seed, built):
    with small_limits():
        trial = Trial(monkeypatch, seed, built)
        assert trial.run(20, registry_is_up=False) < REPLICAS
        before = set(trial.misplaced)
        assert before
        assert (trial.run(40), trial.misplaced) == (REPLICAS * (built != "s390x"), before)
        left = {pod.metadata.uid for pod in trial.world.agents[0].snapshot.list(Pod)}
        assert left & before == (before if built == "s390x" else set())
        assert built == "s390x" or not any(
            questions(a.snapshot, a.name) for a in trial.world.agents
        )
