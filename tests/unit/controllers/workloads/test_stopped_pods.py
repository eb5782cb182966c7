"""How a ReplicaSet keeps the pods of a stopped Compose service, and starts them again."""

import pytest
from attrs import evolve

from edgek.api import levels
from edgek.api.apps import Deployment
from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.pod import ContainerState, ContainerStateTerminated
from edgek.api.podspec.options import COMPOSE_SERVICE, REPLICAS_BEFORE_STOP, STOP
from edgek.api.quantity import Quantity
from edgek.controllers.runtime.writes import edit, put_status, with_annotations
from edgek.controllers.scheduler.placement import room_of
from edgek.projects import stopping
from edgek.status.behaviours.registry import settled
from edgek.status.explain import remedies
from tests.support.benches.controllerkit import Bench, deployment_yaml
from tests.support.objects.memberkit import member, node


class Service(Bench):
    def __init__(self, others=(), *, replicas=1, label=COMPOSE_SERVICE):
        super().__init__()
        self.commit(member("n1"), *(w for name in others for w in (member(name), node(name))))
        self.set_level(8)
        text = deployment_yaml(replicas=replicas).replace("{app: web}", f"{{{label}: c}}")
        self.apply(text.replace("ports:", "resources: {requests: {cpu: 1}}, ports:"))
        self.run_all()
        for pod in self.pods():
            (status,) = pod.status.container_statuses
            self._status(pod, ready=True, container_statuses=(evolve(status, container_id="id"),))
        self.advance(60)
        self.first = self.uids()

    def set_level(self, level):
        for each in self.snapshot.list(Member):
            self.commit(*edit(each, with_annotations(each, {levels.ANNOTATION: str(level)})))

    def uids(self):
        return {pod.metadata.uid for pod in self.live()}

    def ask(self, replicas, note):
        before = self.deployment()
        after = evolve(before, spec=evolve(before.spec, replicas=replicas))
        self.commit(*edit(before, with_annotations(after, {REPLICAS_BEFORE_STOP: note})))
        self.settle()

    def report_stopped(self):
        for pod in filter(podstate.is_told_to_stop, self.pods()):
            self._status(pod, ready=False, phase="Succeeded", reason="Stopped")
        self.settle()

    def stop(self):
        self.ask(0, "1")
        self.report_stopped()
        return self.pods()[0]

    def cordon(self, name, value=True):
        before = self.snapshot.get(Node, "", name)
        self.commit(*edit(before, evolve(before, spec=evolve(before.spec, unschedulable=value))))


def test_the_client_uses_the_same_annotations():
    assert (stopping.STOPPED, stopping.STOP_POD) == (REPLICAS_BEFORE_STOP, STOP)


def test_a_stopped_pod_holds_no_room_and_a_started_one_does_at_once():
    it = Service()
    it.stop()
    it.advance(3600)
    assert it.uids() == it.first
    assert not room_of(it.node(), it.snapshot).pods
    assert settled(it.deployment(), it.snapshot, it.now).state == "Settled"
    it.ask(1, None)
    (pod,) = room_of(it.node(), it.snapshot).pods
    assert ({pod.metadata.uid}, podstate.is_active(pod)) == (it.first, True)


def test_a_pod_starts_only_once_it_has_stopped_and_is_not_replaced_meanwhile():
    it = Service()
    it.ask(0, "1")
    it.ask(1, None)
    assert [podstate.is_told_to_stop(pod) for pod in it.pods()] == [True]
    it.report_stopped()
    assert [podstate.is_waking(pod) for pod in it.pods()] == [True]


def test_the_report_of_one_stop_does_not_count_for_the_next():
    it = Service()
    it.stop()
    it.ask(1, None)
    it.ask(0, "1")
    (pod,) = it.live()
    assert not podstate.is_terminal(pod)
    it._status(pod, ready=False, phase="Running", reason=None)
    it.settle()
    assert [podstate.is_told_to_stop(pod) for pod in it.live()] == [True]


@pytest.mark.parametrize(("replicas", "kept"), [(1, 1), (2, 2), (3, 2)])
def test_a_start_with_another_number_of_replicas(replicas, kept):
    it = Service(replicas=2)
    it.stop()
    it.ask(replicas, None)
    assert (len(it.uids()), len(it.uids() & it.first)) == (replicas, kept)
    assert all(map(podstate.is_active, it.live()))


@pytest.mark.parametrize("why", ["Kubernetes", "older member", "scale"])
def test_other_pods_are_deleted(why):
    it = Service(label="app" if why == "Kubernetes" else COMPOSE_SERVICE)
    it.set_level(7 if why == "older member" else 8)
    it.ask(0, None if why == "scale" else "1")
    assert it.uids() == set()


def test_a_new_template_deletes_the_stopped_pod():
    it = Service()
    it.stop()
    before = it.snapshot.get(Deployment, "default", "web")
    template = with_annotations(before.spec.template, {"changed": "yes"})
    it.commit(*edit(before, evolve(before, spec=evolve(before.spec, template=template))))
    it.settle()
    assert it.uids() == set()


def test_it_leaves_a_cordoned_host_if_another_can_take_it():
    it = Service(others=["n2"])
    home = it.stop().spec.node_name
    it.cordon(home)
    it.ask(1, None)
    (pod,) = it.live()
    assert pod.spec.node_name not in (None, home)


def test_it_waits_with_its_files_if_no_host_can_take_it():
    it = Service()
    it.stop()
    it.cordon("n1")
    it.ask(1, None)
    assert [podstate.is_stopped(pod) for pod in it.pods()] == [True]
    verdict = settled(it.deployment(), it.snapshot, it.now)
    assert (verdict.state, "edgek uncordon n1" in verdict.remedy) == ("Unsettled", True)
    it.cordon("n1", None)
    it.advance(6)
    assert (it.uids(), podstate.is_waking(it.pods()[0])) == (it.first, True)


def test_it_waits_while_its_host_runs_its_limit_of_pods():
    it = Service()
    it.stop()
    before = it.node()
    allocatable = {**before.status.allocatable, "pods": Quantity.parse("0")}
    it.commit(*put_status(before, evolve(before.status, allocatable=allocatable)))
    it.ask(1, None)
    assert [podstate.is_stopped(pod) for pod in it.pods()] == [True]
    assert "Too many pods" in settled(it.deployment(), it.snapshot, it.now).reason


def test_the_owner_of_a_container_that_cannot_start_is_told_how_to_recreate_it():
    it = Service()
    (pod,) = it.pods()
    end = ContainerStateTerminated(exit_code=128, reason="StartError", facts={"cause": "Other"})
    status = evolve(pod.status.container_statuses[0], last_state=ContainerState(terminated=end))
    step = remedies.of_exit(pod, status, it.snapshot)
    assert step.command.words[-2:] == ("--force-recreate", "c")
    assert "discards its files" in step.after
