"""A busy but healthy day with the real controllers: only a host that is off is ever Unsettled."""

import json
from collections import Counter

import pytest
from attrs import evolve

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds.autoscaler import Autoscaler
from edgek.api.kinds.job import Job
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.autoscaling import status
from edgek.autoscaling.demand import Demand
from edgek.autoscaling.environment import ClusterEnvironment
from edgek.autoscaling.policy import policy_of
from edgek.autoscaling.sensors.interface import SensorError
from edgek.cluster.cache import claims
from edgek.cluster.cache.node_liveness import Back, NodeLiveness
from edgek.cluster.store.api import Create
from edgek.controllers.runtime.writes import put_status
from edgek.controllers.settled import SETTLED, UNSETTLED
from edgek.controllers.storage import move, superseded
from tests.support.benches.controllerkit import deployment_yaml, service_yaml
from tests.support.benches.historykit import HistoryBench, written_by
from tests.support.benches.statefulsets import manifest as stateful_set
from tests.support.objects import jobkit
from tests.support.objects.memberkit import member
from tests.support.objects.storagekit import claim, claim_yaml, volumes

NODES = ("n1", "n2", "n3")
PERSON = "client/alice with edgek"
RECREATE = "  strategy: {type: Recreate}\n"
VOLUME = "      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]\n"
DEPENDENTS = """
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec: {defaultBackend: {service: {name: shop, port: {number: 80}}}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: shop}
spec: {gatewayClassName: edgek, listeners: [{name: http, protocol: HTTP, port: 80}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: shop}
spec:
  parentRefs: [{name: shop}]
  hostnames: [shop.test]
  rules: [{backendRefs: [{name: shop, port: 80}]}]
---
apiVersion: edgek.dev/v1
kind: Autoscaler
metadata: {name: shop}
spec:
  target: {kind: Deployment, name: shop}
  maxReplicas: 2
  sensors: [{queueDepth: {redis: {service: redis, list: jobs}, perReplica: 16}}]
"""


def single(name, number=1):
    """An Ingress's backend with a volume, or a sensor's Redis. Each is down while it restarts."""
    text = deployment_yaml(name, replicas=1, image=f"img:{number}", extra=RECREATE)
    return text + VOLUME if name == "shop" else text


