"""Starts a site again on a bare host, with only its recovery kit and its backup.

Up to the objects, which are created at once, a second run repeats or continues each step. After
them, it only finishes: the projects' homes, the wait for the services, and the BackupSchedules.
From the first change to the last, `edgek status` names the command (`unfinished.py`).

A project whose backup nobody has chosen is left out, and the restore stays unfinished until a later
run adds it. Its backups are of the old cluster, so the new one removes none of them.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from pathlib import Path

from edgek.api.document import Doc
from edgek.api.kinds.backupschedule import FOLDERS
from edgek.api.stored import project_record
from edgek.client.console import Console, Undecided, decide, say_lines
from edgek.client.failure import Failure
from edgek.client.following import poll
from edgek.client.http import Client
from edgek.client.routes import cluster, projects
from edgek.client.routes.backups import RepositoryAccess
from edgek.client.watching import Deadline
from edgek.procedures import chooser
from edgek.procedures.backups import homes, repository, saved_projects, sending, survivors
from edgek.procedures.backups.archive import Backup
from edgek.procedures.backups.repository import Repository
from edgek.procedures.homes import home
from edgek.procedures.kit import kit_plan, kit_point, site, unfinished
from edgek.procedures.kit.kits import Kit
from edgek.procedures.kit.probing import Agree
from edgek.storage.backup import new_host

CLAIM = "PersistentVolumeClaim"
POLL_S = 0.5
FAILING_S = 120.0  # A service may fail for a while, until the database beside it has started.
_AWAITED = {
    CLAIM: "persistentvolumeclaims",
    "Deployment": "deployments",
    "StatefulSet": "statefulsets",
}


@dataclass(frozen=True)
class KitRestoreOptions:
    path: str
    saved_kit: Kit  # as it was read from there, which a pipe allows only once
    address: str | None = None  # It takes the place of the kit's, as do the `credentials`.
    credentials: str | None = None
    point: str | None = None
    moves: dict[str, str] = field(default_factory=dict)
    surviving: str | None = None  # "keep" or "replace"
    partial: bool = False
    bytes_per_s: int = 0
    points: Mapping[str, str] = field(default_factory=dict)  # for single projects, by their names
    cluster: str = ""  # the one to go on from, if several of the site have run at the same time

    @cached_property
    def kit(self) -> Kit:
        folder = self.credentials
        given = site.trimmed(repository.given_credentials(folder)) if folder else {}
        address = repository.address_of(self.address or self.saved_kit.repository)
        return self.saved_kit._replace(
            repository=address, secret={**self.saved_kit.secret, **given}
        )

    def arguments(self) -> list[str]:
        """Return the arguments that repeat this restore from any directory."""
        options = {
            "--kit": os.path.abspath(self.path),
            "--repository": self.address and repository.address_of(self.address),
            "--credentials": self.credentials and os.path.abspath(self.credentials),
            "--point": self.point,
            "--cluster": self.cluster,
            "--surviving": self.surviving,
            "--bandwidth": self.bytes_per_s,
        }
        words = [word for flag, value in options.items() if value for word in (flag, str(value))]
        for old, new in self.moves.items():
            words += ("--folder", f"{old}={new}")
        for project, point in self.points.items():
            words += ("--point", f"{project}={point}")
        return [*words, "--partial"] if self.partial else words


@dataclass(frozen=True)
class KitRestorePlan:
    options: KitRestoreOptions
    source: Repository
    target: home.HomeHost
    backup: Backup  # as the repository has it
    is_begun: bool  # An earlier run has created the objects.
    steps: kit_plan.Steps
    added: Sequence[kit_plan.Steps] = ()  # for each project that an earlier run has left out
    refusals: Mapping[str, Undecided] = field(default_factory=dict)  # of those that this one does

    def lines(self) -> list[str]:
        lines = [line for steps in self.added or [self.steps] for line in steps.lines]
        return lines + [f"{name} is left out until its backup is chosen." for name in self.refusals]


def require_access(
    client: Client, options: KitRestoreOptions, console: Console, agree: Agree
) -> None:
    """Make the repository readable, without which there is no plan. Raises Failure."""
    kit_point.require_access(client, options.kit, _this_agent(client)["node"], console, agree)


def plan(
    client: Client, options: KitRestoreOptions, console: Console, *, yes: bool, dry_run: bool
) -> KitRestorePlan:
    """Raises Failure."""
    kit, here = options.kit, _this_agent(client)
    access = RepositoryAccess(
        address=kit.repository, secret=kit.secret, bytes_per_s=options.bytes_per_s
    )
    source = Repository(client, access, console)
    # A run that was killed at its very end has already started this cluster's backups.
    is_unfinished = unfinished.is_marked(client)
    ignored_cluster = here["cluster"] if is_unfinished else ""
    choose = partial(kit_point.choose, kit, source, options.point, ignored_cluster)
    choice = choose(options.cluster)
    if any(point["cluster"] == here["cluster"] for point in (choice.point, *choice.rivals)):
        hint = "`edgek project restore PROJECT` puts a project back, and `edgek status` helps"
        raise Failure("nothing was changed: this host is in the cluster that made the backup", hint)
    ask = partial(decide, console, yes=yes, dry_run=dry_run)
    if choice.rivals:
        options = replace(options, cluster=kit_point.choose_cluster(choice, ask))
        choice = choose(options.cluster)
    with ExitStack() as stack:  # This host needs no login that would have to stay open.
        target = home.this_host(stack, here["node"], console)
    due = saved_projects.with_data(choice.backup)
    chooser.require_known(options.points, due, "in the backup")
    if is_begun := _has_objects_of(client, choice.backup, here):
        due = [name for name in due if is_unfinished and not site.every(client, CLAIM, name)]
    choice, refusals = kit_point.past_doubts(choice, due, options.points, ask)
    kit_plan.require_folders(options.moves, choice.backup)
    make = partial(kit_plan.make, client, target, moves=options.moves, surviving=options.surviving)
    rest = _part(choice, saved_projects.without(choice.backup, refusals))
    if not is_begun:
        if refusals and not _has_projects(rest.backup):
            raise chooser.refused(refusals)
        return KitRestorePlan(options, source, target, rest.backup, False, make(rest), (), refusals)
    steps = _remaining_steps(client, target, rest.backup, options.moves)
    added = [make(_only(choice, name), project=name) for name in due if name not in refusals]
    return KitRestorePlan(options, source, target, rest.backup, True, steps, added, refusals)


def _part(choice: kit_point.PointChoice, part: Backup) -> kit_point.PointChoice:
    """Return the choice with only those projects that this part of its backup has."""
    names = saved_projects.with_data(part)
    older = {name: origin for name, origin in choice.older.items() if name in names}
    return choice._replace(backup=part, older=older)


def _only(choice: kit_point.PointChoice, project: str) -> kit_point.PointChoice:
    """Return the choice for one project, with the id and the time of its own backup."""
    origin, part = choice.older.get(project, choice), saved_projects.only(choice.backup, project)
    return kit_point.PointChoice(origin.point, replace(part, header=origin.backup.header), [])


def _has_projects(found: Backup) -> bool:
    namespaces = {
        doc["metadata"]["namespace"] for doc in found.objects if doc["kind"] in home.KINDS
    }
    return bool(namespaces - {project_record.NAMESPACE})


def run(client: Client, plan: KitRestorePlan, console: Console) -> list[str]:
    """Return a sentence for each part that a partial restore has gone without. Raises Failure,
    but leaves it to the caller to raise the plan's refusals."""
    options, unread = plan.options, list[str]()
    if plan.is_begun:
        homes.prepare_all(client, plan.target, _due(plan.steps.homes), console)
    else:
        unfinished.mark(client, plan.target.node, options.arguments())
        sending.send_authority(client, plan.steps.backup)
    for steps in plan.added if plan.is_begun else [plan.steps]:
        unread += _carry_out(client, plan, steps, console)
    unfinished.note_left_out(client, plan.refusals)
    problems = _await_projects(client, console)
    is_changed = options.kit != options.saved_kit
    say_lines(console, resume_backups(client, plan.backup, options.kit, is_changed=is_changed))
    if not plan.refusals:
        unfinished.clear(client)
    plans = [each for steps in (plan.steps, *plan.added) for each in steps.homes]
    say_lines(console, _last_lines(client, plans))
    if problems:
        message = "\n  ".join(["the restore has ended, but these are not ready", *problems])
        raise Failure(message, "`edgek status` says what each needs")
    return unread


