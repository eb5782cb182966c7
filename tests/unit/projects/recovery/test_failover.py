"""What a failover takes, what it leaves, and which losses it reports."""

import json

import pytest

from edgek.api.cluster import Member, MemberSpec
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.restorepoint import ClaimSnapshot, RestorePoint, RestorePointSpec
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.stored import failovers
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.store.api import PutStatus
from edgek.controllers.claims import known_copies
from edgek.controllers.runtime.writes import create, edit, with_annotations
from edgek.controllers.settled import UNSETTLED
from edgek.controllers.storage import losses, promotion, superseded, switch
from edgek.procedures.failover.report import plan_lines
from edgek.projects.recovery import failover
from edgek.status.behaviours.registry import settled, summary
from edgek.status.explain.volumes.failovers import of_claim
from edgek.status.reports import failover_reports as reports
from tests.support.benches.replicated_claims import copied, current, replica, replica_yaml, running
from tests.support.objects.storagekit import (
    claim,
    claim_yaml,
    manifest,
    pod,
    pod_spec,
    three_nodes,
    volume,
    workload_yaml,
)
from tests.support.paths import FIXTURES

FIXTURE = FIXTURES / "failover/member-annotations.json"


def mounting(*, read_only=False, media=False):
    """A Deployment on n2 mounts the claim, which has a copy on n3."""
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    volumes += [{"name": "media", "hostPath": {"path": "/mnt/media"}}] * media
    mounts = [
        {"name": v["name"], "mountPath": f"/{v['name']}", "readOnly": read_only} for v in volumes
    ]
    pod = {"containers": [{"name": "c", "image": "i", "volumeMounts": mounts}], "volumes": volumes}
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": pod}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    bench = three_nodes(n2=500)
    bench.apply(claim_yaml(), manifest("Deployment", "web", "apps/v1", spec=spec), replica_yaml())
    bench.run_all()
    copied(bench)
    bench.away("n2")
    return bench


def document(bench, keep=()):
    orders = reports.planned("n2", bench.snapshot, bench.now, keep)
    items = [reports.plan_item(node, order, (), bench.snapshot) for node, order in orders]
    return reports.document("n2", items, bench.snapshot)


def plan(bench, keep=()):
    (item,) = document(bench, keep)["projects"]
    return item


@pytest.mark.parametrize(("read_only", "is_final"), [(False, False), (True, False), (False, True)])
def test_only_a_claim_that_could_have_had_later_writes_reports_a_loss(read_only, is_final):
    bench = mounting(read_only=read_only)
    new = switch.successor(current(bench), "n3", bench.snapshot, from_copy="replica-1")
    since = bench.now - 10
    writes = failover.switch(
        "default",
        [new],
        (),
        since,
        "it failed over",
        bench.snapshot,
        bench.now,
        "n3",
        is_final=is_final,
    )
    bench.commit(*writes)
    assert current(bench).node() == "n3"
    spans = [(loss.since, loss.until) for loss in losses.of(claim(bench))]
    assert spans == ([] if read_only or is_final else [(since, bench.now)])


def test_the_plan_names_a_media_disk_and_the_service_that_waits_for_it():
    item = plan(mounting(media=True))
    assert (item["state"], item["node"]) == ("Planned", "n3")
    assert ["/mnt/media" in line for line in item["lines"]] == [True, True]
    assert "has to wait" in item["lines"][1]


def test_a_claim_that_is_to_be_kept_stays():
    assert plan(mounting(), keep=["default/data"])["state"] == "Stays"


def test_a_project_without_a_replica_is_offered_its_backup():
    bench = running()
    bench.away("n2")
    assert (plan(bench)["state"], plan(bench)["command"]) == ("Stays", "")
    spec = {"repository": "/srv/backup", "secretRef": {"name": "key"}, "schedule": "0 3 * * *"}
    bench.apply(manifest("BackupSchedule", "nightly", "edgek.dev/v1", spec=spec))
    assert plan(bench)["command"] == "edgek project restore default --at now"


def test_an_order_holds_only_while_its_host_is_off():
    bench = mounting()
    ((_, order),) = reports.planned("n2", bench.snapshot, bench.now)
    assert promotion.pending(order, bench.snapshot) == []
    bench.cache.present(NodeLiveness({"n2": Away(bench.now)}, off=frozenset({"n2"})))
    assert promotion.pending(order, bench.snapshot) == ["data"]
    bench.cache.present(NodeLiveness())
    assert promotion.pending(order, bench.snapshot) == []


