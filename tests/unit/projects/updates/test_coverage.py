"""What a restore point covers for the mounts of common applications, and what it may leave out."""

import json
import os

import pytest

from edgek.api.codec import structure_lenient
from edgek.api.kinds.persistentvolumeclaim import FOLDER
from edgek.cluster.cache.index import Index
from edgek.errors import Invalid
from edgek.projects.updates.attempts import coverage, data_kinds
from edgek.status.explain.updates import next_point
from edgek.storage.operations.point_size import Candidate, choices
from edgek.storage.worker.folders import sub_folders
from tests.support.benches.rollbackkit import rollback_policy
from tests.support.objects.compose import Applied, granted
from tests.support.objects.storagekit import claim_yaml
from tests.support.objects.verdicts import running, verdict
from tests.unit.projects.updates.versions import answers
from tests.unit.status.behaviours.delivered.cases_protection import app, schedule

POSTGRES = {"image": "postgres:17", "volumes": ["./tables:/var/lib/postgresql/data"]}


def with_volumes(docs):
    """Return a snapshot of the documents, in which each claim is bound to its folder."""
    snapshot = Index()
    for doc in json.loads(json.dumps(list(docs))):
        meta = doc["metadata"]
        if doc["kind"] == "PersistentVolumeClaim":
            name = meta["uid"] = doc["spec"]["volumeName"] = meta["name"]
            claim = {"namespace": "blog", "name": name, "uid": name}
            spec = {"claimRef": claim, "local": {"path": meta["annotations"][FOLDER]}}
            volume = {"kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec}
            snapshot.put(structure_lenient({"apiVersion": "v1", **volume}))
        snapshot.put(structure_lenient(doc))
    return snapshot


@pytest.mark.parametrize(
    ("mounts", "claims", "is_media"),
    [
        pytest.param(
            ["./config:/config", "/mnt/a:/media", "/mnt/b:/media2:ro"],
            ["config"],
            {"/mnt/a": True},
            id="jellyfin",
        ),
        pytest.param(
            ["./library:/data", "/etc/localtime:/etc/localtime:ro"], ["library"], {}, id="immich"
        ),
        pytest.param(
            ["./media:/paperless/media", "/srv/scans:/paperless/consume"],
            ["media"],
            {"/srv/scans": False},
            id="paperless",
        ),
        pytest.param(["./data:/data", "./music:/music:ro"], ["data"], {}, id="navidrome"),
        pytest.param(
            ["./config:/config", "/home/pi/Documents:/data1", "/home/pi/Pictures:/data2"],
            ["config"],
            {"/home/pi/Documents": False, "/home/pi/Pictures": True},
            id="syncthing",
        ),
    ],
)
def test_the_mounts_of_an_application(tmp_path, mounts, claims, is_media):
    applied = Applied(tmp_path, granted(tmp_path), web=mounts, store=POSTGRES)
    snapshot = with_volumes(applied.docs.values())
    covered = coverage.of("blog", snapshot).claims
    is_database = {claim.name: data_kinds.is_database(claim.place, snapshot) for claim in covered}
    assert is_database == {"folder-tables": True, **{f"folder-{name}": False for name in claims}}
    lacks = next_point.describe("blog", snapshot)["lacks"]
    assert {lack["name"]: lack["isMedia"] for lack in lacks} == is_media


def test_an_answer_ends_the_warning_about_rollbacks_but_not_that_about_backups():
    cluster = running(claim_yaml(), app("data", "/srv/a"))
    cluster.apply(rollback_policy(data="Restore"))
    cluster.advance(600)
    assert "would not be restored" in verdict(cluster).reason
    cluster.apply(answers(leaveOut=["/srv/a", "data/x/y", "data/x"]))
    assert verdict(cluster).state == "Settled"
    assert coverage.of("default", cluster.snapshot).left_out("data") == ("x",)
    cluster.apply(schedule())
    assert "is in no backup" in verdict(cluster).reason


@pytest.mark.parametrize("name", ["", "./x", "data/", "data/../x", "data//x", "data/.", "data/\0"])
def test_a_sub_folder_must_be_a_plain_path_in_a_claim(name):
    with pytest.raises(Invalid, match="CLAIM/PATH"):
        running(answers(leaveOut=[name]))


def test_no_part_of_a_database_is_the_first_choice(tmp_path):
    pages = {"a/PG_VERSION": 1, "a/base/1": 90, "b/main.sqlite": 50, "b/art/1": 5}
    pages |= {"c/2024/1": 20, "c/Thumbs.db": 1, "gone/1": 70}
    for name, count in pages.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(os.urandom(4096 * count))
    (tmp_path / "link").symlink_to("gone")
    candidates = [
        Candidate(os.path.normpath(f"data/{it['path']}"), "", it["size_bytes"], it["has_database"])
        for it in sub_folders.measure(str(tmp_path), ["gone"])
    ]
    first, _, last = choices(candidates)
    assert (first, last) == (["data/c", "data/b/art"], ["data/a", "data/b", "data/c"])
