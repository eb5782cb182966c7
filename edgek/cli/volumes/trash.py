"""`edgek volume trash`, `undelete`, `adopt` and `purge`."""

from __future__ import annotations

import shlex
import sys
from urllib.parse import urlencode

import click

from edgek.api.answers.copies import ListedEntry, Trash
from edgek.api.copies import ORPHAN, TRASH, KnownCopy, ranked, seconds
from edgek.cli import options
from edgek.cli.console import Terminal
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.cli.volumes import places, snapshots
from edgek.client import caller
from edgek.client.console import Choice, Question, decide
from edgek.client.failure import Failure, escaped, tolerating
from edgek.client.http import Client
from edgek.client.routes import damage
from edgek.client.routes import volumes as volume_routes
from edgek.client.routes.volumes import BASE
from edgek.util.classes import evolve
from edgek.util.humanize import ago

_as_option = click.option("--as", "name", metavar="CLAIM", default="", help="Use this claim name.")
_node_option = click.option("--node", metavar="NAME", default="", help="Only entries of this node.")


@click.command()
@reports.form_option
def trash(form: str) -> None:
    """List all nodes' trash and orphaned volumes.

    A deleted volume, replica or snapshot is kept for a day of its node's uptime, and for as long as
    its claim may need it. An orphaned directory is one that no volume names, and it is never
    removed. DATA is the time of an entry's data.
    """
    listing = _listing(Client())
    if form != "text":
        reports.show(listing, form)
        return
    rows: list[tuple[str, ...]] = [
        ("CLAIM", "NODE", "SIZE", "KIND", "EPOCH", "DATA", "REMOVED", "ENTRY")
    ]
    for entry in listing["items"]:
        claim = f"{entry['namespace']}/{entry['claim']}" if entry["claim"] else "-"
        about = entry["kind"], str(entry["epoch"] or "-"), entry["time"] or "-"
        size, name = places.size(entry["usedBytes"]), escaped(entry["name"])
        rows.append((claim, entry["node"], size, *about, _removal(entry), name))
    where = " on the nodes that answered" if listing["silent"] else ""
    output.write(output.table(rows) if rows[1:] else f"The trash is empty{where}.\n")


@click.command(
    epilog=options.examples("""
edgek volume undelete data                  the newest deleted volume of the claim data
edgek volume undelete data --as data-old    the same, beside a new claim named data
edgek volume undelete data --entry pvc-1f   an older one, from `edgek volume trash`
""")
)
@click.argument("claim")
@click.option("--entry", metavar="NAME", default="", help="The entry, or the start of its name.")
@_as_option
@_node_option
@options.accept_damage_option
@options.namespace_option
def undelete(claim: str, entry: str, name: str, node: str, namespace: str) -> None:
    """Bring a deleted volume back as a bound claim.

    If a claim of that name exists and has no volume yet, it gets this one. It asks before it takes
    a replica or a snapshot. If the command is interrupted, run it again.
    """
    client, place = Client(), places.parse(claim, namespace)
    found = [
        e
        for e in _matching(client, entry, node)
        if (e["namespace"], e["claim"]) == (place.namespace, place.name)
    ]
    if not found:
        raise Failure(
            f"found no such volume of the claim {place.namespace}/{place.name} in the trash",
            "`edgek volume trash` lists it; `edgek volume status` shows retained volumes",
        )
    # A volume is orphaned for a moment before it reaches the trash, and stays so if it is retained.
    volumes = [e for e in found if _is_volume(e)]
    if entry or any(e["orphaned"] for e in volumes):
        _only(found if entry else volumes)
    chosen = _best(found)
    if not (entry or _is_volume(chosen)) and chosen["intactVolume"]:
        raise Failure(
            f"the trash has only {_described(chosen)}, and pv/{chosen['intactVolume']} exists",
            f"`edgek volume status` shows that volume; --entry {chosen['name']} takes the copy",
        )
    if not (entry or _is_volume(chosen)):
        _require_wanted(chosen, volumes)
    if not name:
        with tolerating("AlreadyExists", "Forbidden"):  # Its project may have been removed.
            meta = {"name": place.namespace}
            doc = {"apiVersion": "v1", "kind": "Namespace", "metadata": meta}
            client.post("/api/v1/namespaces", doc)
    _restore(client, chosen, name or place.name, place.namespace)
    if entry and not _is_volume(chosen):
        sys.stderr.write(f"Warning: this is {_described(chosen)}, without any later writes.\n")
    if len(found) > 1:
        sys.stderr.write("It was the newest of several; `edgek volume trash` lists the others.\n")


def _require_wanted(copy: ListedEntry, volumes: list[ListedEntry]) -> None:
    """Raise Undecided unless a person takes a replica or a snapshot in place of the volume."""
    has = "only older volumes" if volumes else "no volume"
    why = f"The trash has {has} of that claim, and its newest copy lacks any later writes."
    named = "--entry", copy["name"], "--node", copy["node"]
    take = Choice("1", f"take {_described(copy)}", caller.current.again(*named, without=["--node"]))
    otherwise = "name another entry of `edgek volume trash` with --entry"
    decide(Terminal(), Question([why], [take], otherwise), yes=False, dry_run=False)


