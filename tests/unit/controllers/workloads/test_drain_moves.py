"""Which pods of a drained node get their replacement first, and how such a move ends."""

import pytest
import yaml

from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.pod import Pod
from edgek.cluster.cache.node_liveness import NodeLiveness, Suspect
from edgek.cluster.cache.snapshot import workload_of
from edgek.controllers.runtime.writes import create
from edgek.controllers.workloads import drain_moves, moves
from tests.support.benches.spreading import FENCE, RULE, SCRATCH, WEB, budget, places, running, web
from tests.support.objects.storagekit import claim_spec, claim_yaml, manifest, on, three_nodes

PORT = [{"name": "c", "image": "img:1", "ports": [{"containerPort": 80, "hostPort": 8080}]}]
EPHEMERAL = [{"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": claim_spec()}}}]


def cordon(cluster, *names, is_on=True):
    for name in names:
        change = {"unschedulable": True if is_on else None}
        cluster.edit(Node, name, lambda d, new=change: d.setdefault("spec", {}).update(new), "")


def drained(*manifests):
    """The pods run on n2, which is now cordoned."""
    cluster = three_nodes()
    cordon(cluster, "n1", "n3")
    cluster.apply(*manifests)
    cluster.run_all()
    cordon(cluster, "n1", "n3", is_on=False)
    cordon(cluster, "n2")
    cluster.advance(60)
    return cluster


def ask(cluster, pod=None):
    """One request of a drain."""
    pod = pod or cluster.on("n2")[0]
    decision = drain_moves.decide(pod, cluster.snapshot, cluster.now)
    if decision.state == "Moving" and decision.replacement is None:
        new = drain_moves.new_pod(pod, decision.node, cluster.snapshot, cluster.now, "n1")
        cluster.commit(create(new))
    cluster.settle()
    return decision


def host_path(path):
    return [{"name": "v", "hostPath": {"path": path}}]


def recreating():
    doc = yaml.safe_load(web(1))
    doc["spec"]["strategy"] = {"type": "Recreate"}
    return yaml.safe_dump(doc)


def quota(pods):
    return manifest("ResourceQuota", "q", spec={"hard": {"pods": str(pods)}})


@pytest.mark.parametrize(
    "manifests",
    [
        [web(1)],
        [web(1, volumes=SCRATCH)],
        [web(1, volumes=EPHEMERAL)],
        [web(1, volumes=host_path("/etc/localtime"))],
        [web(1, containers=PORT)],
        [web(1, tolerations=[{"operator": "Exists"}])],
        [web(1), budget(1)],
    ],
    ids=["plain", "emptyDir", "ephemeral", "localtime", "host port", "tolerant", "budget"],
)
def test_the_pod_goes_only_when_its_replacement_is_ready(manifests):
    cluster = drained(*manifests)
    cluster.away("n3")

    assert ask(cluster).node == "n1"
    cluster.advance(600)
    assert "is not ready" in ask(cluster).reason
    assert places(cluster) == ["n1", "n2"]
    cluster.serve()
    assert places(cluster) == ["n1"]


@pytest.mark.parametrize(
    ("manifests", "reason"),
    [
        ([claim_yaml(), web(1, claims=["data"])], "its data is on n2"),
        ([web(1, volumes=host_path("/srv/web"))], "its data is on n2"),
        ([recreating()], "it may not run twice"),
        ([web(1), FENCE], "it may not run twice"),
        ([web(1, **on("n2"))], "no other host can take it"),
        ([web(1), quota(1)], "no second pod is allowed"),
    ],
    ids=["claim", "host path", "Recreate", "fenced", "selector", "quota"],
)
def test_other_pods_get_no_replacement_first(manifests, reason):
    cluster = drained(*manifests)
    decision = ask(cluster)
    assert decision.state == "Stays"
    assert decision.reason.startswith(reason)


def test_a_pod_that_serves_nobody_is_not_waited_for():
    cluster = drained(web(1))
    cluster.run_pod(cluster.on("n2")[0], ready=False)
    assert ask(cluster).state == "Starting"
    cluster.advance(drain_moves.START_S)
    assert ask(cluster).state == "Stays"


