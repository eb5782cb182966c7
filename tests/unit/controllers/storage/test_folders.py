"""The rules for restoring, replicating and moving a person's folder."""

import pytest
from attrs import evolve

from edgek.api import parsed_texts
from edgek.api.cluster import Member
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.restorepoint import ClaimSnapshot, RestorePoint, RestorePointSpec
from edgek.api.meta import ObjectMeta
from edgek.api.pod import Pod
from edgek.cluster.cache import claims
from edgek.controllers.claims import folders
from edgek.controllers.runtime.writes import create, edit, with_annotations
from edgek.controllers.storage import folder_restore, losses, places, recovery, switch
from edgek.errors import Conflict
from edgek.projects.project import Project
from edgek.projects.start_report import Stage
from edgek.projects.updates.points import restore_plan
from edgek.status.behaviours import registry
from edgek.status.reports import project_reports, starts
from tests.support.objects.storagekit import (
    claim,
    claim_yaml,
    manifest,
    on,
    pod_yaml,
    report,
    state,
    three_nodes,
    volume,
    volume_yaml,
    workload_yaml,
)


def site(*manifests):
    bench = three_nodes()
    bench.apply(volume_yaml(on=["n1"]), claim_yaml(volumeName="disk"), *manifests or [pod_yaml()])
    bench.run_all()
    return bench


def bound(bench):
    return claims.volume_of(claim(bench), bench.snapshot)


def switched(bench, node):
    new = switch.successor(bound(bench), node, bench.snapshot)
    bench.commit(*switch.switch([new], bench.snapshot, keep=True))
    return bound(bench)


def user(name, source, *mounts):
    at = [{"name": "v", "mountPath": f"/{n}", **mount} for n, mount in enumerate(mounts)]
    containers = [{"name": "c", "image": "img:1", "volumeMounts": at}]
    spec = {"containers": containers, "volumes": [{"name": "v", **source}], **on("n1")}
    return manifest("Pod", name, spec=spec)


def test_a_restore_ends_with_the_same_volume_and_nothing_uses_the_folder_meanwhile():
    bench = site()
    new = switched(bench, "n1")
    assert folders.target_of(new) == "/srv/disk"
    assert not folders.why_unfinished(volume(bench), bench.snapshot)

    bench.commit(*folder_restore.begin(new, bench.snapshot, trashed=True))
    assert "has not ended" in folders.why_unfinished(volume(bench), bench.snapshot)
    with pytest.raises(Conflict, match="has not ended"):
        switch.reinstate(volume(bench), bench.snapshot, None)

    bench.commit(*folder_restore.end(bound(bench), "/srv/disk", bench.snapshot))
    assert (bound(bench).key.name, bound(bench).epoch()) == ("disk", 3)
    assert not folders.why_unfinished(volume(bench), bench.snapshot)


def test_on_another_node_the_data_is_an_ordinary_volume_and_the_folder_is_stale():
    bench = site()
    new = switched(bench, "n2")
    assert new.is_provisioned()
    assert pv.INTO_FOLDER not in new.metadata.annotations
    assert new.spec.persistent_volume_reclaim_policy == "Retain"
    bench.run_all()
    assert "/srv/disk is stale" in state(bench, volume(bench))
    (warning,) = registry.settled(claim(bench), bench.snapshot, bench.now).warnings
    assert "`edgek volume move data n1`" in warning.remedy


def test_a_failover_to_its_host_does_not_write_into_a_stale_folder():
    bench = site()
    switched(bench, "n2")
    report(bench, "n1", volumes=[{"name": "disk", "path": "/srv/disk"}])
    assert pv.INTO_FOLDER not in switched(bench, "n1").metadata.annotations


def moved_home(bench):
    switched(bench, "n2")
    report(bench, "n1", volumes=[{"name": "disk", "path": "/srv/disk"}])
    bench.commit(*edit(volume(bench), with_annotations(volume(bench), {pv.WRITTEN_AT: "100"})))
    new = with_annotations(switch.successor(bound(bench), "n1", bench.snapshot), {pv.MOVED: "2-3"})
    bench.commit(*switch.switch([new], bench.snapshot, keep=False))
    return bound(bench)


