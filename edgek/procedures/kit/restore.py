"""`edgek restore --kit`: starts again on a bare host, with only the backup.

Up to the objects, which are created at once, a second run repeats or continues each step. After
them, it only finishes: the projects' homes, the wait for the services, and the BackupSchedules.
From the first change to the last, `edgek status` names the command (`unfinished.py`).
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

from edgek.api.document import Doc
from edgek.api.kinds.backupschedule import FOLDERS
from edgek.cli.backup.options import PARTIAL
from edgek.cli.console import Terminal
from edgek.cli.output.live import Live
from edgek.cli.projects.common import confirm, say
from edgek.client.backups import Access
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.watching import Deadline
from edgek.procedures.backups import homes, repository, sending, survivors
from edgek.procedures.backups.archive import Backup
from edgek.procedures.backups.repository import Repository
from edgek.procedures.homes import home
from edgek.procedures.kit import kit_plan, kit_point, kits, site, unfinished
from edgek.procedures.kit.kits import Kit
from edgek.storage.backup import new_host

POLL_S = 0.5
FAILING_S = 120.0  # A service may fail for a while, until the database beside it has started.
_AWAITED = {
    "PersistentVolumeClaim": "persistentvolumeclaims",
    "Deployment": "deployments",
    "StatefulSet": "statefulsets",
}


class Wishes(NamedTuple):
    """The command's options."""

    point: str | None
    moves: dict[str, str]
    surviving: str | None
    partial: bool
    dry_run: bool
    yes: bool
    bytes_per_s: int


def restore(file: str, address: str | None, credentials: str | None, wishes: Wishes) -> None:
    """`address` and `credentials` take the place of the kit's. Raises Failure."""
    original = kits.read(Path(file))
    given = site.trimmed(repository.given_credentials(credentials)) if credentials else {}
    kit = original._replace(
        repository=repository.address_of(address or original.repository),
        secret={**original.secret, **given},
    )
    here = _this_agent()
    node = here["node"]
    agree = partial(_agree, wishes)
    kit_point.require_access(kit, node, agree)
    source = Repository(
        Client(), Access("", kit.repository, kit.secret, wishes.bytes_per_s), Terminal()
    )
    # A run that was killed at its very end has already started this cluster's backups.
    ignored_cluster = here["cluster"] if unfinished.is_marked() else ""
    choice = kit_point.choose(kit, source, wishes.point, ignored_cluster)
    if choice.point["cluster"] == here["cluster"]:
        hint = "`edgek project restore PROJECT` puts a project back, and `edgek status` helps"
        raise Failure("nothing was changed: this host is in the cluster that made the backup", hint)
    unread = list[str]()
    with ExitStack() as stack:
        target = home.this_host(stack, node, Terminal())
        if _has_objects_of(choice.backup, here):
            plans = _finish_homes(target, choice.backup, wishes)
        else:
            plan = kit_plan.make(target, choice, wishes.moves, wishes.surviving)
            agree(plan.lines)
            unfinished.mark(node, _arguments(file, address, credentials, wishes))
            _carry_out(target, plan, source, unread if wishes.partial else None)
            plans = plan.homes
    problems = _await_projects()
    say(resume_backups(choice.backup, kit, is_changed=kit != original))
    unfinished.clear()
    say(_last_lines(plans))
    if problems:
        message = "\n  ".join(["the restore has ended, but these are not ready", *problems])
        raise Failure(message, "`edgek status` says what each needs")
    if unread:
        raise SystemExit(PARTIAL)


def _arguments(
    file: str, address: str | None, credentials: str | None, wishes: Wishes
) -> list[str]:
    """Return the arguments that repeat this restore from any directory."""
    options = {
        "--kit": os.path.abspath(file),
        "--repository": address and repository.address_of(address),
        "--credentials": credentials and os.path.abspath(credentials),
        "--point": wishes.point,
        "--surviving": wishes.surviving,
        "--bandwidth": wishes.bytes_per_s,
    }
    words = [word for flag, value in options.items() if value for word in (flag, str(value))]
    for old, new in wishes.moves.items():
        words += ("--folder", f"{old}={new}")
    return [*words, "--partial"] if wishes.partial else words


def _this_agent() -> Doc:
    Client().require_socket("restore --kit", "run it on the bare host")
    try:
        return site.native("cluster")
    except Failure as failure:
        if failure.reason == "Forbidden":
            raise Failure(failure.message, "run this command with sudo") from None
        if failure.reason == "ServiceUnavailable":
            hint = f"install it, without --join or --sample: sudo {sys.argv[0]} install"
            raise Failure("edgek does not run on this host", hint) from None
        raise


def _agree(wishes: Wishes, lines: Iterable[str]) -> None:
    """Show the next changes, and ask. A dry run ends here."""
    say(lines)
    if wishes.dry_run:
        say(["Nothing was changed (dry run)."])
        raise SystemExit(0)
    confirm(yes=wishes.yes)


def _schedules(found: Backup) -> list[Doc]:
    return [doc for doc in found.objects if doc["kind"] == kit_plan.SCHEDULE]


def _has_objects_of(found: Backup, here: Doc) -> bool:
    """Return whether an earlier run has created the objects, among which is a schedule's Secret."""
    present = set(map(site.name_of, site.every("Secret", site.SECRETS)))
    has_secret = any(doc["spec"]["secretRef"]["name"] in present for doc in _schedules(found))
    return has_secret and here["caFingerprint"] == kit_point.site_of(found)


