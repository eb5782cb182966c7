"""What a failover takes, what it leaves, and which losses it reports."""

import json
from pathlib import Path

import pytest

from edgek.api import failovers
from edgek.api.cluster import Member, MemberSpec
from edgek.api.meta import ObjectMeta
from edgek.behaviours import failover_reports as reports
from edgek.cache.node_liveness import Away, NodeLiveness
from edgek.controllers.storage import losses, promotion, switch
from edgek.updates import takeover
from tests.support.storagekit import claim, claim_yaml, manifest, three_nodes
from tests.unit.controllers.storage.test_replicas import copied, current, replica_yaml, running

FIXTURE = Path(__file__).parents[3] / "fixtures/failover/member-annotations.json"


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


def plan(bench, keep=()):
    orders = reports.planned("n2", bench.snapshot, bench.now, keep)
    items = [reports.plan_item(node, order, (), bench.snapshot) for node, order in orders]
    (item,) = reports.document("n2", items, bench.snapshot)["projects"]
    return item


@pytest.mark.parametrize(("read_only", "is_final"), [(False, False), (True, False), (False, True)])
def test_only_a_claim_that_could_have_had_later_writes_reports_a_loss(read_only, is_final):
    bench = mounting(read_only=read_only)
    new = switch.successor(current(bench), "n3", bench.snapshot, from_copy="replica-1")
    since = bench.now - 10
    writes = takeover.switch(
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