@pytest.mark.parametrize(("written_at", "spans"), [(100.5, []), (160, [(100, 160)])])
def test_a_move_home_reports_what_was_changed_in_the_stale_folder(written_at, spans):
    bench = site()
    new = moved_home(bench)
    bench.commit(*folder_restore.begin(new, bench.snapshot, trashed=True, written_at=written_at))
    found = [(loss.since, loss.until, loss.copy) for loss in losses.of(claim(bench))]
    assert found == [(*span, "disk-e1-replaced") for span in spans]


def test_a_move_home_and_a_restore_replace_a_folder_that_is_only_read():
    reader = user("app", {"persistentVolumeClaim": {"claimName": "data"}}, {"readOnly": True})
    assert folders.parts_of(moved_home(site(reader))) == [""]
    assert folders.parts_of(switched(site(reader), "n1")) == [""]


@pytest.mark.parametrize(
    ("mounts", "parts"),
    [
        ([{}, {"subPath": "db"}], [""]),
        ([{"readOnly": True}, {"subPath": "db"}, {"subPath": "db/wal"}], ["db"]),
    ],
)
def test_only_what_is_mounted_writable_is_replaced(mounts, parts):
    bench = site(user("app", {"persistentVolumeClaim": {"claimName": "data"}}, *mounts))
    assert folders.parts_of(switched(bench, "n1")) == parts


@pytest.mark.parametrize(
    ("path", "read_only", "is_fixed"),
    [("/srv/disk/db", True, True), ("/srv", False, True), ("/srv", True, False),
     ("/srv/disk2", False, False)],
)  # fmt: skip
def test_a_folder_that_others_use_stays_as_it_is(path, read_only, is_fixed):
    bench = site(pod_yaml(), user("other", {"hostPath": {"path": path}}, {"readOnly": read_only}))
    said = folders.why_fixed(volume(bench), bench.snapshot)
    assert said == ("the pod default/other also uses its folder /srv/disk" if is_fixed else "")


@pytest.mark.parametrize("is_mounted", [True, False])
def test_another_claim_on_the_folder_counts_only_while_it_is_mounted(is_mounted):
    inner = volume_yaml("inner", on=["n1"], hostPath={"path": "/srv/disk/inner"})
    others = [workload_yaml("other", ["inner"], replicas=0)] * is_mounted
    bench = site(pod_yaml(), inner, claim_yaml("inner", volumeName="inner"), *others)
    assert bool(folders.why_fixed(volume(bench), bench.snapshot)) == is_mounted


@pytest.mark.parametrize("reason", ["FolderMissing", "PathDenied", "Other"])
def test_a_folder_that_is_gone_or_closed_is_out_of_reach(reason):
    bench, marks = three_nodes(), {"edgek.dev/folder": "/srv/a", "edgek.dev/folder-node": "n1"}
    own = claim_yaml(meta={"annotations": marks}, storageClassName="edgek-folder")
    bench.apply(own, pod_yaml())
    bench.run_all()
    state = {"name": bound(bench).key.name, "path": "/srv/a", "problem": "x"}
    report(bench, "n1", volumes=[state | {"problemReason": reason}])
    (pod,) = bench.snapshot.list(Pod)
    assert folders.is_out_of_reach(pod, pod.spec.volumes[0], bench.snapshot) == (reason != "Other")
    # Whatever the problem is, a command does not wait for the start without end.
    assert starts._not_started(pod, bench.snapshot, bench.now).stage == Stage.STARTING
    assert starts._not_started(pod, bench.snapshot, bench.now + 30).stage == Stage.FAILED


def test_a_loss_names_no_copy_if_the_folder_was_gone():
    bench = site()
    new = switch.successor(bound(bench), "n1", bench.snapshot)
    bench.commit(*switch.switch([new], bench.snapshot, keep=True, gap=losses.Gap("x", 5, 9)))
    bench.commit(*folder_restore.begin(bound(bench), bench.snapshot, trashed=False))
    assert [loss.copy for loss in losses.of(claim(bench))] == [""]


