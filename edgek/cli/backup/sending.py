"""The steps of a restore: sends a backup's keys, images and volumes, and then its objects.

The objects are created last and in one transaction. Until then the host stays empty, so a restore
that was interrupted can be run again. It continues with what the agent has kept.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import IO
from urllib.parse import urlencode

from edgek.api.document import Doc
from edgek.cli.backup import archive, common
from edgek.cli.backup.archive import Backup
from edgek.cli.backup.repository import Repository
from edgek.cli.cluster import common as cluster
from edgek.cli.cluster.join import UNREACHABLE, watching_folder_of
from edgek.cli.output import formats as output
from edgek.client.failure import Failure, printable
from edgek.client.http import Client
from edgek.storage.offsite import layout
from edgek.util.humanize import counted

RESTART_S = 120.0


def report(
    found: Backup, plan: Doc, namespace: str | None, unread: list[str], *, dry_run: bool
) -> None:
    gaps = [gap for name, gap in common.gaps(found).items() if name in plan["volumes"]]
    left_out = common.left_out(found, namespace)
    gaps += (f"in this backup, {place['message']}" for place in left_out)
    for warning in (*plan["warnings"], *gaps, *common.lacks(found, namespace), *unread):
        sys.stderr.write(printable(f"Warning: {warning}\n"))
    lines = result_lines(found, plan, namespace, dry_run=dry_run)
    if namespace is None and not dry_run:
        lines.append(
            "To add the other hosts, run `edgek token create` here and `edgek join` there."
        )
    output.write(printable("\n".join(lines) + "\n"))


def result_lines(found: Backup, plan: Doc, namespace: str | None, *, dry_run: bool) -> list[str]:
    left_out = common.left_out(found, namespace)
    lines = [f"{name} exists and is left as it is" for name in plan["kept"]]
    lines.append(
        f"{'would restore' if dry_run else 'restored'} {counted(plan['created'], 'object')}, "
        f"{counted(len(plan['images']), 'image')} and {counted(len(plan['volumes']), 'volume')} "
        f"of {found.header['created']} on node {plan['node']}"
        + f", without the data of {counted(len(left_out), 'place')}"
        * bool(left_out)
    )
    lines += [*plan.get("notes", ()), *_access(plan, namespace)]
    lines += (
        f"the path {item['path']} of node {item['node']} is left to you: "
        f"`restic restore {item['snapshot']} --target DIR` fetches it"
        for item in found.header.get("paths", ())
        if not namespace or any(place["savedAsPath"] for place in left_out)
    )
    return lines


def _access(plan: Doc, namespace: str | None) -> Iterator[str]:
    if users := plan.get("users"):
        yield f"These users have access again, even if revoked since the backup: {', '.join(users)}"
        yield "To revoke one, run `edgek user revoke NAME`."
    for name, subjects in plan.get("bindings", {}).items():
        undo = f"edgek delete rolebinding {name} -n {namespace}"
        yield f"RoleBinding {name} gives {', '.join(subjects)} access again; to end that: {undo}"


def send_objects(
    found: Backup,
    namespace: str | None,
    staged: dict[str, str],
    moves: dict[str, str],
    *,
    dry_run: bool,
) -> Doc:
    request = {
        "namespace": namespace or "",
        "volumes": dict.fromkeys((v["name"] for v in found.volumes), "") if dry_run else staged,
        "backups": {item["name"]: item["snapshot"] for item in found.volumes if dry_run},
        "images": found.images,
        "moves": moves,
        "authority": found.authority["certificate"],
    }
    lines = (json.dumps(doc).encode() + b"\n" for doc in (request, *found.objects))
    return _upload("backup/objects" + ("?dryRun=All" if dry_run else ""), lines)


def send_authority(found: Backup) -> None:
    """Give the host the backup's CA, and wait for the restart of its agent."""
    with closing(Client()) as client, watching_folder_of(client.path) as wait:
        if not cluster.post(client, "backup/authority", found.authority)["restarting"]:
            return
        deadline = time.monotonic() + RESTART_S
        client.wait_closed(RESTART_S)
        while time.monotonic() < deadline:
            try:
                cluster.get(client, "cluster")
                return
            except Failure as failure:
                if failure.reason not in UNREACHABLE:
                    raise
            wait(1.0)
    raise Failure(
        "the agent has not restarted with the backup's keys",
        "start it (see journalctl -u edgek), and run this command again",
    )