def _this_agent(client: Client) -> Doc:
    client.require_socket("restore --kit", "run it on the bare host")
    try:
        return cluster.get(client, "cluster")
    except Failure as failure:
        if failure.reason == "Forbidden":
            raise Failure(failure.message, "run this command with sudo") from None
        if failure.reason == "ServiceUnavailable":
            hint = f"install it, without --join or --sample: sudo {sys.argv[0]} install"
            raise Failure("edgek does not run on this host", hint) from None
        raise


def _schedules(found: Backup) -> list[Doc]:
    return [doc for doc in found.objects if doc["kind"] == kit_plan.SCHEDULE]


def _has_objects_of(client: Client, found: Backup, here: Doc) -> bool:
    """Return whether an earlier run has created the objects, among which is a schedule's Secret."""
    present = set(map(site.name_of, site.every(client, "Secret", site.SECRETS)))
    has_secret = any(doc["spec"]["secretRef"]["name"] in present for doc in _schedules(found))
    return has_secret and here["caFingerprint"] == kit_point.site_of(found)


def _carry_out(
    client: Client, plan: KitRestorePlan, steps: kit_plan.Steps, console: Console
) -> list[str]:
    """The grants come before the data, which is then fetched to its folders' own disks."""
    found, project, is_partial = steps.backup, steps.project, plan.options.partial
    for survivor in steps.aside:
        survivors.set_aside(survivor)
    homes.prepare_all(client, plan.target, steps.homes, console)
    expected = sending.send_objects(client, found, project, steps.moves, None)
    sent = sending.fetch_data(client, found, expected, plan.source, console, partial=is_partial)
    done = sending.send_objects(client, found, project, steps.moves, sent)
    say_lines(console, (f"Warning: {warning}" for warning in sent.unread))
    say_lines(console, sending.result_lines(found, done, project, dry_run=False))
    return sent.unread


