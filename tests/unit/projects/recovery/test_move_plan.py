"""What the move of a whole project takes along, what it leaves, and when it is refused."""

import pytest

from edgek.api.apps import Deployment
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolumeclaim import FOLDER, FOLDER_NODE
from edgek.api.kinds.pod import RESTORED_WITHOUT
from edgek.api.stored import project_record, update_record
from edgek.cluster.cache import claims
from edgek.cluster.store.api import Apply
from edgek.controllers.runtime.naming import template_hash
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import folder_restore, move, retention
from edgek.errors import Conflict
from edgek.projects.compose.host import SOURCE
from edgek.projects.project import Project
from edgek.projects.recovery import move_plan, new_home, renaming, replacement
from edgek.projects.updates import probation
from edgek.util.classes import evolve
from tests.support.objects.storagekit import (
    claim,
    claim_yaml,
    manifest,
    report,
    state,
    storage,
    three_nodes,
    volume_yaml,
    workload_yaml,
)


def site(*more):
    bench = three_nodes()
    marks = {FOLDER: "/srv/blog/data", FOLDER_NODE: "n1", SOURCE: "data"}
    bench.apply(claim_yaml(meta={"annotations": marks}), claim_yaml("rows"), *more)
    bench.apply(workload_yaml(claims=("data", "rows")))
    bench.run_all()
    return bench


def planned(bench, node="n2", path=""):
    plan = move_plan.of("default", node, path, bench.snapshot)
    move_plan.check_start(plan, bench.snapshot, has_grants=True)
    return plan


def switch(bench, plan):
    asked = plan.as_move("a1", 1)
    bench.commit(*move.request(asked, [part.volume for part in plan.moving()]))
    following = move_plan.current(asked, bench.snapshot).following(bench.snapshot)
    bench.commit(*following, *move.finish(asked, bench.snapshot))


def bound(bench, name="data"):
    return claims.volume_of(claim(bench, name), bench.snapshot)


@pytest.mark.parametrize(("is_found", "epoch"), [(False, 1), (True, 2)])
def test_a_rename_keeps_the_volume_and_a_found_folder_begins_an_epoch(is_found, epoch):
    bench = site()
    uid = bound(bench).metadata.uid
    plan = planned(bench, move_plan.host_of("default", bench.snapshot), "/srv/journal")
    renaming.check(plan, bench.snapshot)
    bench.commit(*renaming.writes(plan, bench.snapshot, bench.now, is_found=is_found))
    owner = claim(bench).metadata.uid
    assert bool(retention.until_after_move(owner, bench.now - 5, bench.snapshot)) == is_found
    assert not retention.until_after_move(owner, bench.now + 5, bench.snapshot)
    bench.run_all()

    volume = bound(bench)
    assert (volume.metadata.uid, volume.path(), volume.epoch()) == (uid, "/srv/journal/data", epoch)
    assert state(bench, claim(bench)).startswith("Settled")
    assert planned(bench, "n1", "/srv/journal").is_done(bench.snapshot)


def test_a_folder_is_not_renamed_to_another_host_into_itself_or_under_another_project():
    marks = {FOLDER: "/srv/blog/shop/data", FOLDER_NODE: "n1"}
    bench = site(claim_yaml("theirs", meta={"annotations": marks, "namespace": "kube-system"}))
    for node, path in (("n2", "/srv/journal"), ("n1", "/srv/blog/new"), ("n1", "/srv")):
        with pytest.raises(Conflict, match="would have to be copied"):
            renaming.check(move_plan.of("default", node, path, bench.snapshot), bench.snapshot)
    assert "theirs" in renaming.other_user(planned(bench, "n1", "/srv/journal"), bench.snapshot)


def test_the_claim_becomes_a_folder_at_the_new_place_and_nothing_is_left_to_do():
    bench = site()
    switch(bench, planned(bench, "n2", "/mnt/ssd/blog"))
    assert pv.INTO_FOLDER not in bound(bench, "rows").metadata.annotations
    bench.commit(*move.confirm(bound(bench, "rows")))
    bench.commit(*folder_restore.end(bound(bench), "/mnt/ssd/blog/data", bench.snapshot))
    bench.run_all()

    assert (bound(bench).node(), bound(bench).path()) == ("n2", "/mnt/ssd/blog/data")
    assert claim(bench).folder() == "/mnt/ssd/blog/data"
    assert state(bench, claim(bench)).startswith("Settled")
    assert not move_plan.moving_volumes("default", bench.snapshot)
    assert planned(bench, "n2").is_done(bench.snapshot)


def test_on_its_own_host_only_the_folder_moves():
    plan = planned(site(), "n1", "/mnt/ssd/blog")
    assert [part.claim.key.name for part in plan.moving()] == ["data"]


