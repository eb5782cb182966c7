"""A node under pressure is the scheduler's last choice, and no pod stays Pending for that."""

import pytest
import yaml
from attrs import evolve

from edgek.api.kinds import pod_state as podstate
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.cluster.store.api import Scale
from edgek.controllers.nodes.disk_pressure import PATIENCE_S, can_move, evicted
from edgek.controllers.runtime.writes import put_status
from edgek.controllers.workloads.replicaset import slot_of
from edgek.host.facts.health import DISK, MEMORY, PIDS
from edgek.status.behaviours import registry as behaviours
from tests.support.benches.controllerkit import Bench, deployment_yaml
from tests.support.objects.memberkit import member, node

HERE = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]}
PREFERRED = {
    "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": HERE}]
}
FOLDER = {
    "volumes": [{"name": "d", "hostPath": {"path": "/srv/d"}}],
    "nodeSelector": {"kubernetes.io/hostname": "n1"},
}


def web(labels=(), **spec):
    document = yaml.safe_load(deployment_yaml(replicas=1))
    document["spec"]["template"]["spec"] |= spec
    document["spec"]["template"]["metadata"]["labels"] |= dict(labels)
    return yaml.safe_dump(document)


def short(part, text, *others):
    """Return a cluster whose node n1 runs the workload, and then comes under pressure."""
    bench = Bench()
    bench.commit(member("n1"))
    bench.apply(text)
    bench.run_all()
    bench.commit(*others)
    bench.board.report(part, ok=False, reason="Short", message="little is left")
    bench.settle()
    return bench


def node_of_replacement(bench):
    (old,) = bench.live()
    bench.delete(Pod, old.key.name)
    bench.finish_deletions()
    bench.advance(PATIENCE_S / 2)
    (new,) = bench.live()
    return new.spec.node_name


@pytest.mark.parametrize("part", [DISK, MEMORY, PIDS])
def test_a_pod_is_replaced_on_a_lone_node(part):
    bench = short(part, web())
    assert not can_move(bench.live()[0], bench.snapshot)
    assert node_of_replacement(bench) == "n1"


@pytest.mark.parametrize(
    ("text", "other", "chosen"),
    [
        (web(), {}, "n2"),
        (web(**FOLDER), {}, "n1"),
        (web(), {"unschedulable": True}, "n1"),
        (web(affinity={"nodeAffinity": PREFERRED}), {}, "n2"),
        (web({COMPOSE_SERVICE: "web"}, affinity={"nodeAffinity": PREFERRED}), {}, "n1"),
    ],
    ids=["free", "tied", "cordoned", "preferring", "service"],
)
def test_a_node_with_room_comes_first_if_it_suits_the_pod(text, other, chosen):
    bench = short(MEMORY, text, member("n2"), node("n2", **other))
    assert can_move(bench.live()[0], bench.snapshot) is (chosen == "n2")
    assert node_of_replacement(bench) == chosen


def test_a_pod_that_writes_to_a_folder_is_not_moved_from_it():
    container = {"name": "c", "image": "img:1", "volumeMounts": [{"name": "d", "mountPath": "/d"}]}
    bench = short(DISK, web(volumes=FOLDER["volumes"], containers=[container]))
    (pod,) = bench.live()
    has_run = evolve(pod.status.container_statuses[0], container_id="podman://1")
    bench.commit(*put_status(pod, evolve(pod.status, container_statuses=(has_run,))))
    bench.commit(member("n2"), node("n2"))
    bench.advance(10 * PATIENCE_S)
    assert not any(map(podstate.is_evicted, bench.pods()))


def test_too_little_ephemeral_storage_is_no_missing_device():
    bench = Bench()
    resources = {"requests": {"ephemeral-storage": "9Ti"}}
    bench.apply(web(containers=[{"name": "c", "image": "img:1", "resources": resources}]))
    bench.advance(120)
    verdict = behaviours.settled(bench.pods()[0], bench.snapshot, bench.now)
    assert "lower its requests" in verdict.remedy


def test_a_full_empty_dir_is_mended_in_the_deployment():
    bench = Bench()
    bench.apply(web())
    bench.run_all()
    (pod,) = bench.pods()
    message = 'Usage of EmptyDir volume "v" exceeds the limit "1Mi". '
    bench.commit(*put_status(pod, evicted(pod, message, bench.now)))
    verdict = behaviours.settled(bench.snapshot.find(pod.key), bench.snapshot, bench.now)
    assert verdict.remedy.endswith("raise its sizeLimit: edgek edit deployment/web")


def test_an_evicted_pod_is_removed_although_no_pod_takes_its_slot():
    bench = Bench()
    bench.apply(web())
    bench.scale("web", 2)
    bench.run_all()
    first = next(pod for pod in bench.pods() if slot_of(pod) == 0)
    scale_down = Scale(bench.sets()[0].key, 1), Scale(bench.deployment().key, 1)
    bench.commit(*put_status(first, evicted(first, "little is left", bench.now)), *scale_down)
    bench.advance(PATIENCE_S)
    bench.finish_deletions()
    assert [slot_of(pod) for pod in bench.pods()] == [1]