def take_finished(found: Backup, plan: Doc, is_off_site: bool) -> tuple[dict[str, str], list[str]]:
    """Take the volumes and images that an earlier attempt has finished out of the plan, and return
    them."""
    begun, staged = plan.get("begun", {}), {}
    for item in (item for item in found.volumes if item["name"] in begun):
        what = f"volume {common.volume_name(item)}"
        if copy := begun[item["name"]]:
            staged[item["name"]], text = copy, f"{what} is complete from an earlier attempt"
            del plan["volumes"][item["name"]]
        else:
            text = f"continuing {what}" + " (restic before 0.17 begins it again)" * is_off_site
        sys.stderr.write(printable(f"{text}\n"))
    imported = [path for path in plan["images"] if path in plan.get("imported", ())]
    plan["images"] = [path for path in plan["images"] if path not in imported]
    return staged, imported


def send_data(found: Backup, plan: Doc, plain: IO[bytes], bytes_per_s: int) -> dict[str, str]:
    """Return the name of the copy that the agent has made of each volume."""
    images = {item["path"]: item for item in found.images if item["path"] in plan["images"]}
    volumes = {item["path"]: item for item in found.volumes if item["name"] in plan["volumes"]}
    staged = {}
    for path, chunks in archive.streams(plain):
        if item := images.get(path):
            what = f"image {item['name']}"
            data = common.transfer(what, chunks, bytes_per_s, item["sizeBytes"])
            _upload(f"images?{urlencode({'name': item['name']})}", data)
        elif item := volumes.get(path):
            what, name = f"volume {common.volume_name(item)}", item["name"]
            place = {"volume": name, "backup": item["snapshot"], "directory": plan["volumes"][name]}
            data = common.transfer(what, chunks, bytes_per_s, item["sizeBytes"])
            staged[name] = _upload(f"backup/volumes?{urlencode(place)}", data)["copy"]
    return staged


def fetch_data(
    found: Backup, plan: Doc, source: Repository, unread: list[str] | None
) -> dict[str, str]:
    """As `send_data`. With `unread`, what cannot be read is noted there and left out."""

    @contextmanager
    def reading(what: str) -> Iterator[None]:
        try:
            yield
        except Failure as failure:
            message = f"nothing was restored: {what}: {failure.message}"
            if failure.reason in UNREACHABLE:  # The agent is gone; the repository may well have it.
                raise Failure(message, failure.hint) from None
            if unread is None:
                hints = failure.hint, "try again or another --point, or add --partial to go without"
                raise Failure(message, "; ".join(filter(None, hints))) from None
            unread.append(f"{what} is not restored: {failure.message}")

    staged, wanted, plan["images"] = dict[str, str](), plan["images"], []
    for item in (item for item in found.volumes if item["name"] in plan["volumes"]):
        with reading(f"the volume {common.volume_name(item)}"):
            staged[item["name"]] = source.fetch(item, plan["volumes"][item["name"]])
    for item in (item for item in found.images if item["path"] in wanted):
        with reading(what := f"image {item['name']}"):
            data = source.file(what, item["snapshot"], layout.IMAGE)
            _upload(f"images?{urlencode({'name': item['name']})}", data)
            plan["images"].append(item["path"])
    return staged


def _upload(path: str, chunks: Iterator[bytes]) -> Doc:
    with closing(Client()) as client:
        return client.upload(f"{cluster.BASE}/{path}", chunks).json()
