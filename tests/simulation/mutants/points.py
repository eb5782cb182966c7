"""Planted bugs of restore points. `cluster.py` plants them and hunts for them."""

from __future__ import annotations

from edgek.classes import evolve
from edgek.updates import group_pods, rewind
from tests.simulation.updates import points
from tests.simulation.updates.group import FILES, TAGS

_restored_part = rewind._restored_part


def _keeping_its_version(*arguments):
    part = _restored_part(*arguments)
    return evolve(part, good=part.new)


# The replacements, then the checker that must notice, and the shape and the trial in which it does.
BUGS = {
    "a project runs on between the snapshots of two hosts": (
        ((group_pods, "_why_project_stops", lambda *_: ""),),
        ("one instant", TAGS, points.slow_host),
    ),
    "a restore puts back the data without the versions": (
        ((rewind, "_restored_part", _keeping_its_version),),
        ("new data", FILES, points.there_and_back),
    ),
    "a restore reports no loss": (
        ((rewind, "_report_losses", lambda *_: ()),),
        ("silent", FILES, points.snapshot_by_hand),
    ),
}
MUTANTS = {name: changes for name, (changes, _) in BUGS.items()}
