"""Planted bugs of groups that update as one. `cluster.py` plants them and hunts for them."""

from __future__ import annotations

from edgek.projects.updates.attempts import blame, group_waits, groups
from edgek.projects.updates.leaders import group_pods
from tests.simulation.updates import group, trials

_waits, _why_held = group_waits.waits, group_pods.why_held


def _not_for(words):
    return lambda *arguments: (wait for wait in _waits(*arguments) if words not in wait.awaited)


def _only_stops(pod, top, snapshot):
    why, stops = _why_held(pod, top, snapshot)
    return (why, stops) if "rolled back" not in why else ("", False)


def _resumes(pod, top, snapshot):
    found = groups.group_of(top)
    return ("", False) if found and found.phase == "Stopping" else _why_held(pod, top, snapshot)


# The replacements, then the checker that must notice, and the shape and the trial in which it does.
BUGS = {
    "a group's good pods start before all claims are restored": (
        ((group_pods, "why_held", _only_stops), (group_waits, "waits", _not_for("being restored"))),
        ("old data", group.TAGS, trials.steps, "serves-and-crashes"),
    ),
    "a member resumes after its own snapshot": (
        ((group_pods, "why_held", _resumes),),
        ("one moment", group.TAGS, group.slow_snapshot),
    ),
    "a member is blamed while its database is away": (
        ((blame, "_depends_on", lambda *_: []),),
        ("healthy", group.TAGS, group.database_away),
    ),
}
MUTANTS = {name: changes for name, (changes, _) in BUGS.items()}
