"""Gives a backup's projects their folders, files and grants on this host (`projects/home.py`)."""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from edgek.api import project_record
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds import persistentvolumeclaim as pvc
from edgek.api.project_record import ProjectRecord
from edgek.backup import new_host
from edgek.backup.new_host import Data
from edgek.cli.backup.archive import Backup
from edgek.cli.client.http import Client
from edgek.cli.failure import Failure, printable
from edgek.cli.projects import common, home
from edgek.document import Doc

_WORKLOADS = ("Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob")


def with_moved_records(found: Backup, moves: Mapping[str, str]) -> Backup:
    if not moves:
        return found
    return replace(
        found, objects=[dict(new_host.with_moved_record(d, moves)) for d in found.objects]
    )


def records(found: Backup) -> dict[str, ProjectRecord]:
    """Return the records of the projects that were applied from a folder."""
    every = filter(None, map(new_host.record_in, found.objects))
    return {record.project: record for record in every if record.folder}


def plans(
    target: home.Target, found: Backup, data: Sequence[Data], untouched: Collection[str]
) -> Iterator[home.Plan]:
    """Plan each project's home. The `untouched` ones keep the files that are there. A folder
    without a record gets only its grant. Raises Failure."""
    recorded = records(found)
    for name, record in sorted(recorded.items()):
        own = [each for each in data if each.project == name and each.folder]
        yield _plan(target, found, record, own, replaces=name not in untouched)
    others = [each for each in data if each.folder and each.project not in recorded]
    for name, top in sorted({(each.project, each.granted) for each in others}):
        own = [each for each in others if (each.project, each.granted) == (name, top)]
        record = ProjectRecord(name, top, {}, {}, (), {}, {}, by_administrator=True)
        plan = _plan(target, found, record, own, replaces=False)
        yield plan._replace(command="")


def _plan(
    target: home.Target,
    found: Backup,
    record: ProjectRecord,
    data: Sequence[Data],
    *,
    replaces: bool,
) -> home.Plan:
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


def write_files(found: Backup, done: Doc, namespace: str | None, moves: Mapping[str, str]) -> None:
    """After a restore without a kit, write the files that the projects' folders lack. That restore
    asks nothing, so it replaces no file and gives no grant."""
    recorded = records(found)
    if Client().remote or not recorded:
        return
    data = new_host.data_of(found.objects, found.volumes, moves)
    for name, record in sorted(recorded.items()):
        own = [each for each in data if each.project == name]
        is_filled = any(each.volume in done["volumes"] for each in own)
        is_new = is_filled or str(project_record.key_of(name)) not in done["kept"]
        if namespace not in (None, name) or not is_new:
            continue
        try:
            _write_lacking(found, record, [each for each in own if each.folder], done["node"])
        except Failure as failure:
            warning = f"the Compose files of {name} were not written: {failure.message}"
            sys.stderr.write(printable(f"Warning: {warning}\n"))


def _write_lacking(found: Backup, record: ProjectRecord, data: Sequence[Data], node: str) -> None:
    target = home.Target(node, None)
    plan = _plan(target, found, record, data, replaces=False)
    if not plan.request.files:
        return
    if not record.by_administrator:
        raise Failure(f"{record.author or 'somebody'} applied them, who is no administrator")
    home.prepare(target, plan._replace(root_commands=[]))
    common.say([f"wrote {', '.join(sorted(plan.request.files))} into {plan.path}"])