def _carry_out(
    target: home.Target, plan: kit_plan.Plan, source: Repository, unread: list[str] | None
) -> None:
    """The grants come before the data, which is then fetched to its folders' own disks."""
    found = plan.backup
    sending.send_authority(Client(), found)
    for survivor in plan.aside:
        survivors.set_aside(survivor)
    homes.prepare_all(Client(), target, plan.homes, Terminal())
    answer = sending.send_objects(Client(), found, None, plan.moves, None)
    sent = sending.fetch_data(
        Client(), found, answer, source, Terminal(), partial=unread is not None
    )
    done = sending.send_objects(Client(), found, None, plan.moves, sent)
    if unread is not None:
        unread += sent.unread
    say(f"Warning: {warning}" for warning in unread or ())
    say(sending.result_lines(found, done, None, dry_run=False))


def _finish_homes(target: home.Target, found: Backup, wishes: Wishes) -> list[home.Plan]:
    """Give the projects what they still lack, at the folders that the earlier run has recorded."""
    head = {"apiVersion": "v1", "kind": "Secret"}
    records = [head | doc for doc in site.every("Secret", site.SECRETS)]
    others = [doc for doc in found.objects if doc["kind"] != "Secret"]
    present = Backup(found.header, found.authority, others + records, [], found.volumes, [])
    projects = homes.records(present)
    data = [
        each
        for each in new_host.data_of(found.objects, found.volumes, wishes.moves)
        if each.project in projects
        and Path(each.path()).is_relative_to(projects[each.project].folder)
    ]
    plans = homes.plan_all(target, present, data, projects).plans
    due = [plan for plan in plans if plan.request.files or plan.root_commands]
    begun = "This host has the site's objects already. No data is restored, only what is left."
    _agree(wishes, [begun, *(line for plan in due for line in plan.lines)])
    homes.prepare_all(Client(), target, due, Terminal())
    return plans


def _await_projects() -> list[str]:
    """Wait until the data is in place and the services run. Return what keeps failing."""
    waiting = [
        (plural, doc["metadata"]["namespace"], site.name_of(doc))
        for kind, plural in _AWAITED.items()
        for doc in site.every(kind)
    ]
    live, patience = Live(), Deadline(FAILING_S)
    try:
        while True:
            verdicts = {key: site.verdict(*key) for key in waiting}
            waiting = [key for key in waiting if not _is_up(key[1], verdicts[key])]
            lines = [f"{key[1]}/{key[2]}: {verdicts[key]['reason']}" for key in waiting]
            if any(verdicts[key]["state"] == "Settling" for key in waiting):
                patience = Deadline(FAILING_S)
            if not waiting or not patience.left_s:
                return lines
            live.show(lines)
            time.sleep(POLL_S)
    finally:
        live.clear()


def _is_up(project: str, verdict: Doc) -> bool:
    """A service that was rolled back is Unsettled, even when its earlier version is ready."""
    if verdict.get("rolledBack"):
        return not site.native(f"projects/{project}/readiness")["unready"]
    return bool(verdict["state"] == "Settled")


def resume_backups(found: Backup, kit: Kit, *, is_changed: bool) -> list[str]:
    """Create the backup's schedules. They remove only points of this cluster, which has a new id,
    so they harm neither the old points nor old hosts that still write to the repository.

    They do not wait for a project that is not ready. If its data is missing here, the new points
    lack it, and so the kit still takes it from an old one."""
    present = set(map(site.name_of, site.every(kit_plan.SCHEDULE)))
    lines = []
    for doc in _schedules(found):
        name, spec = site.name_of(doc), dict(doc["spec"])
        if name == kit.schedule and is_changed:
            spec["repository"] = kit.repository
            lines.append("The kit is out of date. For a new one, run: edgek protect --kit FILE")
            if name not in present:
                slot = site.Slot(kit.repository, name, None, spec["secretRef"]["name"], {})
                site.store_secret(slot, kit.secret)
        if name not in present:
            _create_schedule(doc, spec)
        elif not spec.get("suspend"):  # A restore by 2026.12.4 may have left it suspended.
            site.patch(kit_plan.SCHEDULE, "", name, {"spec": {"suspend": None}})
        if spec.get("suspend"):
            state = "were suspended, and stay so"
        elif name == kit.schedule:
            state = "go on, and keep the old site's points"
        else:
            state = "are tried again; `edgek status` says if this host cannot reach them"
        lines.append(f"The backups to {spec['repository']} {state}.")
    return lines


def _create_schedule(saved: Doc, spec: Doc) -> None:
    meta = saved["metadata"]
    marks = {FOLDERS: meta.get("annotations", {}).get(FOLDERS, "false")}
    meta = {"name": meta["name"], "labels": meta.get("labels", {}), "annotations": marks}
    head = {"apiVersion": saved["apiVersion"], "kind": saved["kind"]}
    site.create({**head, "metadata": meta, "spec": spec})


def _last_lines(plans: Sequence[home.Plan]) -> list[str]:
    stopped = {
        doc["metadata"]["namespace"]
        for doc in site.every("Deployment")
        if doc["spec"].get("replicas") == 0
    }
    lines = [
        f"To {'start' if plan.project in stopped else 'change'} {plan.project}: {plan.command}"
        for plan in plans
        if plan.command
    ]
    return [*lines, "To add a second host, run: edgek node add USER@HOST"]
