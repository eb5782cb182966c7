"""Who has asked for protection, what the remedies do, and which claims count as renamed."""

import json
import re
import shlex

import pytest
from attrs import evolve

from edgek.api.apps import Deployment
from edgek.api.codec import structure_lenient
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.api.meta import DISMISSED
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.controllers.storage import places
from edgek.errors import Invalid
from edgek.status.behaviours import registry
from edgek.status.settledness.reads import Reads
from tests.support.objects import storagekit as kit
from tests.support.objects.verdicts import running, verdict
from tests.support.storage.offsitekit import writer
from tests.unit.status.behaviours.delivered.case import applied
from tests.unit.status.behaviours.delivered.cases_protection import app, replica, schedule, waiver

SAVED = {"labels": {"save": "yes"}}
SELECTOR = {"matchLabels": SAVED["labels"]}


def causes(cluster, kind):
    every = registry.summary(cluster.snapshot, cluster.now).causes
    return [cause for cause in every if cause.key.kind == kind and cause.state != "Settling"]


def test_only_a_schedule_that_selects_the_workload_asks_for_its_backup():
    cluster = running(kit.claim_yaml(), app("data", "/srv/web"))
    for spec in ({"namespaces": ["other"]}, {"selector": SELECTOR}, {"suspend": True}):
        cluster.apply(schedule(**spec))
        assert verdict(cluster).state == "Settled"
    cluster.apply(schedule(selector=SELECTOR), kit.claim_yaml(meta=SAVED))
    assert verdict(cluster).state == "Unsettled"


def test_one_place_is_one_cause_and_all_its_users_must_waive_it():
    cluster = running(app("/srv/a"), app("/srv/a", name="cron"), schedule())
    cluster.apply(json.dumps(writer("/srv/a", nodeName="n1")))
    cluster.run_pod(kit.pod(cluster))
    (cause,) = causes(cluster, "Deployment")
    assert [key.name for key in cause.affects] == ["web", "app"]
    cluster.apply(waiver("/srv/a", app="web"))
    assert [verdict(cluster, name).state for name in ("web", "cron")] == ["Settled", "Unsettled"]
    assert not places.of(cluster.snapshot)[0].waived
    cluster.apply(waiver("/srv/", "unrelated"))
    assert causes(cluster, "Deployment") == causes(cluster, "Pod") == []
    (gap,) = places.gaps_of(cluster.snapshot.list(BackupSchedule)[0], cluster.snapshot)
    assert places.sentence(*gap).endswith("is left out (waived)")
    cluster.apply(waiver("/sr"))
    assert verdict(cluster).state == "Unsettled"


def test_the_printed_patches_add_each_folder_to_the_schedule():
    cluster, paths = running(app("/srv/it's", "/srv/b"), schedule()), []
    assert "and 1 more" in verdict(cluster).reason
    for at in ("/spec/paths", "/spec/paths/-"):
        words = shlex.split(re.search("`(edgek patch .*?)`", verdict(cluster).remedy)[1])
        ((_, path, value),) = (step.values() for step in json.loads(words[-1]))
        assert path == at
        paths += [value] if paths else value
        cluster.apply(schedule(paths=paths))
    assert verdict(cluster).state == "Settled"


def test_a_second_claim_gets_its_label_and_its_replica_as_printed():
    claims = kit.claim_yaml(meta=SAVED), kit.claim_yaml("logs")
    cluster = running(*claims, app("data", "logs"), schedule(selector=SELECTOR), replica("data"))
    assert (
        "`edgek label persistentvolumeclaim/logs save=yes --overwrite`" in verdict(cluster).remedy
    )
    cluster.apply(kit.claim_yaml("logs", SAVED))
    assert verdict(cluster).reason == "the claim default/logs has no replica"
    kit.submit(cluster, re.search("echo '(.*?)'", verdict(cluster).remedy)[1])
    assert verdict(cluster).state == "Settled"


def test_a_verdict_reads_no_other_workloads_pods_or_claims():
    cluster = running(kit.claim_yaml(), app("data", "/srv/a"), schedule())
    reads = Reads(cluster.snapshot)
    web = cluster.snapshot.get(Deployment, "default", "web")
    assert registry.settled(web, reads, cluster.now).state == "Unsettled"
    assert not reads.marks & {"Pod", "PersistentVolumeClaim", "Deployment"}


@pytest.mark.parametrize("names", [(), ("./data",), ("",)])
def test_a_waiver_must_name_a_place(names):
    with pytest.raises(Invalid, match=r"spec\.unprotected"):
        kit.three_nodes().apply(waiver(*names))