def test_the_word_belongs_to_the_key_and_a_stored_order_stays_readable():
    marks = {failovers.SWITCHED_OFF: "aa", **json.loads(FIXTURE.read_text())}
    meta = ObjectMeta(name="n2", annotations=marks)
    old, new = (Member(metadata=meta, spec=MemberSpec(node_id=id)) for id in ("aa", "bb"))
    assert (failovers.is_off(old), failovers.is_off(new)) == (True, False)
    (order,) = failovers.orders_of(old)
    assert (order.project, order.volumes, order.is_done) == ("blog", {"db": "folder-1"}, True)


def fail_over(bench, since):
    new = switch.successor(current(bench), "n3", bench.snapshot, from_copy="replica-1")
    arguments = ("it failed over", bench.snapshot, bench.now, "n3")
    bench.commit(*failover.switch("default", [new], (), since, *arguments))


@pytest.mark.parametrize(("edited_s", "is_lost"), [(-20, False), (-5, True)])
def test_the_returning_host_reports_an_edit_of_read_only_files_after_the_copy(edited_s, is_lost):
    bench = mounting(read_only=True)
    bench.commit(*edit(current(bench), with_annotations(current(bench), {pv.CREATED: "true"})))
    name = current(bench).key.name
    fail_over(bench, bench.now - 10)
    bench.commit(*superseded.account(volume(bench, name), bench.now + edited_s, bench.snapshot))
    assert [loss.copy for loss in losses.of(claim(bench))] == [name] * is_lost


def test_the_plan_counts_the_restore_points_on_the_lost_host():
    bench = mounting()
    for name, node in (("monday", "n2"), ("friday", "n1")):
        spec = RestorePointSpec(claims=(ClaimSnapshot(name="data", node=node),))
        point = RestorePoint(metadata=ObjectMeta(name=name, namespace="default"), spec=spec)
        bench.commit(create(point))
    (line,) = plan(bench)["lines"]
    assert line.startswith("its restore point stays on n2")


def with_dependent(reason):
    """A Compose service on n1 waits for this reason, while the claim's host is away."""
    bench = mounting()
    meta = {"labels": {COMPOSE_SERVICE: "app"}}
    bench.apply(manifest("Pod", "app", meta=meta, spec=pod_spec(nodeName="n1")))
    waiting = {"name": "c", "image": "img:1", "state": {"waiting": {"reason": reason}}}
    status = {"phase": "Running", "containerStatuses": [{**waiting, "restartCount": 3}]}
    bench.commit(PutStatus(pod(bench).key, status))
    return bench


@pytest.mark.parametrize(
    ("reason", "kinds"), [("CrashLoopBackOff", ["Node"]), ("ImagePullBackOff", ["Node", "Pod"])]
)
def test_the_dead_host_is_the_cause_of_a_dependent_s_crashes(reason, kinds):
    bench = with_dependent(reason)
    causes = [c for c in summary(bench.snapshot, bench.now).causes if c.state == UNSETTLED]
    assert [cause.key.kind for cause in causes] == kinds
    assert "`edgek node failover n2`" in causes[0].remedy


@pytest.mark.parametrize(("reason", "is_new"), [("CrashLoopBackOff", True), ("Awaits", False)])
def test_a_dependent_does_not_wait_out_its_back_off(reason, is_new):
    bench = with_dependent(reason)
    uid = pod(bench).metadata.uid
    fail_over(bench, bench.now - 10)
    assert (pod(bench).metadata.uid != uid) == is_new


def test_claims_that_belong_together_are_not_promoted_on_different_nodes():
    bench = three_nodes(n2=500)
    rule = {"autoPromote": {"maxAge": "10m"}}
    bench.apply(claim_yaml(), claim_yaml("more"), workload_yaml(claims=("data", "more")))
    bench.apply(replica_yaml(**rule), replica_yaml("other", claimName="more", **rule))
    bench.run_all()
    copy = copied(bench)
    bench.away("n2", since=bench.now - 60)
    for node, is_apart in (("n1", True), ("n3", False)):
        copied(bench, node, name="other")
        due = promotion.automatic_in_s(replica(bench), copy, bench.snapshot, bench.now, 0.0)
        assert ("the claim more, whose copy is on another node" in due) == is_apart


