"""The work for a site grows in proportion to its applications. It is counted in calls."""

import cProfile
import json
import pstats

import attrs
import pytest

from edgek.api.core import Node, Service
from edgek.api.kinds.node import NodeAddress, NodeVolume, is_placement_news
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.pod import Pod
from edgek.controllers.runtime.writes import put_status
from edgek.status.behaviours.registry import summary
from edgek.status.settledness.reads import Reads, marks_of
from edgek.status.words.translate import message_of
from edgek.storage import obstacles
from edgek.util.tasks import timeslice
from tests.support.benches.controllerkit import Bench, deployment_yaml, service_yaml
from tests.support.objects import storagekit
from tests.support.objects.certificatekit import acme, ingress
from tests.support.objects.failing_project import failing_project

GROWTH_MAX = 1.1  # of the work for one application, with four times as many


def calls(work):
    with cProfile.Profile() as profile:
        work()
    return pstats.Stats(profile).total_calls


def site(count):
    """No controller has seen its applications yet."""
    it = Bench()
    it.apply(acme(default=True))
    it.advance(5)
    for name in (f"app{number}" for number in range(count)):
        route = json.loads(ingress(name, [f"{name}.test"], secret=None))
        route["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["name"] = name
        it.apply(deployment_yaml(name, replicas=1), service_yaml(name), json.dumps(route))
    it.settle(["service"])
    return it


def reconciles(it, *names):
    return sum(it.loops[name].statistics().reconciles for name in names)


def test_the_work_for_each_application_does_not_grow_with_their_number():
    def work(count):
        it = site(count)
        return {
            "verdicts": calls(lambda: summary(it.snapshot, it.now)) / count,
            "certificates": calls(lambda: it.settle(["clusterissuer-routes"])) / count,
        }

    work(1)  # It loads the modules.
    few, many = work(5), work(20)
    assert {
        name: many[name] / few[name] for name in few if many[name] > GROWTH_MAX * few[name]
    } == {}


def test_the_messages_for_each_failing_service_do_not_grow_with_their_number():
    def work(count):
        it = failing_project(count)

        def messages():
            causes = summary(it.snapshot, it.now).causes
            assert (
                len([message_of(cause, it.snapshot, it.now)["next"] for cause in causes]) == count
            )

        return calls(messages) / count

    work(1)  # It loads the modules.
    assert work(20) <= GROWTH_MAX * work(5)


def test_a_change_of_a_service_or_a_volume_does_not_reconcile_every_route():
    it = site(3)
    it.settle()

    def caused_by(change):
        before = reconciles(it, "ingress", "certificate")
        change()
        it.settle(["ingress", "certificate"])
        return reconciles(it, "ingress", "certificate") - before

    def report(**changes):
        it.commit(*put_status(it.node(), attrs.evolve(it.node().status, **changes)))

    def label(doc):
        doc["metadata"]["labels"] = {"a": "b"}

    assert caused_by(lambda: it.edit(Service, "app1", label)) == 1
    assert caused_by(lambda: report(volumes=(NodeVolume(name="data", path="/data"),))) == 0
    moved = NodeAddress(type="InternalIP", address="192.0.2.9")
    assert caused_by(lambda: report(volumes=(), addresses=(moved,))) >= 6


def test_a_node_that_is_announced_again_is_not_placement_news():
    node = Bench().snapshot.list(Node)[0]
    assert not is_placement_news(node, node)
    assert not is_placement_news(node, None)


@pytest.mark.parametrize(
    ("label", "expected"),
    [("rack", True), ("edgek.dev/part-time", False), ("topology.kubernetes.io/zone", False)],
)
def test_only_peoples_own_labels_are_placement_news(label, expected):
    node = Bench().snapshot.list(Node)[0]
    meta = attrs.evolve(node.metadata, labels={**node.metadata.labels, label: "true"})
    assert is_placement_news(attrs.evolve(node, metadata=meta), node) == expected


def test_the_pause_after_a_pass_grows_with_its_cost_within_bounds(monkeypatch):
    monkeypatch.setattr(timeslice, "thread_time", lambda: 1.0)
    pauses = [timeslice.pause_after(1.0 - cost_s, 0.2, 2.0) for cost_s in (0, 0.125, 1)]
    assert pauses == [0.2, 1.25, 2.0]


def test_a_verdict_that_asks_whether_any_exists_follows_only_creations_and_deletions():
    it = site(1)
    service = it.service("app0")
    for namespace in ("default", None):
        reads = Reads(it.snapshot)
        assert reads.has(Service, namespace)
        assert reads.marks.isdisjoint(marks_of(service, service))
        assert not reads.marks.isdisjoint(marks_of(service, None))
    assert not it.snapshot.has(Service, "other")


def test_the_check_of_each_pods_volumes_does_not_grow_with_their_number():
    def work(count):
        it = storagekit.three_nodes()
        for name in (f"data{number}" for number in range(count)):
            it.apply(storagekit.claim_yaml(name), storagekit.pod_yaml(name, [name]))
        it.run_all()
        pods = it.snapshot.list(Pod)
        assert len(pods) == len(it.snapshot.list(PersistentVolume)) == count
        return calls(lambda: [obstacles.find(p, (), it.snapshot, p.spec.node_name) for p in pods])

    assert work(12) / 12 <= GROWTH_MAX * work(3) / 3