@pytest.mark.parametrize(("by_administrator", "path"), [(True, "/srv/blog"), (False, "")])
def test_only_an_administrators_record_names_the_folder(by_administrator, path):
    bench = three_nodes()
    bench.apply(claim_yaml("rows"), workload_yaml(claims=("rows",)))
    record = project_record.ProjectRecord(
        "default", "/srv/blog", {}, {}, (), {}, {}, by_administrator=by_administrator
    )
    bench.commit(Apply(project_record.key_of("default"), project_record.document(record)))
    bench.run_all()
    plan = move_plan.of("default", "n3", "", bench.snapshot)
    assert plan.change.path == path
    assert not new_home.move_record("default", plan.change, bench.snapshot)
    homes = replacement.inventory(bound(bench, "rows").node(), bench.snapshot)["projects"]
    assert [home["path"] for home in homes.values()] == ([path] if path else [])
    bench.commit(*planned(bench, "n3", "/mnt/blog").following(bench.snapshot))
    assert Project("default", bench.snapshot).own_files().folder == "/mnt/blog"


def test_a_pinned_service_follows_and_waits_for_its_host_path():
    music = [{"name": "music", "hostPath": {"path": "/srv/music"}}]
    bench = site(
        workload_yaml("player", (), nodeName="n1", volumes=music),
        workload_yaml("sensor", (), nodeName="n3", volumes=music),
    )
    switch(bench, planned(bench))
    player, sensor = (bench.snapshot.get(Deployment, "default", n) for n in ("player", "sensor"))
    assert player.template().spec.node_name == "n2"
    assert player.metadata.annotations[RESTORED_WITHOUT] == "/srv/music"
    assert sensor.template().spec.node_name == "n3"
    assert RESTORED_WITHOUT not in sensor.metadata.annotations


def test_a_static_volume_that_is_not_data_stays():
    bench = site(volume_yaml("films", on=["n1"]), claim_yaml("films", volumeName="films"))
    assert {part.claim.key.name for part in planned(bench).moving()} == {"data", "rows"}


@pytest.mark.parametrize(
    ("node", "path", "problem"),
    [("n9", "", "there is no node n9"), ("n1", "/srv/blog/data/blog", "overlaps the folder")],
)
def test_a_place_that_cannot_be_a_home_is_refused(node, path, problem):
    with pytest.raises(Conflict, match=problem):
        planned(site(), node, path)


def test_it_is_refused_for_lack_of_room():
    bench = site()
    report(bench, "n2", storage=[storage(free=1 << 20)])
    with pytest.raises(Conflict, match="of disk space"):
        planned(bench)


def test_a_claim_that_is_added_meanwhile_keeps_the_move_from_switching():
    bench = site()
    plan = planned(bench)
    asked = plan.as_move("a1", 1)
    bench.commit(*move.request(asked, [part.volume for part in plan.moving()]))
    marks = {FOLDER: "/srv/blog/more", FOLDER_NODE: "n1", SOURCE: "more"}
    bench.apply(claim_yaml("more", meta={"annotations": marks}))
    bench.run_all()
    with pytest.raises(Conflict, match="claims have changed"):
        move_plan.current(asked, bench.snapshot)


def record(bench, name, **fields):
    """Give a Deployment the record of an attempt at its present template."""
    workload = bench.snapshot.get(Deployment, "default", name)
    revision = template_hash(update_record.wanted(workload))
    update = update_record.Update(number=1, since=0, revision=revision, **fields)
    marks = {f"{update_record.PREFIX}a": update.text()}
    bench.commit(*edit(workload, with_annotations(workload, marks)))


def test_a_rolled_back_service_stays_rolled_back_on_the_new_host():
    bench = site(workload_yaml("player", (), nodeName="n1"))
    template = bench.snapshot.get(Deployment, "default", "player").template()
    older = evolve(template.spec.containers[0], image="img:0")
    good = evolve(template, spec=evolve(template.spec, containers=(older,)))
    record(bench, "player", state=update_record.ROLLED_BACK, good=good)

    switch(bench, planned(bench))
    player = bench.snapshot.get(Deployment, "default", "player")
    runs = update_record.as_run(player).template().spec
    assert (runs.containers[0].image, runs.node_name) == ("img:0", "n2")
    assert probation.is_current(update_record.update_of(player), player)


def test_it_is_refused_while_an_update_is_on_probation():
    rule = {"targets": {"selector": {}}, "rollback": {"data": "Keep", "probation": "2m"}}
    bench = site(manifest("WorkloadPolicy", "all", "edgek.dev/v1", spec=rule))
    web = bench.snapshot.get(Deployment, "default", "web")
    earlier = (key for key in web.metadata.annotations if key.startswith(update_record.PREFIX))
    bench.commit(*edit(web, with_annotations(web, dict.fromkeys(earlier))))
    record(bench, "web", state=update_record.PROBATION, good=web.template())
    with pytest.raises(Conflict, match="an update of it is under way"):
        planned(bench)