def test_a_projects_read_only_file_is_a_place_and_a_folder_that_was_left_is_stale():
    marks = {"edgek.dev/folder": "/srv/blog", "edgek.dev/folder-node": "n1"}
    only = {"edgek.dev/only": "a.conf"}
    claim = kit.claim_yaml(meta={"annotations": marks | only})
    cluster = running(claim, app("data", read_only=["data"]))
    (place,) = places.of(cluster.snapshot)
    assert (place.title(), place.read_only) == ("the file /srv/blog/a.conf (claim default/data)", 1)
    (folder,) = kit.volumes(cluster)
    notes = {"edgek.dev/epoch": "2", "pv.kubernetes.io/provisioned-by": "edgek.dev/local"}
    meta = evolve(folder.metadata, name="new", uid="new", annotations=notes)
    cluster.snapshot.put(evolve(folder, metadata=meta))
    doc = cluster.doc(PersistentVolumeClaim, "data")
    cluster.snapshot.put(structure_lenient(doc | {"spec": doc["spec"] | {"volumeName": "new"}}))
    (place,) = places.of(cluster.snapshot)
    assert (place.kind, place.stale) == ("claim", (folder,))


def test_a_path_outside_a_project_is_told_the_key_with_its_path_in_the_container():
    cluster = running(app("/mnt/media", meta={"labels": {COMPOSE_PROJECT: "a"}}), schedule())
    assert 'add `x-edgek: {data: {"/v0": true}}` to its service' in verdict(cluster).remedy


def project(cluster, name, *claims):
    meta = {"namespace": name, "labels": {COMPOSE_PROJECT: name}}
    cluster.advance(5)
    volumes = (kit.claim_yaml(claim, meta) for claim in claims)
    applied(kit.manifest("Namespace", name), *volumes, app(*claims, meta=meta))(cluster)


def test_a_renamed_project_is_told_until_it_is_dismissed():
    cluster = kit.three_nodes()
    project(cluster, "blog", "db", "files")
    project(cluster, "wiki", "db")
    project(cluster, "site", "db", "files")
    assert causes(cluster, "PersistentVolumeClaim") == []
    cluster.delete(Deployment, "web", "blog")
    cluster.serve()
    found = causes(cluster, "PersistentVolumeClaim")
    assert [(c.key[1:], re.search(r"claim (\S+)", c.reason)[1]) for c in found] == [
        (("blog", "db"), "site/db"), (("blog", "files"), "site/files"),
    ]  # fmt: skip
    assert "may have been renamed" in found[0].reason
    assert found[0].remedy.startswith("if site is the same project")
    mark = {DISMISSED: times.epoch_to_wire(cluster.now)}
    cluster.edit(
        PersistentVolumeClaim, "db", lambda d: d["metadata"]["annotations"].update(mark), "blog"
    )
    assert [c.key.name for c in causes(cluster, "PersistentVolumeClaim")] == ["files"]


def test_a_schedule_from_before_folders_were_saved_is_told_how_to_include_them():
    marks = {"edgek.dev/folder": "/srv/blog/data", "edgek.dev/folder-node": "n1"}
    cluster = running(kit.claim_yaml(meta={"annotations": marks}), app("data"), schedule())

    def annotate(**notes):
        cluster.edit(
            BackupSchedule, "nightly", lambda d: d["metadata"].update(annotations=notes), ""
        )

    annotate()
    found = verdict(cluster)
    assert found.reason == "the folder /srv/blog/data (claim default/data) is in no backup"
    key, value = re.search(
        r"`edgek annotate backupschedule/nightly (.*?)=(\w+)", found.remedy
    ).groups()
    annotate(**{key: value})
    assert verdict(cluster).state == "Settled"


@pytest.mark.parametrize(("folder", "is_told"), [("/srv/blog", False), ("/srv/new", True)])
def test_a_folder_that_holds_the_former_one_has_not_taken_its_place(folder, is_told):
    def on_folder(name, path):
        marks = {"edgek.dev/folder": path, "edgek.dev/folder-node": "n1"}
        return kit.claim_yaml(name, meta={"annotations": marks}, storageClassName="edgek-folder")

    cluster = running(on_folder("data", "/srv/blog/data"), app("data"))
    cluster.advance(5)
    applied(on_folder("new", folder), app("new"))(cluster)
    assert bool(causes(cluster, "PersistentVolumeClaim")) == is_told
