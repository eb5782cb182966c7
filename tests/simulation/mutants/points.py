"""Planted bugs of restore points. `cluster.py` plants them and hunts for them."""

from __future__ import annotations

from edgek.projects.updates.attempts import project_attempts
from edgek.projects.updates.leaders import group_pods, rewind
from edgek.util.classes import evolve
from tests.simulation.updates import points
from tests.simulation.updates.group import DB, FILES, TAGS

_restored_part = rewind._restored_part
_is_restored = project_attempts.is_restored


def _skipping_the_database(volume, group):
    return DB in volume.claim_key().name or _is_restored(volume, group)


def _keeping_its_version(*arguments):
    part = _restored_part(*arguments)
    return evolve(part, good=part.new)


# The replacements, then the checker that must notice, and the shape and the trial in which it does.
BUGS = {
    "a restore leaves out the claim on one host": (
        ((project_attempts, "is_restored", _skipping_the_database),),
        ("one instant", TAGS, points.slow_host),
    ),
    "a project runs on after a restore has saved its present": (
        ((group_pods, "_why_project_stops", lambda *_: ""),),
        ("last copy", TAGS, points.slow_host),
    ),
    "a restore puts back the data without the versions": (
        ((rewind, "_restored_part", _keeping_its_version),),
        ("new data", FILES, points.there_and_back),
    ),
    "a restore reports no loss, so the point with those writes gives way": (
        ((rewind, "_report_losses", lambda *_: ()),),
        ("last copy", FILES, points.snapshot_by_hand),
    ),
}
MUTANTS = {name: changes for name, (changes, _) in BUGS.items()}
