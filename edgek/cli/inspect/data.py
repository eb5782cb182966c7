"""`edgek data`: prints where workloads keep data, and what protects it."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import PurePosixPath
from urllib.parse import urlencode

import click

from edgek.api.document import Doc
from edgek.cli import naming, options
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.client.failure import Failure, printable
from edgek.client.http import Client
from edgek.client.routes import cluster, left_out, projects

POLICY = "unprotected"  # the WorkloadPolicy that --waive writes


@click.command(
    epilog=options.examples("""
edgek data -A
edgek data blog -o json
edgek data blog --waive /mnt/media
edgek data blog --leave-out ./data/library
""")
)
@click.argument("project", required=False, shell_complete=naming.complete_projects)
@click.option(
    "--waive",
    "waived",
    metavar="PLACE",
    multiple=True,
    help="Accept that this claim or path is not protected, for all workloads of the namespace.",
)
@click.option(
    "--leave-out",
    metavar="PLACE",
    multiple=True,
    help="Leave this place, or sub-folder of a claim, out of restore points. Backups keep it.",
)
@click.option("--once", is_flag=True, help="Leave the place out of the next restore point alone.")
@click.option(
    "--change",
    metavar="ID",
    help="The change of version that --leave-out is for, as a refusal prints it.",
)
@click.option("--include", metavar="PLACE", multiple=True, help="Withdraw a --leave-out.")
@options.namespace_option
@options.all_namespaces_option
@reports.form_option
def data(
    project: str | None,
    waived: tuple[str, ...],
    leave_out: tuple[str, ...],
    once: bool,
    change: str | None,
    include: tuple[str, ...],
    namespace: str,
    everywhere: bool,
    form: str,
) -> None:
    """List every place where workloads keep data, and what protects it.

    The last columns have the age of its newest snapshot, replica and off-site backup. Backup files
    are not counted. In a Compose project's folder, you can leave its name out to list its places or
    to name one as ./PATH. See `edgek help data`.
    """
    changes = [places for places in (waived, leave_out, include) if places]
    if len(changes) > 1:
        raise click.UsageError("give only one of --waive, --leave-out and --include")
    if once and not leave_out:
        raise click.UsageError("--once needs --leave-out")
    if change is not None and not (leave_out and change):
        raise click.UsageError("--change needs --leave-out and an ID")
    if changes and everywhere:
        raise Failure("a waiver belongs to one namespace", "name it with -n instead of -A")
    if project is not None:
        if everywhere:
            raise click.UsageError("give either PROJECT or -A")
        typed = namespace if options.is_typed("namespace") else None
        namespace = naming.existing(Client(), naming.project(Client(), project, typed))["name"]
    elif not everywhere and not _is_chosen(namespace):
        namespace = _implied(Client(), (*waived, *leave_out, *include))
    if waived:
        _waive(Client(), namespace, [_waivable(word, namespace) for word in waived])
        return
    report = _report(None if everywhere else namespace)
    table, notes = report.pop("table"), report.pop("notes")
    if leave_out:
        _leave_out(Client(), namespace, leave_out, report["items"], once=once, change=change)
    elif include:
        names = [_name_of(word, report["items"]) or word for word in include]
        left_out.withdraw(Client(), namespace, names)
        output.write(printable(f"restore points no longer leave out {', '.join(names)}\n"))
    elif form != "text":
        reports.show(report, form)
    elif table:
        below = "\n".join(["", *notes, ""]) if notes else ""
        output.write(printable(output.table(table) + below))
    else:
        where = "" if everywhere else f" in {namespace}. `edgek data -A` lists that of all projects"
        click.echo(f"No data found{where}.", err=True)


def _report(namespace: str | None) -> Doc:
    query = urlencode({} if namespace is None else {"namespace": namespace}, errors="replace")
    report: Doc = Client().get(f"{cluster.BASE}/data?{query}")
    return report


def _is_chosen(namespace: str) -> bool:
    """Return whether -n, the environment or the context names the namespace."""
    is_stated = options.is_typed("namespace") or bool(os.environ.get("EDGEK_NAMESPACE"))
    return is_stated or namespace != "default"


def _implied(client: Client, changed: tuple[str, ...]) -> str:
    """Return the project of the current folder, or else the default namespace.

    Remedies for that namespace have no -n, and must never waive another project's data. None of
    them has a ./PATH, so that can only mean the folder's project."""
    may_be_remedy = any(word.partition("/")[0] != "." for word in changed)
    with suppress(Failure, OSError):
        name = naming.project(client, None, None)
        present = {project["name"] for project in projects.listed(client)}
        if name in present - {"default"}:
            if not (may_be_remedy and "default" in present):
                return name
            click.echo(f"This changes the namespace default. For {name}, add -n {name}.", err=True)
    return "default"