@pytest.mark.parametrize("is_mounted", [True, False])
def test_a_projects_folder_that_was_removed_with_its_mount_is_in_no_backup(is_mounted):
    bench, marks = three_nodes(), {"edgek.dev/folder": "/srv/a", "edgek.dev/folder-node": "n1"}
    own = claim_yaml(meta={"annotations": marks}, storageClassName="edgek-folder")
    bench.apply(own, *[workload_yaml(replicas=0)] * is_mounted)
    bench.run_all()
    gone = {
        "name": bound(bench).key.name,
        "path": "/srv/a",
        "problem": f"/srv/a {parsed_texts.FOLDER_MISSING}",
    }
    report(bench, "n1", volumes=[gone])
    assert any(place.is_data() for place in places.of(bench.snapshot)) == is_mounted
    remedy = registry.settled(claim(bench), bench.snapshot, bench.now).remedy
    assert ("edgek delete" in remedy) != is_mounted
    assert "edgek project restore" not in remedy

    part = ClaimSnapshot(name=claim(bench).key.name, uid=claim(bench).metadata.uid, node="n1")
    part = evolve(part, size_bytes=0)
    specs = {"a": RestorePointSpec(claims=(part,)), "b": RestorePointSpec(lacks=(part.name,))}
    for name, spec in specs.items():
        meta = ObjectMeta(name=name, namespace="default")
        bench.commit(create(RestorePoint(metadata=meta, spec=spec)))
    remedy = registry.settled(claim(bench), bench.snapshot, bench.now).remedy
    assert "`edgek project restore default --at now`" in remedy
    assert ("edgek delete" in remedy) != is_mounted
    items = project_reports.history_of(Project("default", bench.snapshot), bench.now)["items"]
    assert {item["name"]: item["partial"] for item in items} == {"a": False, "b": True}
    assert "brings it back empty" in restore_plan.named("default", "a", bench.snapshot).notes[0]


def test_a_claim_whose_static_volume_was_given_up_can_still_be_recovered():
    bench, manual = three_nodes(), {"storageClassName": "manual"}
    bench.apply(volume_yaml(on=["n1"], **manual), claim_yaml(**manual), pod_yaml())
    bench.run_all()
    switched(bench, "n2")
    bench.delete(pv.PersistentVolume, "disk", "")
    bench.run_all()
    assert volume(bench) is None
    assert recovery.class_name(claim(bench), bench.snapshot) == "local"


def test_the_writes_in_a_forgotten_folder_are_not_said_to_be_in_the_trash():
    bench, name = site(), "folder-uid"
    bench.apply(volume_yaml(name, on=["n1"]))
    bench.delete(pv.PersistentVolume, name, "")
    bench.run_all()
    said = losses.sentence(losses.Loss("it failed over", 5, 9, "n1", name), bench.snapshot)
    assert said.endswith("only in the folder that it left on node n1")


def test_no_project_is_told_to_move_back_to_a_removed_node():
    def remedy():
        (warning,) = registry.settled(claim(bench), bench.snapshot, bench.now).warnings
        return warning.remedy

    bench, marks = three_nodes(), {"edgek.dev/folder": "/srv/a", "edgek.dev/folder-node": "n1"}
    own = claim_yaml(meta={"annotations": marks}, storageClassName="edgek-folder")
    bench.apply(own, workload_yaml(replicas=0))
    bench.run_all()
    name = bound(bench).key.name
    switched(bench, "n2")
    old = volume(bench, name)
    bench.commit(*edit(old, with_annotations(old, {pv.ACCOUNTED_UNTIL: str(int(bench.now))})))
    assert "project move default n1" in remedy()
    bench.delete(Member, "n1", "")
    assert remedy().endswith("`edgek project move default n2`")
    bench.apply(manifest("ConfigMap", "edgek-replace-n1", meta={"namespace": "kube-system"}))
    assert "--replace n1" in remedy()
