"""Gives a backup's projects their folders, files and grants on this host."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from edgek.api.answers.backups import Restoration
from edgek.api.document import Doc
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds import persistentvolumeclaim as pvc
from edgek.api.stored import project_record
from edgek.api.stored.project_record import ProjectRecord
from edgek.client.console import Console, say_lines
from edgek.client.failure import INTERRUPTED, Failure
from edgek.client.http import Client
from edgek.procedures.backups.archive import Backup
from edgek.procedures.homes import home, portability
from edgek.projects.compose import needs
from edgek.storage.backup import new_host
from edgek.storage.backup.new_host import Data

_WORKLOADS = ("Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob")


def with_moved_records(found: Backup, moves: Mapping[str, str]) -> Backup:
    if not moves:
        return found
    return replace(
        found, objects=[dict(new_host.with_moved_record(d, moves)) for d in found.objects]
    )


def data_moves(found: Backup, moves: Mapping[str, str]) -> dict[str, str]:
    """Return the moves that concern a data folder of the backup. The agent refuses any other."""
    folders = [Path(each.folder) for each in new_host.data_of(found.objects, found.volumes, {})]
    return {old: new for old, new in moves.items() if any(f.is_relative_to(old) for f in folders)}


def on_surviving_folders(found: Backup, kept: Sequence[Data], node: str) -> Backup:
    """Leave these volumes out, so that their claims go on from the files that are on `node`."""
    docs = found.objects
    for data in kept:
        docs = list(map(dict, new_host.on_surviving_folder(docs, data, node)))
    names = {data.volume for data in kept}
    volumes = [item for item in found.volumes if item["name"] not in names]
    return replace(found, objects=docs, volumes=volumes)


def move_warnings(found: Backup, moves: Mapping[str, str], project: str | None = None) -> list[str]:
    """Warn of files that would mean other data after the `moves`. A restore is not refused for
    that, since the saved files cannot be edited, and the old disk may be gone."""
    own = (record for name, record in records(found).items() if project in (None, name))
    return [it.warning(each.project) for each in own for it in portability.obstacles(each, moves)]


def records(found: Backup) -> dict[str, ProjectRecord]:
    """Return the records of the projects that were applied from a folder."""
    every = filter(None, map(new_host.record_in, found.objects))
    return {record.project: record for record in every if record.folder}


class Homes(NamedTuple):
    plans: list[home.HomePlan]
    unwritten: dict[str, str]  # For each project whose files are not written, it says why.


def plan_all(
    target: home.HomeHost, found: Backup, data: Sequence[Data], untouched: Collection[str]
) -> Homes:
    """Plan each project's home. The `untouched` ones keep the files that are there. A folder
    without an administrator's record gets only its grant. Raises Failure."""
    recorded = records(found)
    trusted = {name: record for name, record in recorded.items() if record.by_administrator}
    homes = Homes([], {})
    for name, record in sorted(trusted.items()):
        own = [each for each in data if each.project == name and each.folder]
        homes.plans.append(_plan(target, found, record, own, replaces=name not in untouched))
    others = [each for each in data if each.folder and each.project not in trusted]
    for name, top in sorted({(each.project, each.granted) for each in others}):
        own = [each for each in others if (each.project, each.granted) == (name, top)]
        record = ProjectRecord(name, top, {}, {}, (), {}, {}, by_administrator=True)
        plan = _plan(target, found, record, own, replaces=False)
        homes.plans.append(plan._replace(command=""))
    for name in sorted(recorded.keys() - trusted.keys()):
        try:
            homes.plans.append(_plan_editors(target, found, recorded[name], homes.plans))
        except Failure as failure:
            homes.unwritten[name] = _unwritten(name, target.node, failure)
    return homes


