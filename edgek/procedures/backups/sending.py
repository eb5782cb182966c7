"""The steps of a restore: sends a backup's keys, images and volumes, and then its objects.

The objects are created last and in one transaction. Until then the host stays empty, so a restore
that was interrupted can be run again. It continues with what the agent has kept.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from edgek.api.answers.backups import Restoration
from edgek.client.console import Console
from edgek.client.failure import UNREACHABLE, Failure, tolerating
from edgek.client.following import poll
from edgek.client.http import Client
from edgek.client.routes import backups, cluster
from edgek.client.watching import Deadline
from edgek.procedures.backups import age, archive, omissions
from edgek.procedures.backups.archive import Backup, BackupFile
from edgek.procedures.backups.repository import Repository
from edgek.storage.offsite import layout
from edgek.util.humanize import counted

RESTART_S = 120.0


class Sent(NamedTuple):
    """The data that the agent has for a restore."""

    staged: dict[str, str]  # the name of each volume's copy
    images: list[str]  # their paths in the backup
    unread: list[str]  # a sentence for each volume and image that the restore goes without


def warnings(found: Backup, plan: Restoration, namespace: str | None) -> list[str]:
    gaps = [gap for name, gap in omissions.gaps(found).items() if name in plan["volumes"]]
    gaps += (
        f"in this backup, {place['message']}" for place in omissions.left_out(found, namespace)
    )
    return [*plan["warnings"], *gaps, *omissions.lacks(found, namespace)]


def result_lines(
    found: Backup, plan: Restoration, namespace: str | None, *, dry_run: bool
) -> list[str]:
    left_out = omissions.left_out(found, namespace)
    without = f", without the data of {counted(len(left_out), 'place')}" if left_out else ""
    lines = [f"{name} exists and is left as it is" for name in plan["kept"]]
    lines.append(
        f"{'would restore' if dry_run else 'restored'} {counted(plan['created'], 'object')}, "
        f"{counted(len(plan['images']), 'image')} and {counted(len(plan['volumes']), 'volume')} "
        f"of {found.header['created']} on node {plan['node']}{without}"
    )
    lines += [*plan.get("notes", ()), *_access(plan, namespace)]
    lines += (
        f"the path {item['path']} of node {item['node']} is left to you: "
        f"`restic restore {item['snapshot']} --target DIR` fetches it"
        for item in found.header.get("paths", ())
        if not namespace or any(place["savedAsPath"] for place in left_out)
    )
    return lines


def _access(plan: Restoration, namespace: str | None) -> Iterator[str]:
    if users := plan.get("users"):
        yield f"These users have access again, even if revoked since the backup: {', '.join(users)}"
        yield "To revoke one, run `edgek user revoke NAME`."
    for name, subjects in plan.get("bindings", {}).items():
        undo = f"edgek delete rolebinding {name} -n {namespace}"
        yield f"RoleBinding {name} gives {', '.join(subjects)} access again; to end that: {undo}"


def send_objects(
    client: Client, found: Backup, namespace: str | None, moves: dict[str, str], sent: Sent | None
) -> Restoration:
    """Create the objects, with the data that was `sent`. Without that, it is a dry run."""
    request = {
        "namespace": namespace or "",
        "volumes": sent.staged if sent else {item["name"]: "" for item in found.volumes},
        "backups": {} if sent else {item["name"]: item["snapshot"] for item in found.volumes},
        "images": found.images,
        "moves": moves,
        "authority": found.authority["certificate"],
    }
    answer = backups.restore_objects(client, request, found.objects, dry_run=sent is None)
    if sent:
        answer["images"] = sent.images
    return answer


def send_authority(client: Client, found: Backup) -> None:
    """Give the host the backup's CA, and wait for the restart of its agent."""
    if not backups.replace_authority(client, found.authority):
        return
    deadline = Deadline(RESTART_S)
    if not (client.wait_closed(RESTART_S) and any(poll(lambda: _is_back(client), deadline))):
        raise Failure(
            "the agent has not restarted with the backup's keys",
            "start it (see journalctl -u edgek), and run this command again",
        )


