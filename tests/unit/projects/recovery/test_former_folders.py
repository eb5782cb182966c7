"""What is remembered of the folders that a project's data has left."""

import pytest

from edgek.api.kinds.persistentvolumeclaim import (
    FOLDER,
    FOLDER_CLASS,
    FOLDER_NODE,
    LEFT_AT,
    PersistentVolumeClaim,
    PersistentVolumeClaimSpec,
)
from edgek.api.machinery import times
from edgek.api.meta import ObjectMeta
from edgek.controllers.storage import emptied
from edgek.errors import Invalid
from edgek.procedures.move import report
from edgek.projects.compose import survey
from edgek.projects.compose.host import SOURCE
from edgek.projects.recovery import new_home
from tests.support.objects.compose import Applied


def claim_with(marks):
    return PersistentVolumeClaim(
        metadata=ObjectMeta(name="folder-data", namespace="blog", uid="u", annotations=marks),
        spec=PersistentVolumeClaimSpec(storage_class_name=FOLDER_CLASS),
    )


def host_after_moves(first, *later):
    marks = {FOLDER: str(first), FOLDER_NODE: "pi", SOURCE: "data"}
    for path in later:
        marks |= new_home.folder_marks(claim_with(marks), "pi", str(path))
    claim = {"metadata": {"name": "folder-data", "annotations": marks}, "spec": {"volumeName": "v"}}
    meta = {"name": "v", "annotations": {"edgek.dev/node": "pi"}}
    volume = {"metadata": meta, "spec": {"hostPath": {"path": marks[FOLDER]}}}
    docs = {"PersistentVolumeClaim": [claim], "PersistentVolume": [volume]}
    return survey.host(lambda kind, _: docs.get(kind, []), "blog", "pi")


@pytest.mark.parametrize("mount", ["{}/a/data", "../a/data/below", "../b/data"])
def test_a_place_that_the_data_has_left_is_refused(tmp_path, mount):
    (root := tmp_path / "c").mkdir()
    host = host_after_moves(*(tmp_path / name / "data" for name in "abc"))
    assert not Applied(root, host, web=["./data:/d", "../a/other:/o"]).warnings
    with pytest.raises(Invalid) as raised:
        Applied(root, host, web=[f"{mount.format(tmp_path)}:/d"])
    assert "has been moved away" in raised.value.errors[0].message


def test_a_place_that_the_data_has_returned_to_is_not(tmp_path):
    (root := tmp_path / "a").mkdir()
    host = host_after_moves(*(tmp_path / name / "data" for name in "aba"))
    assert not Applied(root, host, web=[f"{root}/data:/d"]).warnings


def test_the_old_data_is_removed_only_if_its_grant_was_revoked():
    _, line = report.old_home_lines([{"node": "pi", "grant": "/a", "path": "/a/data"}])
    assert line == "  sudo edgek host revoke folder /a && sudo rm -r /a/data"


def test_only_the_emptying_that_a_person_agreed_to_is_not_reported():
    claim = claim_with({FOLDER: "/a/data", LEFT_AT: times.epoch_to_wire(2000)})
    assert not emptied.report(claim, 1000, 3000)
    assert emptied.report(claim, 3000, 4000)