class Day(HistoryBench):
    def __init__(self):
        super().__init__()
        self.done = Counter()
        self.commit(member("n1"))
        for name in NODES[1:]:
            self.commit(member(name), self.new_node(name))
        self.apply(deployment_yaml(replicas=4), service_yaml(), stateful_set())
        self.apply(claim_yaml(), single("shop"), service_yaml("shop"), DEPENDENTS)
        self.apply(single("redis"), service_yaml("redis", ports="[{port: 6379, targetPort: http}]"))
        self.apply(json.dumps(jobkit.cron_doc("* * * * *")))
        self.run_all()
        self.read_sensor()

    def new_node(self, name):
        meta = {"name": name, "labels": {"kubernetes.io/hostname": name}}
        return Create(ObjectKey("Node", "", name), {**self.doc(Node, "n1", ""), "metadata": meta})

    def look(self, *, may_be_unsettled=False):
        self.run_all()
        self.check(may_be_unsettled=may_be_unsettled)

    def check(self, *, may_be_unsettled=False):
        summary = self.summary()
        assert not [(key, v.reason) for key, v in summary.objects if v.findings]
        assert may_be_unsettled or summary.state != UNSETTLED, summary.reason
        self.log.clear()

    def read_sensor(self):
        """Report whether Redis has an endpoint, as the autoscaler's loop does."""
        scaler, demand = self.snapshot.get(Autoscaler, "default", "shop"), Demand(1, "")
        try:
            ClusterEnvironment(self.snapshot, scaler.target_key(), None, None).address(
                "redis", 6379
            )
        except SensorError as error:
            demand = Demand(None, str(error), failed=True, facts=error.facts)
            self.done["failed reading"] += 1
        active = status.active(policy_of(scaler), [demand], 1)
        seen = evolve(scaler.status, observed_generation=scaler.metadata.generation)
        self.commit(*put_status(scaler, status.with_conditions(seen, [active], self.now)))

    def restart_slowly(self):
        """Look while the old pods stop, while the new ones start, and when they are ready."""
        for step in (self.settle, self.finish_deletions, self.run_all):
            step()
            self.advance(5)
            self.check()
            self.read_sensor()
            self.check()

    def finish_jobs(self):
        for pod in jobkit.active(self):
            if pod.metadata.controller_ref().kind == Job.KIND and pod.spec.node_name:
                jobkit.end(self, pod, settle=False)
                self.done["job"] += 1

    def roll_out(self, number):
        with written_by("file/web.yaml"):
            self.apply(deployment_yaml(replicas=None, image=f"img:{number}"))

    def update_stateful_set(self, number):
        with written_by("file/db.yaml"):
            self.apply(stateful_set(image=f"img:{number}"))

    def scale_up_and_down(self, _):
        for replicas in (5, 6, 8, 6, 5, 4):
            with written_by(PERSON):
                self.scale("web", replicas)
            self.look()

    def restart_dependencies(self, number):
        for name in ("shop", "redis"):
            with written_by(f"file/{name}.yaml"):
                self.apply(single(name, number))
        self.restart_slowly()

    def delete_pods(self, _):
        with written_by(PERSON):
            for pod in self.live():
                if pod.metadata.labels.get("app") in ("shop", "redis"):
                    self.delete(Pod, pod.metadata.name, grace_s=30)
        self.restart_slowly()

    def stop_and_start(self, _):
        (db,) = self.snapshot.list(StatefulSet)
        for on in (False, True):
            with written_by(PERSON):
                self.scale("web", 4 * on)
                self.scale(db.metadata.name, db.spec.replicas * on, StatefulSet)
            self.look()

    def move_volume(self, number):
        """The steps of the two nodes' movers, which write under no name."""
        old = claims.volume_of(claim(self), self.snapshot)
        target = NODES[old.node() == NODES[0]]
        asked = move.Move(id=str(number), node=target, volumes=(old.metadata.name,))
        with written_by(PERSON):
            self.commit(*move.request(asked, [old]))
        for step in (move.hold, move.finish):
            self.commit(*step(asked, self.snapshot))
            self.advance(5)
            self.check()
        self.commit(*move.confirm(claims.volume_of(claim(self), self.snapshot)))
        while writes := superseded.dispose(self.snapshot.find(old.key), self.snapshot, self.now):
            self.commit(*writes)
        self.edit(type(old), old.metadata.name, lambda d: d["metadata"].update(finalizers=[]), "")
        self.run_all()
        assert [volume.node() for volume in volumes(self)] == [target]

    def join(self, number):
        """The host is listed before it answers."""
        name = f"new{number}"
        self.commit(member(name))
        self.see_away(name)
        self.advance(10)
        self.see_away()
        self.commit(self.new_node(name))
        self.look()
        self.newest = name

    def reboot_newest(self, _):
        self.reboot(0, self.newest)

    def remove_newest(self, _):
        self.delete(Node, self.newest, "")
        self.delete(Member, self.newest, "")

    def drain(self, number):
        name = NODES[number % 3]
        with written_by(PERSON):
            self.edit(Node, name, lambda d: d["spec"].update(unschedulable=True), "")
            for pod in self.snapshot.on_node(name):
                if pod.metadata.labels.get("app") != "shop":  # It would wait for its volume.
                    self.delete(Pod, pod.metadata.name, grace_s=30)
        self.look()
        with written_by(PERSON):
            self.edit(Node, name, lambda d: d["spec"].pop("unschedulable"), "")

    def reboot(self, number, name=""):
        name = name or NODES[1 + number % 2]
        self.see_away(name)
        self.advance(40)
        self.look(may_be_unsettled=True)
        self.cache.present(NodeLiveness(back={name: Back(self.now, 40)}))
        self.transitions.absences.look(self.now)
        for pod in jobkit.active(self):
            if pod.spec.node_name == name and pod.status.container_statuses:
                restarts = pod.status.container_statuses[0].restart_count
                for waiting in ("ContainerCreating", None):
                    self.start_again(
                        pod,
                        restarts + (not waiting),
                        reason="ContainerStatusUnknown",
                        waiting=waiting,
                    )
        self.advance(5)
        self.see_away()


@pytest.mark.long
def test_a_day_of_ordinary_work_raises_no_alarm():
    day = Day()
    chores = {
        **dict.fromkeys((0, 2, 4), day.roll_out),
        **dict.fromkeys((10, 12, 14), day.update_stateful_set),
        20: day.scale_up_and_down,
        **dict.fromkeys((30, 31, 32), day.drain),  # every host in turn
        **dict.fromkeys((40, 43), day.reboot),
    }
    rare_chores = {
        **dict.fromkeys((50, 51), day.restart_dependencies),
        **dict.fromkeys((55, 56, 57), day.delete_pods),
        **dict.fromkeys(range(60, 66), day.move_volume),
        **dict.fromkeys(range(70, 74), day.stop_and_start),
        80: day.join,
        **dict.fromkeys((82, 84), day.reboot_newest),
        86: day.remove_newest,
    }
    start = day.now
    for minute in range(24 * 60):
        day.advance(start + minute * 60 - day.now)
        if chore := chores.get(minute % 180) or rare_chores.get(minute % 540):
            chore(minute)
            day.done[chore.__name__] += 1
        day.look()
        day.finish_jobs()
    day.look()
    assert day.summary().state == SETTLED
    assert day.done["job"] > 1400
    assert day.done["reboot"] == 16
    assert day.done["failed reading"] >= 3 * 5
    assert (day.done["move_volume"], day.done["join"]) == (18, 3)