def _is_back(client: Client) -> bool:
    """An absent agent is no Failure here, since this start may take longer than `poll` allows."""
    with tolerating(*UNREACHABLE):
        cluster.get(client, "cluster")
        return True
    return False


def _finished_earlier(
    found: Backup, plan: Restoration, console: Console, *, is_off_site: bool
) -> Sent:
    """Return the volumes and images that an earlier attempt has finished."""
    begun, staged = plan.get("begun", {}), {}
    for item in (item for item in found.volumes if item["name"] in begun):
        what = f"volume {omissions.volume_name(item)}"
        if copy := begun[item["name"]]:
            staged[item["name"]], text = copy, f"{what} is complete from an earlier attempt"
        else:
            text = f"continuing {what}"
            if is_off_site:
                text += " (restic before 0.17 begins it again)"
        console.note(text)
    return Sent(staged, [path for path in plan["images"] if path in plan.get("imported", ())], [])


def _due(
    found: Backup, plan: Restoration, sent: Sent
) -> tuple[list[archive.SavedVolume], list[archive.SavedImage]]:
    """Return the volumes and the images that the agent still needs."""
    names = plan["volumes"].keys() - sent.staged.keys()
    paths = {*plan["images"]} - {*sent.images}
    volumes = [item for item in found.volumes if item["name"] in names]
    return volumes, [item for item in found.images if item["path"] in paths]


def send_data(
    client: Client, found: Backup, plan: Restoration, source: BackupFile, console: Console
) -> Sent:
    """Send the volumes and images that the plan asks for from a file."""
    sent = _finished_earlier(found, plan, console, is_off_site=False)
    due_volumes, due_images = _due(found, plan, sent)
    volumes = {volume["path"]: volume for volume in due_volumes}
    images = {image["path"]: image for image in due_images}
    rate = source.bytes_per_s
    with age.decrypting(source.file, source.passphrase, source.name) as plain:
        for path, chunks in archive.streams(plain):
            if image := images.get(path):
                what = f"image {image['name']}"
                data = archive.transfer(console, what, chunks, rate, image["sizeBytes"])
                backups.import_image(client, image["name"], data)
                sent.images.append(path)
            elif item := volumes.get(path):
                what, name = f"volume {omissions.volume_name(item)}", item["name"]
                place = {"backup": item["snapshot"], "directory": plan["volumes"][name]}
                data = archive.transfer(console, what, chunks, rate, item["sizeBytes"])
                sent.staged[name] = backups.unpack_volume(client, data, volume=name, **place)
    return sent


def fetch_data(
    client: Client,
    found: Backup,
    plan: Restoration,
    source: Repository,
    console: Console,
    *,
    partial: bool,
) -> Sent:
    """As `send_data`, from a repository. With `partial`, what cannot be read is left out."""
    sent = _finished_earlier(found, plan, console, is_off_site=True)

    @contextmanager
    def reading(what: str) -> Iterator[None]:
        try:
            yield
        except Failure as failure:
            message = f"nothing was restored: {what}: {failure.message}"
            if failure.reason in UNREACHABLE:  # The agent is gone; the repository may well have it.
                raise Failure(message, failure.hint) from None
            if not partial:
                hints = failure.hint, "try again or another --point, or add --partial to go without"
                raise Failure(message, "; ".join(filter(None, hints))) from None
            sent.unread.append(f"{what} is not restored: {failure.message}")

    volumes, images = _due(found, plan, sent)
    for item in volumes:
        with reading(f"the volume {omissions.volume_name(item)}"):
            sent.staged[item["name"]] = source.fetch(item, plan["volumes"][item["name"]])
    for image in images:
        with reading(what := f"image {image['name']}"):
            data = source.file(what, image["snapshot"], layout.IMAGE)
            backups.import_image(client, image["name"], data)
            sent.images.append(image["path"])
    return sent
