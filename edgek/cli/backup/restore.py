"""`edgek restore`: reads a backup from a file, a repository or a recovery kit."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable
from dataclasses import replace
from typing import NamedTuple

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.backup import age, common, repository, sending
from edgek.cli.backup.archive import Backup
from edgek.cli.backup.repository import Repository
from edgek.client.failure import Failure, printable
from edgek.client.http import Client

CLAIM = "PersistentVolumeClaim"


class _Selection(NamedTuple):
    """What of a backup is restored, and how."""

    namespace: str | None
    claim: str | None  # as NAMESPACE/NAME
    moves: dict[str, str]
    dry_run: bool


def _moves(_context: click.Context, _option: click.Parameter, words: list[str]) -> dict[str, str]:
    pairs = [word.partition("=/") for word in words]
    if not all(old.startswith("/") and sign for old, sign, _ in pairs):
        raise click.BadParameter("expected OLD=NEW with two absolute paths")
    return {os.path.normpath(old): os.path.normpath(f"/{new}") for old, _, new in pairs}


@click.command(
    epilog=options.examples("""
sudo edgek restore --kit edgek-kit-offsite.txt                        start again on a bare host
edgek restore shelf.age --passphrase-file pass.txt                    on a freshly installed host
edgek restore shelf.age --passphrase-file pass.txt --namespace shop   into a running cluster
edgek restore --repository s3:https://HOST/BUCKET --credentials keys/ from an off-site backup
edgek restore --schedule nightly --point 4be1d07a -n shop --claim db  one claim of that point
""")
)
@click.argument("path", metavar="[FILE]", required=False)
@click.option("--kit", metavar="FILE", help="Start again with the kit that `edgek protect` wrote.")
@click.option(
    "--surviving",
    type=click.Choice(["keep", "replace"]),
    help="With --kit: go on with the folders that are still on this host, or set them aside. "
    "The default is to keep them if they are newer than the backup.",
)
@click.option("-y", "--yes", is_flag=True, help="With --kit: do not ask.")
@common.passphrase_option
@repository.source_options
@click.option("--point", metavar="ID", help="The repository's point in time, if not the newest.")
@click.option("-n", "--namespace", metavar="NAME", help="Restore only this namespace.")
@click.option("--claim", metavar="NAME", help="Restore only this claim of the namespace.")
@click.option(
    "--folder",
    "moves",
    metavar="OLD=NEW",
    multiple=True,
    callback=_moves,
    help="Put the folders that were at or below OLD at NEW. It can be repeated.",
)
@click.option(
    "--partial",
    is_flag=True,
    help="Go on without a volume or image that the repository cannot give, and exit with 3.",
)
@click.option("--dry-run", is_flag=True, help="Show what would be restored, and change nothing.")
@common.bandwidth_option
def restore(
    *,
    path: str | None,
    kit: str | None,
    surviving: str | None,
    yes: bool,
    passphrase_file: str | None,
    point: str | None,
    namespace: str | None,
    claim: str | None,
    moves: dict[str, str],
    partial: bool,
    dry_run: bool,
    bytes_per_s: int,
    **source: str | None,
) -> None:
    """Rebuild a cluster on this empty host from a recovery kit, a backup file or a repository.

    The restored volumes are on this host, and other hosts then join it. With --namespace, that
    namespace's missing objects and volumes are added to a running cluster, and nothing is replaced.
    """
    if kit is not None:
        from edgek.cli.backup import from_kit

        if (path, passphrase_file, namespace, claim, source["schedule"]) != (None,) * 5:
            raise click.UsageError("--kit restores the whole site, and names the repository")
        wishes = from_kit.Wishes(point, moves, surviving, partial, dry_run, yes, bytes_per_s)
        from_kit.restore(kit, source["repository"], source["credentials"], wishes)
        return
    if surviving:
        raise click.UsageError("--surviving needs --kit")
    if "" in (namespace, claim):
        raise click.UsageError(f"--{'claim' if namespace else 'namespace'} needs a name")
    if claim and not namespace:
        raise click.UsageError("--claim needs --namespace")
    if namespace is None:
        Client().require_socket("restore", "run it on the empty host, or add --namespace")
    is_off_site = partial or any(value is not None for value in (point, *source.values()))
    if is_off_site == (path is not None) or (is_off_site and passphrase_file):
        raise click.UsageError("expected either FILE, or a --schedule or --repository")
    selection = _Selection(namespace, claim and f"{namespace}/{claim}", moves, dry_run)
    if path is None:
        off_site = Repository(bytes_per_s=bytes_per_s, secret=None, **source)
        _from_repository(off_site, point, selection, partial=partial)
    else:
        _from_file(path, common.passphrase(passphrase_file), selection, bytes_per_s)


def _from_repository(
    off_site: Repository, point: str | None, selection: _Selection, *, partial: bool
) -> None:
    unread = list[str]()

    def fetch(found: Backup, plan: Doc) -> Doc:
        return sending.fetch_data(found, plan, off_site, unread if partial else None)

    _restore(off_site.read(point, selection.claim), selection, fetch, unread, is_off_site=True)
    if unread:
        raise SystemExit(common.PARTIAL)


def _from_file(path: str, passphrase: bytes, selection: _Selection, bytes_per_s: int) -> None:
    def send(found: Backup, plan: Doc) -> Doc:
        with age.decrypting(file, passphrase, path) as plain:
            return sending.send_data(found, plan, plain, bytes_per_s)

    with common.opened(path) as file:
        found = common.verified(file, passphrase, path)
        # The header of an age file is random, so it tells the file from all others.
        header = hashlib.sha256(os.pread(file.fileno(), 256, 0)).hexdigest()
        found = replace(found, volumes=[item | {"snapshot": header} for item in found.volumes])
        _restore(found, selection, send, [], is_off_site=False)


def _restore(
    found: Backup,
    selection: _Selection,
    stage: Callable[[Backup, Doc], Doc],
    unread: list[str],
    *,
    is_off_site: bool,
) -> None:
    """Plan, have `stage` bring the data, create the objects, and report. Raises Failure.

    `stage` adds to `unread` what it goes on without."""
    from edgek.cli.backup import homes  # It is slow to import.

    namespace, claim, moves, dry_run = selection
    found = _only_claim(found, claim) if claim else homes.with_moved_records(found, moves)
    plan = sending.send_objects(found, namespace, {}, moves, dry_run=True)
    if moves and "moves" not in plan:
        raise Failure("restore: the agent does not know --folder", "upgrade edgek on its host")
    if claim and f"{CLAIM} {claim}" in plan["kept"]:
        hint = f"`edgek volume recover {claim}` gives it the data of a copy"
        raise Failure(f"the claim {claim} exists, and is left as it is", hint)
    if not dry_run:
        if namespace is None:
            sending.send_authority(found)
        staged, imported = sending.take_finished(found, plan, is_off_site)
        staged |= stage(found, plan)
        images = {"images": imported + plan["images"]}
        plan = sending.send_objects(found, namespace, staged, moves, dry_run=False) | images
    sending.report(found, plan, namespace, unread, dry_run=dry_run)
    if namespace and any(name.startswith(f"{CLAIM} ") for name in plan["kept"]):
        _say_how_to_rewind(namespace)
    if not (dry_run or claim):
        homes.write_files(found, plan, namespace, moves)


def _say_how_to_rewind(namespace: str) -> None:
    """Name the command that replaces the data of claims which exist."""
    text = (
        f"The claims of {namespace} that exist keep their present data. To put that back, choose "
        f"a point in `edgek project history {namespace}`, and run "
        f"`edgek project restore {namespace} POINT`."
    )
    click.echo(printable(text), err=True)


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