def _plan_editors(
    target: home.HomeHost, found: Backup, record: ProjectRecord, others: Sequence[home.HomePlan]
) -> home.HomePlan:
    """Plan only the files of a record that no administrator made, in a folder that no other plan
    and no workload uses. It gets no grant, and no command that root would run. Raises Failure."""
    if not record.folder.isprintable():
        raise Failure(f"{record.folder!a} has an unprintable character.")
    workloads = (doc for doc in found.objects if doc["kind"] in _WORKLOADS)
    mounts = needs.mounts(workloads, needs.claim_paths(found.objects))
    used = [Path(mount.path) for mount in mounts]
    used += (Path(plan.path, name) for plan in others for name in ("", *plan.request.data))
    for path in used:
        if path.is_relative_to(record.folder) or Path(record.folder).is_relative_to(path):
            raise Failure(f"Its folder {record.folder} overlaps {path}, which is in use.")
    try:
        plan = home.plan(target, record, "", [])
    except ValueError:  # Nothing but its form was checked when the record was stored.
        raise Failure("Its record has a name or a value that no file can have.") from None
    if plan.path != record.folder:
        raise Failure(f"Its folder {record.folder} leads to {plan.path} on this host.")
    return plan._replace(command="")


def _unwritten(project: str, node: str, failure: Failure) -> str:
    return (
        f"The Compose files of {project}, which no administrator applied, are not written. "
        f"{failure.message.rstrip('.')}. It runs without them. To get them afterwards, name a new "
        f"folder: sudo edgek project move {project} {node}:PATH"
    )


def prepare_all(
    client: Client, target: home.HomeHost, plans: Sequence[home.HomePlan], console: Console
) -> None:
    """Carry out the plans. Raises Failure, but never because of an editor's files."""
    for plan in plans:
        try:
            say_lines(console, home.prepare(target, plan, client))
        except Failure as failure:
            if plan.request.is_trusted or failure.code == INTERRUPTED:
                raise
            say_lines(console, [f"Warning: {_unwritten(plan.project, plan.node, failure)}"])


def _plan(
    target: home.HomeHost,
    found: Backup,
    record: ProjectRecord,
    data: Sequence[Data],
    *,
    replaces: bool,
) -> home.HomePlan:
    def writes(name: str, state: str) -> bool:
        """A file that is inside a volume comes with that, and may be newer there."""
        is_data = any(Path(record.folder, name).is_relative_to(each.path()) for each in data)
        return bool(record.files) and not is_data and (replaces or state == "new")

    docs = [
        doc
        for doc in found.objects
        if doc["kind"] in _WORKLOADS and doc["metadata"]["namespace"] == record.project
    ]
    docs += (_claim(each) for each in data)
    disk = next((each.disk for each in data if each.disk), "")
    plan = home.plan(target, record, "", docs, former_disk=disk, writes=writes)
    if plan.path != record.folder:
        hint = f"add --folder {record.folder}={plan.path}"
        raise Failure(f"{record.folder} is a link to {plan.path} on this host", hint)
    return plan


def _claim(data: Data) -> Doc:
    marks = {pvc.FOLDER: data.folder, **({pv.ONLY: data.only} if data.only else {})}
    meta = {"name": data.claim, "namespace": data.project, "annotations": marks}
    return {"kind": pvc.PersistentVolumeClaim.KIND, "metadata": meta, "spec": {}}


def write_files(
    found: Backup,
    done: Restoration,
    namespace: str | None,
    moves: Mapping[str, str],
    console: Console,
) -> None:
    """After a restore without a kit, write the files that the projects' folders lack. That restore
    asks nothing, so it replaces no file and gives no grant."""
    recorded = records(found)
    if not recorded:
        return
    data = new_host.data_of(found.objects, found.volumes, moves)
    for name, record in sorted(recorded.items()):
        own = [each for each in data if each.project == name]
        is_filled = any(each.volume in done["volumes"] for each in own)
        is_new = is_filled or str(project_record.key_of(name)) not in done["kept"]
        if namespace not in (None, name) or not is_new:
            continue
        try:
            _write_lacking(
                found, record, [each for each in own if each.folder], done["node"], console
            )
        except Failure as failure:
            warning = f"the Compose files of {name} were not written: {failure.message}"
            console.note(f"Warning: {warning}")


def _write_lacking(
    found: Backup, record: ProjectRecord, data: Sequence[Data], node: str, console: Console
) -> None:
    if not record.by_administrator:
        raise Failure(f"{record.author or 'somebody'} applied them, who is no administrator")
    target = home.HomeHost(node, None)
    plan = _plan(target, found, record, data, replaces=False)
    if not plan.request.files:
        return
    home.prepare(target, plan._replace(root_commands=[]))
    say_lines(console, [f"wrote {', '.join(sorted(plan.request.files))} into {plan.path}"])
