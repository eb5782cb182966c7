"""Restores a backup from a file or a repository: all of it, one namespace, or one claim.

It replaces nothing, so it needs no consent. A file is checked whole before anything changes.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from edgek.api.answers.backups import Restoration
from edgek.api.document import Doc
from edgek.client import caller
from edgek.client.console import Console, Noting, Undecided, decide, say_lines
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes.backups import RepositoryAccess
from edgek.procedures import chooser
from edgek.procedures.backups import sending
from edgek.procedures.backups.archive import Backup, BackupFile
from edgek.procedures.backups.repository import Repository

CLAIM = "PersistentVolumeClaim"


@dataclass(frozen=True)
class BackupRestoreOptions:
    source: RepositoryAccess | BackupFile
    point: str | None = None  # of a repository, if not its newest
    namespace: str | None = None  # Without one, all is restored onto an empty host.
    claim: str | None = None  # of that namespace
    moves: dict[str, str] = field(default_factory=dict)  # the new path for each former folder
    partial: bool = False  # It goes on without what the repository cannot give.
    kept: Sequence[str] = ()  # the namespace's claims that go on from their folders on `node`
    node: str = ""
    points: Mapping[str, str] = field(default_factory=dict)  # for single projects, by their names


@dataclass(frozen=True)
class BackupRestorePlan:
    options: BackupRestoreOptions
    source: Repository | BackupFile
    backup: Backup  # as it is to be sent
    expected: Restoration
    refusals: Mapping[str, Undecided] = field(default_factory=dict)  # of the projects left out

    def lines(self) -> list[str]:
        namespace = self.options.namespace
        return sending.result_lines(self.backup, self.expected, namespace, dry_run=True)


def plan(
    client: Client,
    options: BackupRestoreOptions,
    console: Console,
    *,
    yes: bool = False,
    dry_run: bool = False,
) -> BackupRestorePlan:
    """Read the backup, and ask the agent what it would restore. Raises Failure."""
    from edgek.procedures.backups import homes  # These are slow to import.
    from edgek.storage.backup import new_host

    claim = options.claim and f"{options.namespace}/{options.claim}"
    source: Repository | BackupFile
    refusals = dict[str, Undecided]()
    if isinstance(options.source, RepositoryAccess):
        source = Repository(client, options.source, console)
        ask = partial(decide, console, yes=yes, dry_run=dry_run)
        if options.namespace or options.point:
            found = _read(source, options, claim, ask)
        else:
            found, refusals = _read_all(source, options, ask, dry_run=dry_run)
    else:
        source = options.source
        found = source.verified(console)
        # The header of an age file is random, so it tells the file from all others.
        header = hashlib.sha256(os.pread(source.file.fileno(), 256, 0)).hexdigest()
        found = replace(found, volumes=[{**item, "snapshot": header} for item in found.volumes])
    if not claim:
        say_lines(Noting(console), homes.move_warnings(found, options.moves, options.namespace))
    found = _only_claim(found, claim) if claim else homes.with_moved_records(found, options.moves)
    if refusals:
        options = replace(options, moves=homes.data_moves(found, options.moves))
    if options.kept:
        data = new_host.data_of(found.objects, found.volumes, {})
        kept = [it for it in data if it.project == options.namespace and it.claim in options.kept]
        found = homes.on_surviving_folders(found, kept, options.node)
    expected = sending.send_objects(client, found, options.namespace, options.moves, None)
    if claim and f"{CLAIM} {claim}" in expected["kept"]:
        hint = f"`edgek volume recover {claim}` gives it the data of a copy"
        raise Failure(f"the claim {claim} exists, and is left as it is", hint)
    return BackupRestorePlan(options, source, found, expected, refusals)


def _read(
    source: Repository, options: BackupRestoreOptions, claim: str | None, ask: chooser.Decide
) -> Backup:
    """Return the named point or the newest, or an earlier one that a person chooses for the
    namespace. Raises Undecided."""
    from edgek.procedures.backups import doubts  # It is slow to import.

    points = source.up_to(options.point, claim)
    found = source.contents(points[-1]["id"])
    if options.point or not options.namespace:
        return found
    command = partial(caller.current.again, "--point")
    point = doubts.earlier_point(options.namespace, points, found, ask, command, claim)
    return source.contents(point["id"]) if point else found


def _read_all(
    source: Repository, options: BackupRestoreOptions, ask: chooser.Decide, *, dry_run: bool
) -> tuple[Backup, dict[str, Undecided]]:
    """Return the newest point with each project from its chosen one, and the refusals of the
    projects that it goes without."""
    from edgek.procedures.backups import doubts, saved_projects  # These are slow to import.

    points = source.up_to(None, None)
    found = newest = source.contents(points[-1]["id"])
    projects = saved_projects.with_data(newest)
    chooser.require_known(options.points, projects, "in the backup")
    refusals = {}
    for project in projects:
        command = partial(chooser.with_point, project)
        if not dry_run:
            command = partial(_afterwards, saved_projects.only(newest, project), project, options)
        try:
            if project in options.points:
                point = doubts.stated_point(project, points, options.points[project])
            else:
                point = doubts.earlier_point(project, points, newest, ask, command) or points[-1]
        except Undecided as refusal:
            refusals[project] = refusal
            continue
        if point is not points[-1]:
            found = saved_projects.with_project(found, source.contents(point["id"]), project)
    return saved_projects.without(found, refusals), refusals


def _afterwards(own: Backup, project: str, options: BackupRestoreOptions, point: str) -> str:
    """Return the command that adds a project, once the host is no longer empty."""
    from edgek.procedures.backups import homes  # It is slow to import.

    words = ["--namespace", project, "--point", point]
    for old, new in homes.data_moves(own, options.moves).items():
        words += ["--folder", f"{old}={new}"]
    return caller.current.again(*words, without=["--point", "--folder"])


def show(plan: BackupRestorePlan, console: Console) -> None:
    """Report a dry run."""
    _report(plan, plan.expected, [], plan.lines(), console)


def run(client: Client, plan: BackupRestorePlan, console: Console) -> list[str]:
    """Bring the data, create the objects, and report. Raises Failure.

    Return a sentence for each volume and image that a partial restore has gone without."""
    from edgek.procedures.backups import homes  # It is slow to import.

    found, source, options = plan.backup, plan.source, plan.options
    if options.namespace is None:
        sending.send_authority(client, found)
    if isinstance(source, Repository):
        sent = sending.fetch_data(
            client, found, plan.expected, source, console, partial=options.partial
        )
    else:
        sent = sending.send_data(client, found, plan.expected, source, console)
    done = sending.send_objects(client, found, options.namespace, options.moves, sent)
    lines = sending.result_lines(found, done, options.namespace, dry_run=False)
    if options.namespace is None:
        lines.append(
            "To add the other hosts, run `edgek token create` here and `edgek join` there."
        )
    _report(plan, done, sent.unread, lines, console)
    if not (options.claim or client.remote):
        homes.write_files(found, done, options.namespace, options.moves, console)
    return sent.unread


def _report(
    plan: BackupRestorePlan,
    answer: Restoration,
    unread: list[str],
    lines: list[str],
    console: Console,
) -> None:
    namespace = plan.options.namespace
    for warning in (*sending.warnings(plan.backup, answer, namespace), *unread):
        console.note(f"Warning: {warning}")
    console.say("\n".join(lines))
    if namespace and any(name.startswith(f"{CLAIM} ") for name in answer["kept"]):
        console.note(
            f"The claims of {namespace} that exist keep their present data. To put that back, "
            f"choose a point in `edgek project history {namespace}`, and run "
            f"`edgek project restore {namespace} POINT`."
        )


def _only_claim(found: Backup, name: str) -> Backup:
    """The claim loses its owners, which are not restored. The agent picks its volume and class."""
    objects, claims = list[Doc](), list[Doc]()
    for doc in found.objects:
        meta = doc["metadata"]
        if not meta.get("namespace"):
            objects.append(doc)
        elif (doc["kind"], f"{meta['namespace']}/{meta['name']}") == (CLAIM, name):
            claims.append({**doc, "metadata": {**meta, "ownerReferences": []}})
    volumes = {claim["spec"].get("volumeName") for claim in claims}
    if not volumes.intersection(item["name"] for item in found.volumes):
        hint = f"`edgek volume recover {name}` lists the copies that have some"
        raise Failure(f"the backup of {found.header['created']} has no data of claim {name}", hint)
    return replace(found, objects=objects + claims, missing=[])
