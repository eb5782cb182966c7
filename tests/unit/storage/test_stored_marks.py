"""The stored marks about restores, folders and logins open, here and in the last release."""

import json
import shutil

import pytest

from edgek.api.codec import structure_lenient
from edgek.api.kinds import persistentvolumeclaim as pvc
from edgek.api.stored.failovers import WITHOUT_COPY
from edgek.controllers.storage import emptied
from edgek.procedures.replace import handover
from edgek.projects.compose import survey
from edgek.server.dashboard.login_files import LoginFiles
from edgek.storage.offsite import layout
from tests.support import release
from tests.support.paths import FIXTURES

LISTING = (FIXTURES / "backup/restored-tag.json").read_text()
NOTE = json.loads((FIXTURES / "replace/from-good.json").read_text())
CLAIM = json.loads((FIXTURES / "claims/annotations.json").read_text())
MARKS = CLAIM["metadata"]["annotations"]


@pytest.fixture
def logins(tmp_path):
    return shutil.copytree(FIXTURES / "logins/user-expires", tmp_path / "logins")


def test_a_backup_names_the_project_whose_restore_started_it():
    saved = layout.parse(LISTING.encode())
    (blog,), (shop,) = (layout.project_points(saved, name) for name in ("blog", "shop"))
    assert (blog.after_restore_of("blog"), shop.after_restore_of("shop")) == (("shop",), ())


def test_the_note_of_a_replacement_names_the_projects_with_a_chosen_backup():
    found = handover.decode(NOTE)
    assert found.from_good == ["notes"]
    assert handover.encode("cellar", found) == NOTE


def read_note(note):
    from edgek.procedures.replace import handover

    return handover.decode(note)


@pytest.mark.skipif(not release.is_available(), reason="needs the releases in git")
def test_the_last_release_can_finish_a_replacement_that_this_version_began(tmp_path):
    begun = handover.decode(NOTE)._replace(annotations={"example.org/desk": "12"})
    note = handover.encode("cellar", begun)
    note["data"][WITHOUT_COPY] = "folder-9a3b"
    assert handover.decode(note) == begun
    assert release.call(release.LAST, tmp_path, read_note, note)[:8] == list(begun[:8])


def test_a_lasting_login_has_the_expiry_of_its_user(logins):
    (login,) = LoginFiles(logins).oldest_first()
    assert (login.user, login.expires, login.user_expires) == ("ann", 1802592000, 1801000000)


def test_a_claim_remembers_its_folders_and_what_became_of_them():
    claim = structure_lenient(CLAIM)
    former = {("cellar", "/srv/blog/data"), ("attic", "/srv/a:b/data")}
    assert survey._folders_of(CLAIM, {}) == former
    assert emptied.marked_at(claim, pvc.LEFT_AT) == 1800000000
    assert claim.metadata.annotations == MARKS  # also those that nothing reads any more
    assert MARKS[pvc.LINKED] == "true"


def test_a_restored_claim_knows_its_backups_from_before_the_restore():
    own, other, _ = layout.parse(LISTING.encode())
    later = own._replace(time=own.time + 10)
    assert [it.is_former_copy_of(MARKS) for it in (own, other, later)] == [True, False, False]


def read_all(listing, note, logins, claim):
    from pathlib import Path

    from edgek.api import codec, levels
    from edgek.procedures.replace import handover
    from edgek.server.dashboard.login_files import LoginFiles
    from edgek.storage.offsite import layout

    (point,) = layout.points(layout.parse(listing.encode()))
    return {
        "point": [point.complete, point.is_extra(), len(point.parts)],
        "lost": handover.decode(note).lost,
        "logins": [login.user for login in LoginFiles(Path(logins)).oldest_first()],
        "annotations": codec.unstructure(codec.structure(claim))["metadata"]["annotations"],
        "level": levels.needed(claim["kind"], claim),
    }


@pytest.mark.skipif(not release.is_available(), reason="needs the releases in git")
def test_the_release_that_lacks_these_marks_reads_all_that_has_them(logins, tmp_path):
    assert release.call(release.LEVEL_6, tmp_path, read_all, LISTING, NOTE, logins, CLAIM) == {
        "point": [True, True, 2],
        "lost": {"notes": ["folder-9a3b"]},
        "logins": ["ann"],
        "annotations": MARKS,
        "level": 4,  # that of a folder
    }
