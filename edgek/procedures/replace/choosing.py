"""Asks which copy a dead host's project goes on from, if the newest is doubtful or damaged."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from edgek.api.answers.failovers import Examined, LeftVolume, ProjectFailover
from edgek.api.answers.projects import History, PointSummary
from edgek.client.console import Choice, Console, decide
from edgek.client.http import Client
from edgek.client.routes import failovers
from edgek.procedures import chooser
from edgek.procedures.failover.procedure import replica_copy
from edgek.procedures.replace import backups, copies
from edgek.procedures.replace.copies import Volume
from edgek.procedures.replace.new_host import NewHostOptions


def choose(
    client: Client,
    volumes: Sequence[Volume],
    history: History,
    replica: ProjectFailover | None,
    options: NewHostOptions,
    console: Console,
    *,
    has_waited: bool,
) -> copies.CopiesChoice:
    """Choose among a project's files, its backups and its item in a failover. Raises Undecided.

    If an earlier run has left it waiting, a replica that is away by now is no answer."""
    project, saved = history["project"], backups.in_history(history)
    is_open = has_waited and project not in options.points
    if is_open and replica is None and saved and chooser.is_good(chooser.newest(saved)):
        chosen = chooser.offer(
            [f"{project} has waited for the choice of a copy, and has no usable replica now."],
            {"the backup": chooser.best(saved, is_lost=True)},
            partial(decide, console, yes=options.yes, dry_run=options.dry_run),
            lambda point: chooser.with_point(project, point["name"]),
        )
        return copies.choose_named(project, volumes, saved, chosen["name"])
    choice = _choose(project, volumes, _points(history, replica), options, console)
    if replica is None or not choice.replicated:
        return choice
    backup = chooser.best(saved, is_lost=True) if saved and not choice.name else None
    others = [_taking(project, backup)] if backup else []
    name = replica_copy(replica, history)["name"]
    stating = () if project in options.points else ("--point", f"{project}={name}")
    if failovers.past_damage(
        client, options.old, replica, console, others, stating=stating, dry_run=options.dry_run
    ):
        return choice
    assert backup is not None
    return copies.choose_named(project, volumes, _points(history, replica), backup["name"])


def _taking(project: str, backup: PointSummary) -> Choice:
    command = chooser.with_point(project, backup["name"])
    return Choice("2", f"take the backup, {chooser.described(backup)}", command)


def undecided(
    volumes: Sequence[Volume], history: History, replica: ProjectFailover | None
) -> copies.CopiesChoice:
    """Return the choice for a project that waits. It keeps only its surviving files."""
    usual = copies.choose(volumes, _points(history, replica))
    return copies.CopiesChoice(usual.kept, [], [*usual.replicated, *usual.lost], {})


def as_absent(volume: LeftVolume) -> Volume:
    """Return a volume of which the new host has no files to go on from."""
    absent = Examined(changedAt=None, foundBytes=None, isKnownDisk=False, snapshots=[])
    return Volume(**volume, **absent)


def _points(history: History, replica: ProjectFailover | None) -> list[PointSummary]:
    replicas = [replica_copy(replica, history)] if replica else []
    return [*replicas, *backups.in_history(history)]


def _choose(
    project: str,
    volumes: Sequence[Volume],
    points: Sequence[PointSummary],
    options: NewHostOptions,
    console: Console,
) -> copies.CopiesChoice:
    if project in options.points:
        return copies.choose_named(project, volumes, points, options.points[project])
    ask = partial(decide, console, yes=options.yes, dry_run=options.dry_run)
    return copies.choose_asking(project, volumes, points, ask)