@click.command(
    epilog=options.examples("""
edgek volume adopt pvc-1f3a                  under the name of its former claim
edgek volume adopt pvc-1f3a --as shop/data   as the claim data in the namespace shop
""")
)
@click.argument("entry")
@_as_option
@_node_option
@options.accept_damage_option
@options.namespace_option
@click.pass_context
def adopt(ctx: click.Context, /, entry: str, name: str, node: str, namespace: str) -> None:
    """Make an orphaned directory the volume of a claim.

    If the command is interrupted, run it again.

    ENTRY is its name in `edgek volume trash`, or the start of that name.
    """
    client = Client()
    found = _matching(client, entry, node) if entry else []
    if not found:
        raise Failure(f"there is no orphaned directory {entry}", "`edgek volume trash` lists them")
    chosen = _only(found)
    if not name and not chosen["claim"]:
        raise Failure(
            f"the former claim of {chosen['name']} is unknown", "name one with --as CLAIM"
        )
    if ctx.get_parameter_source("namespace") is click.core.ParameterSource.DEFAULT:
        namespace = chosen["namespace"] or namespace
    _restore(client, chosen, name or chosen["claim"], namespace)


@click.command(
    epilog=options.examples("""
edgek volume purge pvc-1f3a                 asks first
edgek volume purge pvc-1f3a-cellar --yes    for scripts, with the whole name
""")
)
@click.argument("entry")
@_node_option
@click.option("-y", "--yes", is_flag=True, help="Do not ask. ENTRY must be the whole name.")
def purge(entry: str, node: str, yes: bool) -> None:
    """Remove an entry of the trash at once and for good.

    ENTRY is its name in `edgek volume trash`, or the start of that name. It may be an orphaned
    directory. This works on a full disk.
    """
    client = Client()
    found = [e for e in _matching(client, entry, node) if entry and (e["name"] == entry or not yes)]
    if not found:
        raise Failure(f"the trash has no entry {entry}", "`edgek volume trash` lists their names")
    chosen = _only(found)
    name, claim = escaped(chosen["name"]), f"{chosen['namespace']}/{chosen['claim']}"
    where, size = f"on node {chosen['node']}", places.size(chosen["usedBytes"])
    if chosen["lastCopy"] and not snapshots.exist(
        places.parse(f"pvc/{chosen['claim']}", chosen["namespace"])
    ):
        sys.stderr.write(f"Warning: it is the last known copy of the existing claim {claim}.\n")
    elif chosen["kept"]:
        sys.stderr.write(f"Warning: it is kept because {chosen['kept']}.\n")
    if not yes:
        whose = f" of the claim {claim}" if chosen["claim"] else ""
        question = f"Remove {name} {where}, {_described(chosen)}{whose} ({size}), for good?"
        terminal = Terminal()
        if not terminal.can_ask:
            raise Failure(
                "nothing was removed",
                f"to go on without asking, run `edgek volume purge {shlex.quote(name)} --yes`",
            )
        if not terminal.confirm(question):
            raise Failure("nothing was removed")
    query = {"node": chosen["node"], "entry": chosen["name"], "directory": chosen["directory"]}
    client.request("DELETE", f"{BASE}/trash?{urlencode(query, errors='replace')}", b"").json()
    output.write(f"{name} purged {where} ({size})\n")


def _removal(entry: ListedEntry) -> str:
    left_s = entry["secondsLeft"]
    if left_s is None:
        return "never (orphaned)"
    return f"not while {entry['kept']}" if entry["kept"] else f"in {ago(left_s)}"


def _is_volume(entry: ListedEntry) -> bool:
    return entry["kind"] == "volume"


def _described(entry: ListedEntry) -> str:
    time = f" with the data of {entry['time']}" if entry["time"] else ""
    return f"a {entry['kind']}{time}"


def _best(entries: list[ListedEntry]) -> ListedEntry:
    """Return the best entry of a claim's name. They come with the most recently deleted first,
    which decides if the time of any is unknown."""
    are_dated = all(entry["time"] for entry in entries)

    def as_copy(entry: ListedEntry) -> KnownCopy:
        copy = KnownCopy(
            kind=ORPHAN if entry["orphaned"] else TRASH,
            name=entry["name"],
            node=entry["node"],
            time=None,
            epoch=0,
            taken=not _is_volume(entry),
        )
        if not are_dated:
            return copy
        return evolve(
            copy,
            time=seconds(entry["time"]),
            epoch=entry["epoch"] if entry["claimExists"] else 0,
            origin=(entry["claimUid"], entry["epoch"]),
        )

    return ranked(entries, as_copy)[0]


def _listing(client: Client) -> Trash:
    listing = volume_routes.trash(client)
    places.warn_of_silent(listing["silent"])
    return listing


def _matching(client: Client, prefix: str, node: str) -> list[ListedEntry]:
    """Return the entries with this name, or else those whose name starts so, last deleted first."""
    entries = [e for e in _listing(client)["items"] if node in ("", e["node"])]
    exact = [e for e in entries if e["name"] == prefix]
    return exact or [e for e in entries if e["name"].startswith(prefix)]


def _only(entries: list[ListedEntry]) -> ListedEntry:
    if len(entries) > 1:
        names = ", ".join(f"{e['name']} on {e['node']}" for e in entries)
        hint = "give the whole name of one (undelete takes it as --entry), or --node"
        raise Failure(f"several entries match: {names}", hint)
    return entries[0]


def _restore(client: Client, entry: ListedEntry, claim: str, namespace: str) -> None:
    place = places.parse(claim, namespace)
    query = {
        "node": entry["node"],
        "entry": entry["name"],
        "directory": entry["directory"],
        "namespace": place.namespace,
        "claim": place.name,
    }
    path = f"{BASE}/restore?{urlencode(query, errors='replace')}"
    done = damage.asking(client, Terminal(), lambda: client.request("POST", path, b"")).json()
    output.write(f"persistentvolumeclaim/{place.name} restored on node {done['node']}\n")