def test_a_pod_that_waits_for_a_dead_spare_after_a_boot_is_an_effect_of_that():
    bench = running()
    copied(bench)
    (own,) = bench.live()
    waiting = {"name": "c", "image": "img:1", "state": {"waiting": {"reason": "CutOff"}}}
    bench.commit(PutStatus(own.key, {"phase": "Pending", "containerStatuses": [waiting]}))
    bench.away("n3")
    (cause,) = summary(bench.snapshot, bench.now).causes
    assert cause.key.name == "n3"
    assert "; default cannot start after a boot" in cause.reason
    assert "web" in [key.name for key in cause.affects]


def with_loss(bench, name="data", *, until_s, copy="gone", node="n2"):
    until = int(bench.now) + until_s
    loss = losses.Loss(f"{node} died", until - 10, until, node, copy, reason=losses.FAILOVER)
    bench.commit(*losses.report(claim(bench, name), loss))


def problems(bench):
    return [c for c in summary(bench.snapshot, bench.now).causes if c.state == UNSETTLED]


def with_two_claims():
    bench = three_nodes(n2=500)
    bench.apply(claim_yaml(), claim_yaml("more"), workload_yaml(claims=("data", "more")))
    bench.run_all()
    return bench


def test_an_earlier_loss_stays_one_problem_when_the_next_host_dies():
    bench = with_two_claims()
    for name in ("data", "more"):
        with_loss(bench, name, until_s=-100, node="n1")
    assert losses.failed_over_with(claim(bench), bench.snapshot) == ["more"]
    (before,) = (cause for cause in problems(bench) if cause.key.kind == claim(bench).KIND)
    assert "one claim alone" in before.remedy
    bench.away("n2")
    node, loss = problems(bench)
    assert (node.key.name, loss.id, loss.remedy) == ("n2", before.id, before.remedy)
    assert loss.reason.endswith("its data is now on node n2, which is unreachable")


def test_the_last_of_two_failovers_is_not_said_to_have_all_the_lost_writes():
    bench = running()
    with_loss(bench, until_s=-10, copy=current(bench).key.name)
    assert (
        ", because n2 died; they are only in pv/" in of_claim(claim(bench), bench.snapshot).reason
    )
    with_loss(bench, until_s=-100, node="n1")
    verdict = of_claim(claim(bench), bench.snapshot)
    assert "most recently because n2 died; some of them are in pv/" in verdict.reason
    assert "one claim alone" not in verdict.remedy


def test_a_replica_that_has_nowhere_to_go_is_an_effect_of_the_absent_hosts():
    bench = running(nodeName="n3")
    bench.commit(PutStatus(replica(bench).key, {"node": "n1"}))
    bench.away("n3")
    verdict = settled(replica(bench), bench.snapshot, bench.now)
    assert (verdict.state, [key.name for key in verdict.causes]) == (UNSETTLED, ["n3"])


@pytest.mark.parametrize("is_unseen", [False, True])
def test_an_absent_volume_s_data_has_a_time_only_if_its_host_was_seen_to_go(is_unseen):
    bench = running()
    bench.cache.present(NodeLiveness({"n2": Away(bench.now, is_unseen=is_unseen)}))
    (copy,) = known_copies.of(claim(bench), bench.snapshot)
    assert copy.time == (None if is_unseen else bench.now)


@pytest.mark.parametrize(("age_s", "is_newer"), [(5, True), (60, False)])
def test_the_plan_names_a_backup_that_may_be_newer_than_the_replica(age_s, is_newer):
    bench = mounting()
    bench.commit(*edit(current(bench), with_annotations(current(bench), {pv.CREATED: "true"})))
    spec = {"repository": "/srv/backup", "secretRef": {"name": "key"}, "schedule": "0 3 * * *"}
    bench.apply(manifest("BackupSchedule", "nightly", "edgek.dev/v1", spec=spec))
    status = {"lastSuccessTime": times.epoch_to_wire(bench.now - age_s)}
    bench.commit(PutStatus(ObjectKey("BackupSchedule", "", "nightly"), status))
    text = "\n".join(plan_lines(document(bench)))
    assert ("first run: edgek project restore default POINT" in text) == is_newer
