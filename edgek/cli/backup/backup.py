"""`edgek backup FILE`, `edgek backup verify FILE` and `edgek backup list`."""

from __future__ import annotations

import sys
from collections import Counter

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.backup import listing
from edgek.cli.backup import options as shared
from edgek.cli.console import Terminal
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.client.failure import printable
from edgek.client.http import Client
from edgek.procedures.backups import age, archive, omissions, writing
from edgek.procedures.backups.archive import Backup
from edgek.storage.offsite import layout
from edgek.util.humanize import binary_size, counted


@click.command(
    epilog=options.examples("""
edgek backup shelf.age --passphrase-file pass.txt             objects, keys and imported images
edgek backup shelf.age --passphrase-file pass.txt --volumes   and the data in volumes
edgek backup verify shelf.age --passphrase-file pass.txt      check it and list its contents
edgek backup list                                             the off-site backups
edgek backup list --repository /mnt/usb --credentials keys/   those in any repository
""")
)
@click.argument("words", metavar="[verify] FILE | list", nargs=-1, required=True)
@shared.passphrase_option
@click.option("--volumes", is_flag=True, help="Include the data in volumes and projects' folders.")
@click.option(
    "--skip-static",
    is_flag=True,
    help="Leave out hand-made static volumes, unless their claims ask for a backup.",
)
@click.option(
    "--partial",
    is_flag=True,
    help="Write a new file even if an image or volume cannot be read, and exit with 3.",
)
@shared.bandwidth_option
@shared.source_options
@reports.form_option
def backup(
    words: tuple[str, ...],
    passphrase_file: str | None,
    volumes: bool,
    skip_static: bool,
    partial: bool,
    bytes_per_s: int,
    form: str,
    **source: str | None,
) -> None:
    """Write the whole cluster into one encrypted file, or verify such a file.

    The file gets its name only when it is complete, verified and on disk. `edgek restore` reads it.
    `list` shows the points in time that BackupSchedules have saved; see `edgek help backup`.

    With `-o json`, `leftOut` lists the places with data that a backup lacks. `verify` exits with 3
    for a partial file.
    """
    names_source = any(value is not None for value in source.values())
    if words == ("list",) and passphrase_file is None:  # With one, it is the name of a file.
        listing.show(shared.access(bytes_per_s=0, **source) if names_source else None, form)
        return
    if names_source:
        raise click.UsageError("a repository is only for `list`, which takes no --passphrase-file")
    *verb, path = words
    if verb not in ([], ["verify"]) or words == ("verify",):
        raise click.UsageError("expected FILE, verify FILE or list")
    passphrase, console = shared.passphrase(passphrase_file), Terminal()
    about: Doc = {"warnings": [], "volumeWarnings": []}
    if verb:
        with archive.opened(path) as file:
            found = archive.BackupFile(file, path, passphrase).verified(console)
    else:
        sys.stderr.write(age.warning(passphrase))
        wanted = writing.BackupFileOptions(
            path, passphrase, volumes, skip_static, partial, bytes_per_s
        )
        found, about = writing.run(Client(), wanted, console)
    left_out = omissions.left_out(found)
    if form != "text":
        reports.show({**_summary(found), "leftOut": left_out}, form)
    else:
        output.write(printable(_listing(found) if verb else ""))
        but = f"; {counted(len(left_out), 'place')} with data left out" if left_out else ""
        output.write(f"{path} {'is intact' if verb else 'written'}: {_totals(found)}{but}\n")
    notes = list(about["warnings"])
    if volumes:
        notes += layout.other_notes(about, {place["volume"] for place in left_out})
    notes += _moments_note(found)
    for gap in (*notes, *(place["message"] for place in left_out), *omissions.gaps(found).values()):
        console.note(f"Warning: {gap}")
    for problem in found.missing:
        console.note(f"edgek: the backup lacks {problem}")
    if found.missing:
        raise SystemExit(shared.PARTIAL)


def _moments_note(found: Backup) -> list[str]:
    """Return a warning if a project has several volumes in the file, which saves each by itself."""
    counts = Counter(volume["namespace"] for volume in found.volumes)
    projects = ", ".join(sorted(name for name, count in counts.items() if name and count > 1))
    if not projects:
        return []
    return [
        f"the volumes of {projects} are from different moments, so a database may not fit its "
        "uploads; the backups of `edgek protect --to REPOSITORY` are of one instant"
    ]


def _summary(found: Backup) -> Doc:
    kinds = Counter(doc["kind"] for doc in found.objects)
    return {
        **found.header,
        "objects": dict(sorted(kinds.items())),
        "namespaces": sorted(
            {doc["metadata"].get("namespace", "") for doc in found.objects} - {""}
        ),
        "images": found.images,
        "volumes": found.volumes,
        "missing": found.missing,
    }


def _listing(found: Backup) -> str:
    about = _summary(found)
    rows = [
        ("Created:", f"{about['created']} on node {about['node']} by edgek {about['version']}"),
        ("Cluster:", about["cluster"]),
        ("Namespaces:", ", ".join(about["namespaces"])),
        ("Objects:", ", ".join(f"{count} {kind}" for kind, count in about["objects"].items())),
        *(("Image:", f"{i['name']} ({binary_size(i['sizeBytes'])})") for i in found.images),
        *(
            ("Volume:", f"{omissions.volume_name(v)} ({binary_size(v['sizeBytes'])})")
            for v in found.volumes
        ),
    ]
    return "".join(f"{label:<13}{text}\n" for label, text in rows)


def _totals(found: Backup) -> str:
    volumes = counted(len(found.volumes), "volume")
    return (
        f"{counted(len(found.objects), 'object')}, {counted(len(found.images), 'image')}, "
        f"{volumes if found.header['withVolumes'] else 'no volume data (see --volumes)'}"
    )