def test_a_spread_constraint_counts_the_other_moving_pods_as_gone():
    cluster = running(web(4, topologySpreadConstraints=[{**RULE, "labelSelector": WEB}]))
    node = max(("n1", "n2", "n3"), key=places(cluster).count)
    cordon(cluster, node)
    assert [ask(cluster, pod).state for pod in cluster.on(node)] == ["Moving", "Stays"]


@pytest.mark.parametrize(("least", "has_others"), [(2, True), (3, False)])
def test_other_pods_do_the_work_if_the_budget_can_spare_one(least, has_others):
    cluster = running(web(3), budget(least))
    assert drain_moves.has_others(cluster.on("n2")[0], cluster.snapshot, cluster.now) is has_others


@pytest.mark.parametrize(
    "presence",
    [
        NodeLiveness(restarting=frozenset({"n3"})),
        NodeLiveness(unknown=frozenset({"n3"})),
        NodeLiveness(suspect={"n3": Suspect(0.0)}),
        NodeLiveness(unknown=frozenset({"n2"})),
    ],
    ids=["restarting", "unknown", "suspect", "unknown source"],
)
def test_a_host_that_may_yet_answer_is_waited_for(presence):
    cluster = drained(web(1))
    cordon(cluster, "n1")
    cluster.cache.present(presence)
    assert ask(cluster).state == "Waiting"
    cluster.everybody()
    assert ask(cluster).node == "n3"


def test_a_host_port_that_a_stopping_pod_holds_is_waited_for():
    cluster = drained(web(1, containers=PORT))
    cordon(cluster, "n1")
    cluster.apply(manifest("Pod", "holder", spec={"containers": PORT}))
    cluster.run_all()
    assert ask(cluster).state == "Stays"
    cluster.delete(Pod, "holder", grace_s=30)
    assert ask(cluster).state == "Waiting"
    cluster.serve()
    assert ask(cluster).node == "n3"


def test_pods_take_turns_in_a_quota_with_room_for_one_more():
    cluster = drained(web(2), quota(3))
    first, second = cluster.on("n2")
    assert [ask(cluster, pod).state for pod in (first, second)] == ["Moving", "Waiting"]
    cluster.serve()
    assert ask(cluster, second).state == "Moving"


def test_no_move_begins_while_the_budget_is_not_met():
    cluster = drained(web(1), budget(2))
    assert "needs 2 healthy pods and has 1" in ask(cluster).reason
    assert places(cluster) == ["n2"]


def test_a_replacement_that_becomes_a_replica_gets_a_successor():
    cluster = drained(web(1))
    ask(cluster)
    cluster.scale("web", 2)
    cluster.serve()
    assert ask(cluster).state == "Moving"
    cluster.serve()
    assert len(places(cluster)) == 2
    assert "n2" not in places(cluster)


def test_a_replacement_that_is_lost_with_its_host_gets_a_successor():
    cluster = drained(web(1))
    lost = ask(cluster).node
    cluster.away(lost)
    cluster.advance(5)
    assert ask(cluster).node not in (lost, "")
    cluster.serve()
    assert not cluster.on("n2")


def test_a_failed_replacement_is_tried_elsewhere_and_then_after_a_pause():
    cluster = drained(web(1))
    tried = []
    for _ in range(2):
        tried.append(ask(cluster).node)
        cluster.fail_pod(cluster.on(tried[-1])[0])
        cluster.settle()
    assert sorted(tried) == ["n1", "n3"]
    assert "has failed" in ask(cluster).reason
    cluster.advance(drain_moves.RETRY_S + 1)
    assert ask(cluster).state == "Moving"


@pytest.mark.parametrize("has_failed", [False, True])
def test_an_uncordon_ends_a_move_whose_replacement_is_not_ready(has_failed):
    cluster = drained(web(1))
    node = ask(cluster).node
    if has_failed:
        cluster.fail_pod(cluster.on(node)[0])
    cluster.advance(60)
    assert len(cluster.live()) == 2
    cordon(cluster, "n2", is_on=False)
    cluster.settle()
    assert [pod.spec.node_name for pod in cluster.live()] == ["n2"]


def test_a_drained_pod_may_be_moved_back():
    cluster = drained(web(1))
    ask(cluster)
    cluster.serve()
    (pod,) = filter(podstate.is_active, cluster.live())
    owner = workload_of(pod, cluster.snapshot)
    assert moves.obstacle(owner, pod, cluster.snapshot, cluster.now) is None
