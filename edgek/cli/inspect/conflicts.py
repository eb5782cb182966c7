"""`edgek conflicts`: lists concurrent writes that lost, and restores or dismisses them."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator
from typing import Any

import click

from edgek.cli import options
from edgek.cli.console import Terminal
from edgek.cli.output import difference
from edgek.cli.output import formats as output
from edgek.client import kinds, targets
from edgek.client.console import require_consent, say_lines
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.util.humanize import counted

PATH = "/apis/edgek.dev/v1/conflicts"
CREATE_AGAIN = "apply its manifest again with that edit"
LINES_MAX = 40  # of one difference


@click.command(
    epilog=options.examples("""
edgek conflicts
edgek conflicts --restore deploy/web --register scale
edgek conflicts --restore deploy/web --register spec --number 2
edgek conflicts --dismiss deploy/web
""")
)
@click.option(
    "--restore", "about", metavar="KIND/NAME", default="", help="Restore a value that lost."
)
@click.option("--dismiss", metavar="KIND/NAME", default="", help="Give up the edits that lost.")
@click.option("--register", metavar="NAME", default="", help="The part of the object, as listed.")
@click.option(
    "--number",
    type=click.IntRange(min=1),
    default=1,
    show_default=True,
    metavar="N",
    help="Which of several lost values, as listed.",
)
@click.option("-y", "--yes", is_flag=True, help="Restore it although later edits are undone.")
@click.option(
    "-o", "--output", "form", type=click.Choice(["json"]), help="Print the values in full."
)
@click.option("-w", "--watch", is_flag=True, help="Print the list again when it changes.")
@options.namespace_option
def conflicts(
    about: str,
    dismiss: str,
    register: str,
    number: int,
    yes: bool,
    form: str | None,
    watch: bool,
    namespace: str,
) -> None:
    """List or restore conflicting writes.

    If two hosts change the same part of an object without seeing each other's change, for example
    during a network partition, one value wins. This command shows how the values that lost differ:
    "-" marks what is in effect, and "+" what was lost. A person's edit stays listed until it is
    restored, made again or dismissed, or its object is deleted.
    """
    if about and dismiss:
        raise Failure("--restore and --dismiss exclude each other", "give one of them")
    client = Client()
    response = client.get(PATH)
    if dismiss:
        _dismiss(client, response, dismiss, register, namespace)
        return
    if about:
        _restore(client, _rows(response), about, register, number, namespace, yes=yes)
        return
    _show(response, form)
    if watch:
        _follow(client, response, form)


def _follow(client: Client, shown: dict[str, Any], form: str | None) -> None:
    """Fetch the list again after each Conflict event."""
    path = kinds.find("events").path() + "?watch=true&fieldSelector=reason%3DConflict"
    for _ in Client().stream(path).chunks():
        response = client.get(PATH)
        if response != shown:
            output.write("\n")
            _show(response, form)
            shown = response


def _show(response: dict[str, Any], form: str | None) -> None:
    if form:
        output.write(json.dumps(response, indent=2, ensure_ascii=False) + "\n")
        return
    for row in _rows(response):
        output.write("".join(f"{line}\n" for line in _lines(row)))
    dropped = response.get("dropped", ())  # An agent of 2026.12.6 does not say.
    for row in dropped:
        output.write(f"{_title(row)}  earlier lost edits that could not be kept: {row['count']}\n")
    for row in response["aside"]:
        output.write(f"{_title(row)}  not merged: its object is missing\n")
    homeless = response["homeless"]
    for row in homeless:
        output.write(
            f"{_title(row)}  its namespace was deleted "
            "on another host; it stays until you delete it or create the namespace again\n"
        )
    if response["more"]:
        output.write("... and more\n")
    if response["items"]:
        output.write(f"to restore a lost value: {restoring(response['items'][0])}\n")
    if response["deleted"]:
        output.write(f"to get back the edit of a deleted object, {CREATE_AGAIN}\n")
    if not (_rows(response) or response["aside"] or homeless or dropped):
        output.write("no conflicts\n")


def restoring(row: dict[str, Any]) -> str:
    """The command that restores a lost value of this conflict."""
    where = f" -n {row['namespace']}" if row["namespace"] else ""
    number = " --number N" if len(row["lost"]) > 1 else ""
    about = f"{row['kind'].lower()}/{row['name']}"
    register = shlex.quote(row["register"])
    return f"edgek conflicts --restore {about} --register {register}{number}{where}"


def _rows(response: dict[str, Any]) -> list[Any]:
    """Only the rows of deleted objects have a `uid`."""
    return [*response["items"], *response["deleted"]]


def _title(row: dict[str, Any]) -> str:
    where = f" -n {row['namespace']}" if row["namespace"] else ""
    return f"{row['kind'].lower()}/{row['name']}{where}"


def _lines(row: dict[str, Any]) -> Iterator[str]:
    kept, is_secret, is_deleted = row["kept"], row["kind"] == "Secret", "uid" in row
    yield f"{_title(row)}  {row['register']}"
    yield f"  {'deleted' if is_deleted else 'kept':7} by {kept['node']} at {kept['time']}"
    for number, lost in enumerate(row["lost"], 1):
        since = " (the object was edited since)" if lost.get("editedSince") else ""
        yield f"  lost {number}  by {lost['node']} at {lost['time']}{since}"
        found = list(difference.lines(kept["value"], lost["value"], hide_values=is_secret))
        yield from (f"    {line}" for line in found[:LINES_MAX])
        if is_secret and is_deleted:
            yield "    the values of a deleted Secret are not kept"
        elif lost["value"] is None:
            yield "    + (removed)"
        elif is_secret or len(found) > LINES_MAX:
            yield "    to see the values in full: edgek conflicts -o json"


def _about(target: targets.Target, rows: list[Any], namespace: str) -> list[Any]:
    key = target.kind.name, namespace if target.kind.namespaced else "", target.name
    return [row for row in rows if (row["kind"], row["namespace"], row["name"]) == key]


def _rows_of(target: targets.Target, rows: list[Any], register: str, namespace: str) -> list[Any]:
    every = _about(target, rows, namespace)
    mine = [row for row in every if register in ("", row["register"])]
    if not mine:
        named = ", ".join(row["register"] for row in every)
        hint = f"choose one with --register: {named}" if named else "edgek conflicts lists them"
        raise Failure(f"{target} has no such conflict", hint)
    return mine


def _post(client: Client, row: dict[str, Any], version: dict[str, Any]) -> None:
    names = ["kind", "namespace", "name", "register", "uid"]
    body = {name: row[name] for name in names if name in row}
    if version.get("editedSince"):
        body["replaces"] = row["kept"]["id"]
    client.post(PATH, body | {"id": version["id"]})


def _dismiss(
    client: Client, response: dict[str, Any], about: str, register: str, namespace: str
) -> None:
    target, rows = targets.one([about]), _rows(response)
    dropped = [] if register else _about(target, response.get("dropped", []), namespace)
    for row in dropped:
        client.post(PATH, {k: row[k] for k in ("kind", "namespace", "name")} | {"dropped": True})
        output.write(f"{target}: the lost edits that could not be kept are dismissed\n")
    if dropped and not _about(target, rows, namespace):
        return
    mine = _rows_of(target, rows, register, namespace)
    edits = [row for row in mine if any(lost.get("byPerson") for lost in row["lost"])]
    if not edits and not dropped:
        raise Failure(f"{target} has no lost edit to dismiss", "edgek status warns of those")
    for row in edits:
        _post(client, row, row["lost"][0] if "uid" in row else row["kept"])
        output.write(f"{target} {row['register']}: the lost edit is dismissed\n")


def _restore(
    client: Client,
    rows: list[Any],
    about: str,
    register: str,
    number: int,
    namespace: str,
    *,
    yes: bool,
) -> None:
    target = targets.one([about])
    mine = [row for row in _rows_of(target, rows, register, namespace) if "uid" not in row]
    if not mine:
        raise Failure(f"{target} was deleted, so its edit cannot be restored", CREATE_AGAIN)
    if len(mine) > 1:
        named = ", ".join(row["register"] for row in mine)
        raise Failure(f"{target} has several conflicts: {named}", "choose one with --register NAME")
    lost = mine[0]["lost"]
    if number > len(lost):
        has = counted(len(lost), "lost value")
        raise Failure(f"{target} {mine[0]['register']} has {has}, not {number}")
    row, version, console = mine[0], lost[number - 1], Terminal()
    if version.get("editedSince"):
        say_lines(console, _undoing(target, row, version))
        require_consent(console, "Restore it?", yes=yes)
    else:
        for line in _changes(row, version):
            console.note(line)
    _post(client, row, version)
    output.write(f"{target} {row['register']} restored\n")


def _undoing(target: targets.Target, row: dict[str, Any], lost: dict[str, Any]) -> Iterator[str]:
    """The whole difference, since the person must agree to all of it."""
    kept = row["kept"]
    yield f"{target} was edited since, last by {kept['node']} at {kept['time']}."
    yield from _changes(row, lost)
    yield "What it replaces is then listed as a lost edit."


def _changes(row: dict[str, Any], lost: dict[str, Any]) -> Iterator[str]:
    kept, is_secret = row["kept"], row["kind"] == "Secret"
    yield f'The restore changes its {row["register"]}: "-" is undone, and "+" comes back.'
    for line in difference.lines(kept["value"], lost["value"], hide_values=is_secret):
        yield f"    {line}"
    if lost["value"] is None:
        yield "    + (removed)"