def _leave_out(
    client: Client,
    namespace: str,
    words: tuple[str, ...],
    places: list[Doc],
    *,
    once: bool,
    change: str | None,
) -> None:
    """Leave the named places or sub-folders out of the next restore point, or of all."""
    point = projects.next_point(client, namespace)
    places = [*places, *({"name": it["name"], "claim": False} for it in point["lacks"])]
    claims = {place["name"] for place in places if place["claim"]}
    names = [_name_of(word, places) or _new_path(word, change) for word in words]
    for word, name in zip(words, names, strict=True):
        if not name:
            raise Failure(
                f"{word} is no place with data of namespace {namespace}, nor a folder in a claim",
                f"`edgek data -n {namespace}` lists them, and -n names another project",
            )
        if once and name not in claims and name.partition("/")[0] in claims:
            raise Failure(f"--once takes a whole place, and {word} is a part", "omit --once")
    if once:
        left_out.add(client, namespace, [], names, change or point["occasion"])
    else:
        left_out.add(client, namespace, names, [], point["occasion"])
    subject = "the next restore point leaves" if once else "restore points leave"
    output.write(printable(f"{subject} out {', '.join(names)}; backups are not affected\n"))


def _new_path(word: str, change: str | None) -> str:
    """Return the word if it may be a host path or a share that only the named change mounts."""
    return word if change and (word.startswith("/") or ":/" in word) else ""


def _name_of(word: str, places: list[Doc]) -> str:
    """Return the stored name of a place or a claim's sub-folder, or "" if the word names neither.

    A path becomes CLAIM/PATH, which stays right when the claim moves."""
    claims = [place for place in places if place["claim"]]
    if any(word.partition("/")[0] == claim["name"] for claim in claims):
        return str(PurePosixPath(word))
    for text in (word, os.path.abspath(word), os.path.realpath(word)):
        if any(text == place["name"] for place in places):
            return text
        path = PurePosixPath(os.path.normpath(text))
        holders = [it for it in claims if it["path"] and path.is_relative_to(it["path"])]
        if holders:
            claim = max(holders, key=lambda it: len(it["path"]))
            return str(claim["name"] / path.relative_to(claim["path"]))
    return ""


def _waivable(word: str, namespace: str) -> str:
    """Return the stored name of the place at a relative path, and any other word as it is."""
    if word.partition("/")[0] not in (".", ".."):
        return word
    places = _report(namespace)["items"]
    name = _name_of(word, places)
    if all(name != place["name"] for place in places):
        raise Failure(
            f"--waive takes a whole place with data of {namespace}, and {word} is none",
            f"`edgek data -n {namespace}` lists them",
        )
    return name


def _waive(client: Client, namespace: str, places: list[str]) -> None:
    doc = left_out.read_policy(client, namespace, POLICY)
    spec = doc.setdefault("spec", {"targets": {"selector": {}}})
    spec["unprotected"] = list(dict.fromkeys((*spec.get("unprotected", ()), *places)))
    left_out.write_policy(client, namespace, doc)
    output.write(printable(f"workloadpolicy/{POLICY} waives {', '.join(spec['unprotected'])}\n"))
