"""`edgek conflicts`: lists concurrent writes that lost, and restores them."""

from __future__ import annotations

import json
import shlex
from typing import Any

import click

from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.client import kinds, targets
from edgek.client.failure import Failure
from edgek.client.http import Client

PATH = "/apis/edgek.dev/v1/conflicts"
VALUE_CHARS = 100  # of one value in the list; `-o json` shows it whole


@click.command(
    epilog=options.examples("""
edgek conflicts
edgek conflicts --restore deploy/web --register scale
edgek conflicts --restore deploy/web --register spec --number 2
""")
)
@click.option(
    "--restore", "about", metavar="KIND/NAME", default="", help="Restore a value that lost."
)
@click.option("--register", metavar="NAME", default="", help="The part of the object, as listed.")
@click.option(
    "--number",
    type=click.IntRange(min=1),
    default=1,
    show_default=True,
    metavar="N",
    help="Which of several lost values, as listed.",
)
@click.option(
    "-o", "--output", "form", type=click.Choice(["json"]), help="Print the values in full."
)
@click.option("-w", "--watch", is_flag=True, help="Print the list again when it changes.")
@options.namespace_option
def conflicts(
    about: str, register: str, number: int, form: str | None, watch: bool, namespace: str
) -> None:
    """List or restore conflicting writes.

    If two hosts change the same part of an object without seeing each other's change, for example
    during a network partition, one value wins. This command shows the values that lost.
    """
    client = Client()
    response = client.get(PATH)
    if about:
        _restore(client, response["items"], about, register, number, namespace)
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
    for row in response["items"]:
        where = f" -n {row['namespace']}" if row["namespace"] else ""
        output.write(f"{row['kind'].lower()}/{row['name']}{where}  {row['register']}\n")
        output.write(f"  kept    {_version(row['kept'])}\n")
        for number, lost in enumerate(row["lost"], 1):
            output.write(f"  lost {number}  {_version(lost)}\n")
    for row in response["aside"]:
        where = f" -n {row['namespace']}" if row["namespace"] else ""
        output.write(
            f"{row['kind'].lower()}/{row['name']}{where}  not merged: its object is missing\n"
        )
    homeless = response.get("homeless", ())  # an agent of before 2026.12 does not say
    for row in homeless:
        output.write(
            f"{row['kind'].lower()}/{row['name']} -n {row['namespace']}  its namespace was deleted "
            "on another host; it stays until you delete it or create the namespace again\n"
        )
    if response["more"]:
        output.write("... and more\n")
    if response["items"]:
        output.write(f"to restore a lost value: {restoring(response['items'][0])}\n")
    if not response["items"] and not response["aside"] and not homeless:
        output.write("no conflicts\n")


def restoring(row: dict[str, Any]) -> str:
    """The command that restores a lost value of this conflict."""
    where = f" -n {row['namespace']}" if row["namespace"] else ""
    number = " --number N" if len(row["lost"]) > 1 else ""
    about = f"{row['kind'].lower()}/{row['name']}"
    register = shlex.quote(row["register"])
    return f"edgek conflicts --restore {about} --register {register}{number}{where}"


def _version(version: dict[str, Any]) -> str:
    value = "(removed)" if version["value"] is None else json.dumps(version["value"])
    if len(value) > VALUE_CHARS:
        value = value[: VALUE_CHARS - 3] + "..."
    return f"{value}  by {version['node']} at {version['time']}"


def _restore(
    client: Client, rows: list[Any], about: str, register: str, number: int, namespace: str
) -> None:
    target = targets.one([about])
    where = namespace if target.kind.namespaced else ""
    mine = [
        row
        for row in rows
        if (row["kind"], row["namespace"], row["name"]) == (target.kind.name, where, target.name)
        and register in ("", row["register"])
    ]
    if not mine:
        raise Failure(f"{target} has no such conflict", "edgek conflicts lists them")
    if len(mine) > 1:
        named = ", ".join(row["register"] for row in mine)
        raise Failure(f"{target} has several conflicts: {named}", "choose one with --register NAME")
    lost = mine[0]["lost"]
    if number > len(lost):
        raise Failure(f"{target} {mine[0]['register']} has {len(lost)} lost values, not {number}")
    body = {**{k: mine[0][k] for k in ("kind", "namespace", "name", "register")}}
    body["id"] = lost[number - 1]["id"]
    client.post(PATH, body)
    output.write(f"{target} {mine[0]['register']} restored\n")