def _remaining_steps(
    client: Client, target: home.HomeHost, found: Backup, moves: dict[str, str]
) -> kit_plan.Steps:
    """Plan what the projects still lack, at the folders that the earlier run has recorded."""
    head = {"apiVersion": "v1", "kind": "Secret"}
    records = [head | doc for doc in site.every(client, "Secret", site.SECRETS)]
    others = [doc for doc in found.objects if doc["kind"] != "Secret"]
    present = Backup(found.header, found.authority, others + records, [], found.volumes, [])
    recorded = homes.records(present)
    data = [
        each
        for each in new_host.data_of(found.objects, found.volumes, moves)
        if each.project in recorded
        and Path(each.path()).is_relative_to(recorded[each.project].folder)
    ]
    plans = homes.plan_all(target, present, data, recorded).plans
    begun = "This host has the site's objects already. No data is restored, only what is left."
    lines = [begun, *(line for plan in _due(plans) for line in plan.lines)]
    return kit_plan.Steps(found, {}, plans, [], lines)


def _due(plans: Sequence[home.HomePlan]) -> list[home.HomePlan]:
    return [plan for plan in plans if plan.request.files or plan.root_commands]


def _await_projects(client: Client, console: Console) -> list[str]:
    """Wait until the data is in place and the services run. Return what keeps failing."""
    waiting = [
        (plural, doc["metadata"]["namespace"], site.name_of(doc))
        for kind, plural in _AWAITED.items()
        for doc in site.every(client, kind)
    ]

    def read() -> dict[tuple[str, str, str], Doc]:
        verdicts = {key: site.verdict(client, *key) for key in waiting}
        return {key: each for key, each in verdicts.items() if not _is_up(client, key[1], each)}

    patience = Deadline(FAILING_S)
    try:
        for verdicts in poll(read, every_s=POLL_S):
            waiting = list(verdicts)
            lines = [f"{key[1]}/{key[2]}: {each['reason']}" for key, each in verdicts.items()]
            if any(each["state"] == "Settling" for each in verdicts.values()):
                patience = Deadline(FAILING_S)
            if not waiting or not patience.left_s:
                break
            console.progress(lines)
    finally:
        console.progress(())
    return lines


def _is_up(client: Client, project: str, verdict: Doc) -> bool:
    """A service that was rolled back is Unsettled, even when its earlier version is ready."""
    if verdict.get("rolledBack"):
        return not projects.readiness(client, project)["unready"]
    return bool(verdict["state"] == "Settled")


def resume_backups(client: Client, found: Backup, kit: Kit, *, is_changed: bool) -> list[str]:
    """Create the backup's schedules. They remove only points of this cluster, which has a new id,
    so they harm neither the old points nor old hosts that still write to the repository.

    They do not wait for a project that is not ready. If its data is missing here, the new points
    lack it, and so the kit still takes it from an old one."""
    present = set(map(site.name_of, site.every(client, kit_plan.SCHEDULE)))
    lines = []
    for doc in _schedules(found):
        name, spec = site.name_of(doc), dict(doc["spec"])
        if name == kit.schedule and is_changed:
            spec["repository"] = kit.repository
            lines.append("The kit is out of date. For a new one, run: edgek protect --kit FILE")
            if name not in present:
                slot = site.Slot(kit.repository, name, None, spec["secretRef"]["name"], {})
                site.store_secret(client, slot, kit.secret)
        if name not in present:
            _create_schedule(client, doc, spec)
        elif not spec.get("suspend"):  # A restore by 2026.12.4 may have left it suspended.
            site.patch(client, kit_plan.SCHEDULE, "", name, {"spec": {"suspend": None}})
        if spec.get("suspend"):
            state = "were suspended, and stay so"
        elif name == kit.schedule:
            state = "go on, and keep the old site's points"
        else:
            state = "are tried again; `edgek status` says if this host cannot reach them"
        lines.append(f"The backups to {spec['repository']} {state}.")
    return lines


def _create_schedule(client: Client, saved: Doc, spec: Doc) -> None:
    meta = saved["metadata"]
    marks = {FOLDERS: meta.get("annotations", {}).get(FOLDERS, "false")}
    meta = {"name": meta["name"], "labels": meta.get("labels", {}), "annotations": marks}
    head = {"apiVersion": saved["apiVersion"], "kind": saved["kind"]}
    site.create(client, {**head, "metadata": meta, "spec": spec})


def _last_lines(client: Client, plans: Sequence[home.HomePlan]) -> list[str]:
    stopped = {
        doc["metadata"]["namespace"]
        for doc in site.every(client, "Deployment")
        if doc["spec"].get("replicas") == 0
    }
    lines = [
        f"To {'start' if plan.project in stopped else 'change'} {plan.project}: {plan.command}"
        for plan in plans
        if plan.command
    ]
    return [*lines, "To add a second host, run: edgek node add USER@HOST"]
