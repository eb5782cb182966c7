"""`edgek volume snapshot`, `snapshots`, `delete-snapshot` and `clone`."""

from __future__ import annotations

import sys
from contextlib import closing
from typing import Any

import click

from edgek.cli import options
from edgek.cli.console import Terminal
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.cli.output.bar import progress_bar
from edgek.cli.volumes import places
from edgek.client.failure import Failure, escaped
from edgek.client.http import Client
from edgek.client.routes import damage
from edgek.client.routes.volumes import FilesAddress, records, url
from edgek.procedures import way_back
from edgek.storage.files.records import Record

claim_argument = click.argument("claim", shell_complete=places.claims)
freeze_option = click.option(
    "--freeze-limit",
    "freeze",
    type=click.IntRange(0, 3600),
    default=30,
    show_default=True,
    metavar="SECONDS",
    help="Fail rather than freeze the containers for longer. "
    "0 freezes nothing, so the copy may be inconsistent.",
)
snapshot_option = click.option(
    "--snapshot",
    "name",
    metavar="NAME",
    default="",
    help="Use this snapshot, not the present data.",
)
class_option = click.option(
    "--storage-class", metavar="NAME", default="", help="The storage class of a new claim."
)


@click.command(
    epilog=options.examples("""
edgek volume snapshot data                  named after the time, in UTC
edgek volume snapshot data before-upgrade
""")
)
@claim_argument
@click.argument("name", default="")
@freeze_option
@options.namespace_option
@reports.form_option
def snapshot(claim: str, name: str, freeze: int, namespace: str, form: str) -> None:
    """Keep a claim's present data on its node.

    The containers that mount it are frozen for the last part of the copy. The default name is the
    time in UTC. `edgek help snapshots` has more.
    """
    place = parse_claim(claim, namespace)
    done = run("POST", "snapshot", place, snapshot=name, freeze=freeze)
    if form != "text":
        reports.show(done, form)
        return
    output.write(
        f"snapshot {done['name']} of persistentvolumeclaim/{place.name} taken on node "
        f"{done['node']} ({places.size(done['sizeBytes'])}, {atomicity(done)})\n"
    )


@click.command()
@click.argument("claim", default="", shell_complete=places.claims)
@options.namespace_option
@options.all_namespaces_option
@reports.form_option
def snapshots(claim: str, namespace: str, everywhere: bool, form: str) -> None:
    """List the snapshots of a claim or a namespace."""
    everything = FilesAddress("claim", "" if everywhere else namespace, "", "")
    listing = _listing(parse_claim(claim, namespace) if claim else everything)
    places.warn_of_silent(listing["silent"])
    if form != "text":
        reports.show(listing, form)
        return
    rows = [("CLAIM", "SNAPSHOT", "NODE", "TAKEN", "SIZE", "ATOMIC")]
    for item in listing["items"]:
        name = f"{item['namespace']}/{item['claim']}" if everywhere else item["claim"]
        size, atomic = places.size(item["sizeBytes"]), "yes" if item["atomic"] else "no"
        rows.append((name, item["name"], item["node"], item["takenAt"], size, atomic))
    if rows[1:]:
        output.write(output.table(rows))
    else:
        sys.stderr.write("No snapshots found.\n")


@click.command("delete-snapshot")
@claim_argument
@click.argument("names", metavar="NAME...", nargs=-1, required=True)
@options.namespace_option
def delete_snapshot(claim: str, names: tuple[str, ...], namespace: str) -> None:
    """Delete snapshots at once. They do not go to the trash."""
    place = parse_claim(claim, namespace)
    for query in [locate(place, name) for name in dict.fromkeys(names)]:
        run("DELETE", "snapshot", place, **query)
        output.write(
            f"snapshot {query['snapshot']} of persistentvolumeclaim/{place.name} deleted\n"
        )


@click.command(
    epilog=options.examples("""
edgek volume clone data data-copy
edgek volume clone data staging/data --snapshot before-upgrade
""")
)
@claim_argument
@click.argument("new", metavar="NEW_CLAIM")
@snapshot_option
@class_option
@options.accept_damage_option
@freeze_option
@options.namespace_option
def clone(claim: str, new: str, name: str, storage_class: str, freeze: int, namespace: str) -> None:
    """Copy a claim or a snapshot into a new claim. It is on the same node."""
    place, target = parse_claim(claim, namespace), parse_claim(new, namespace)
    done = run(
        "POST",
        "clone",
        place,
        to=target.name,
        toNamespace=target.namespace,
        freeze=freeze,
        storageClass=storage_class,
        **(locate(place, name) if name else {}),
    )
    output.write(
        f"persistentvolumeclaim/{target.name} created on node {done['node']} "
        f"({places.size(done['sizeBytes'])}, {atomicity(done)})\n"
    )


def parse_claim(text: str, namespace: str) -> FilesAddress:
    place = places.parse(text, namespace)
    if place.kind != "claim" or ":" in text:
        raise Failure(f"expected a whole claim, got {text}", "for example: data, or shop/data")
    return place


def atomicity(snapshot: Record) -> str:
    text = "atomic" if snapshot["atomic"] else "NOT atomic: files may have changed during the copy"
    if skipped := snapshot.get("skipped"):
        text += f"; without {escaped(skipped)}"
    left_out = ", ".join(snapshot.get("leftOut", ()))
    return f"{text}; WITHOUT {left_out}" if left_out else text


def trash_note(place: FilesAddress, done: Record) -> str:
    if folder := escaped(done.get("folder", "")):
        back = way_back.recover(place.namespace, place.name, done["copy"])
        replaced = (
            f"The files in {folder} were replaced, also those that you had added or edited. They "
            f"stay in the trash until you run `edgek dismiss pvc/{place.name} -n {place.namespace}`"
            f". To put them back:\n  {back}\n"
        )
    else:
        entry, spare = done["oldVolume"], done["spareName"]
        back = way_back.undelete(place.namespace, place.name, entry, new_name=spare)
        replaced = (
            "Its previous data stays in the trash for a day, or for at least an hour if the disk "
            f"runs short. To get it back:\n  {back}\n"
        )
    note = escaped(done.get("note", ""))
    return f"{replaced}{note}\n" if note else replaced


def locate(place: FilesAddress, name: str) -> dict[str, str]:
    """Return the query that names a snapshot. Of several with that name, it is the newest."""
    listing = _listing(place)
    for item in reversed(listing["items"]):
        if item["name"] == name:
            return {"snapshot": name, "node": item["node"]}
    known = ", ".join(item["name"] for item in listing["items"]) or "none"
    silent = "".join(f"; node {each['node']} did not answer" for each in listing["silent"])
    raise Failure(f"the claim {place.name} has no snapshot {name}", f"it has: {known}{silent}")


def exist(place: FilesAddress) -> bool:
    return bool(_listing(place)["items"])


def _listing(place: FilesAddress) -> dict[str, Any]:
    with closing(Client()) as client:
        return client.get(url("snapshots", place))


def run(method: str, action: str, place: FilesAddress, **query: object) -> Record:
    def request() -> Record:
        with progress_bar() as bar:
            *_, done = records(method, url(action, place, **query), bar.show)
        return {key: value for key, value in done.items() if key != "op"}

    with closing(Client()) as client:
        return damage.asking(client, Terminal(), request)
