"""`edgek volume recover`: lists the copies of a claim, and goes on from the chosen one."""

from __future__ import annotations

import sys
from contextlib import closing
from typing import cast

import click

from edgek.api import copies
from edgek.api.answers.copies import Catalogue, Copy, ListedCopy, Recovery
from edgek.api.copies import BACKUP, BOUND, EMPTY, ORPHAN, RELEASED, REPLICA, SNAPSHOT, TRASH
from edgek.cli import options
from edgek.cli.console import Terminal
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.cli.volumes import snapshots
from edgek.cli.volumes.places import warn_of_silent
from edgek.client import caller
from edgek.client.console import Choice, Console, Question, decide, require_consent
from edgek.client.failure import Failure, escaped
from edgek.client.http import Client
from edgek.client.routes.volumes import FilesAddress, catalogue
from edgek.procedures.points import STANDINGS

BEGINNING = "1970-01-01T00:00:01Z"  # the start of a loss that reaches back without limit
FAILED = (
    "is the data of the failed version, whose update was rolled back. Recovering it changes only "
    "this claim: the group's members keep the old version, and its other claims their data"
)


@click.command(
    epilog=options.examples("""
edgek volume recover data                          list the copies; a terminal then asks for one
edgek volume recover data --from replica-4f02c1    go on from that copy
edgek volume recover data --from before-upgrade    from the snapshot of that name
edgek volume recover data --from replica --force   from its newest replica; the old host is off
edgek volume recover data --from backup-7d1c90e2   from an off-site backup
edgek volume recover data --from empty             start again without data
""")
)
@snapshots.claim_argument
@click.option(
    "--from",
    "source",
    metavar="COPY",
    default="",
    help="The copy to go on from, or its kind or name if only one has that, or `replica` for the "
    "newest replica, or `empty`.",
)
@click.option("--node", metavar="NODE", default="", help="The copy's node, or the new volume's.")
@click.option("--force", is_flag=True, help="Go on although the old host may still be running.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask before an intact volume is replaced.")
@options.accept_damage_option
@options.namespace_option
@reports.form_option
def recover(
    claim: str, source: str, node: str, force: bool, yes: bool, namespace: str, form: str
) -> None:
    """List a claim's copies, and go on from one of them.

    The claim's pods are replaced on the copy's host. The volume that it had is kept, so you can
    choose again. `edgek help recovery` has more.
    """
    place = snapshots.parse_claim(claim, namespace)
    # A recovery from another copy does not wait for a repository that is unreachable.
    listing = _listing(place, _names_backup(source) or not source)
    for problem in listing["unread"]:
        sys.stderr.write(f"Warning: {escaped(problem)}\n")
    warn_of_silent(listing["silent"])
    terminal = Terminal(is_document=form != "text")
    asks = not yes and terminal.can_ask and options.on_terminal()
    if not source and form != "text":
        reports.show(listing, form)
        return
    is_named = bool(source)
    if not source:
        source = _offer(listing, place, asks)
    if not source:
        return
    chosen = None if source == EMPTY else _choose(listing, source, node)
    if chosen and source == chosen["kind"] and chosen.get("standing") == "Doubtful":
        _require_chosen(chosen, place, terminal, yes=yes)
    if chosen and chosen.get("failedUpdate"):
        sys.stderr.write(f"Warning: {chosen['id']} {FAILED}.\n")
        require_consent(terminal, yes=yes)
    elif is_named and not listing["risk"] and _replaces_live(chosen, listing):
        new = escaped(_named(chosen)) if chosen else "an empty one"
        terminal.note(f"This stops the pods, and replaces the intact volume with {new}.")
        if chosen and chosen["kind"] == REPLICA:
            move = f"edgek volume move {place.namespace}/{place.name} {chosen['node']}"
            terminal.note(f"To change its host without losing data, run `{move}` instead.")
        require_consent(terminal, yes=yes)
    # The node of a final or a fenced replica can tell by itself whether the old pods have ended.
    is_uncertain = not chosen or (chosen["losesSince"] and not chosen.get("fenced"))
    if listing["risk"] and is_uncertain and not force:
        named = () if is_named else ("--from", source)
        command = caller.current.again(*named, "--force")
        go_on = Choice("1", "go on, because that host is switched off", command)
        lines = [f"{listing['risk']}."]
        if chosen and chosen["time"]:
            lines.append(f"The copy {chosen['id']} has the data of {chosen['time']}.")
        decide(terminal, Question(lines, [go_on]), yes=yes, dry_run=False)
        force = True
    query = {"from": EMPTY, "node": node, "force": str(force).lower()}
    if chosen:
        query |= {"from": chosen["id"], "node": node or chosen["node"]}
    done = cast("Recovery", snapshots.run("POST", "recover", place, **query))
    _report(done, place, form)
    if done["changed"] and done["stalled"]:
        raise Failure(
            f"the data is not in place yet, and the claim's pods wait: {escaped(done['stalled'])}",
            f"the agent keeps trying; see: edgek why pvc/{place.name} -n {place.namespace}",
        )


def _require_chosen(copy: ListedCopy, place: FilesAddress, console: Console, *, yes: bool) -> None:
    """Raise Undecided unless a person takes this doubtful copy, which only its kind has named."""
    fact = f"The copy {copy['id']} is in doubt: {STANDINGS['Doubtful'].meaning}."
    command = caller.current.again("--from", copy["id"], without=["--from"])
    take = Choice("1", "go on from that copy", command)
    listing = caller.current.other("volume", "recover", f"{place.namespace}/{place.name}")
    otherwise = f"choose another copy that `{listing}` lists"
    decide(console, Question([fact], [take], otherwise), yes=yes, dry_run=False)


def _named(copy: ListedCopy) -> str:
    return f"{copy['id']} ({copy['name']})" if copy["kind"] == SNAPSHOT else copy["id"]


def _replaces_live(chosen: ListedCopy | None, listing: Catalogue) -> bool:
    """Return whether the claim has an intact volume other than the chosen copy."""
    live = [item for item in listing["items"] if item["kind"] == BOUND and not _why_unusable(item)]
    return any(not chosen or item["id"] != chosen["id"] for item in live)


def _listing(place: FilesAddress, backups: bool) -> Catalogue:
    with closing(Client()) as client:
        return catalogue(client, place, with_backups=backups)


def _offer(listing: Catalogue, place: FilesAddress, asks: bool) -> str:
    """Print the copies. Return the one that a person chooses, or ""."""
    name = f"{place.namespace}/{place.name}"
    if listing["items"]:
        output.write(_table(listing["items"]))
    if others := ", ".join(listing["failedOverWith"]):
        output.write(
            f"The failover also left writes of {others} behind. Recovering this claim alone parts "
            "it from them, such as a database from its uploads.\n"
        )
    usable = [item for item in listing["items"] if not _why_unusable(item)]
    if all(item["foreign"] for item in usable):
        raise _no_copy(listing, name)
    if all(item["kind"] == BOUND and not item["losesSince"] for item in usable):
        output.write("The claim's volume is intact, and it has no other usable copy.\n")
        return ""
    if asks:
        question = "Go on from which copy? (a name under COPY, or Enter for none)"
        return Terminal(asks_on_stdout=True).prompt(question, default="").strip()
    force = f" --force\nThat needs --force because {listing['risk']}." if listing["risk"] else ""
    output.write(f"To go on from one, run:\n  edgek volume recover {name} --from COPY{force}\n")
    return ""


def _table(items: list[ListedCopy]) -> str:
    rows, notes = [("COPY", "NODE", "DATA AS OF", "WOULD LOSE", "NAME")], ""
    for item in items:
        why = _why_unusable(item)
        loss = f"writes since {item['losesSince']}" if item["losesSince"] else "nothing"
        loss = f"some {loss}" if _has_gap(item) else loss
        time = item["time"] or ("now" if item["kind"] == BOUND and not why else "unknown")
        loss = "everything" if item["foreign"] else loss
        loss = "(unusable)" if why else loss
        name = escaped(item["name"] + _whose(item))
        rows.append((item["id"], item["node"] or "-", time, loss, name))
        host = f" on {item['node']}" if item["node"] and item["reachable"] else ""
        notes += f"{item['id']}{host}: {escaped(why)}\n" if why else ""
        notes += f"{item['id']} {FAILED}.\n" if item.get("failedUpdate") else ""
        if files := item.get("damage"):
            notes += f"{item['id']} is damaged: {escaped(files)}.\n"
        if standing := STANDINGS.get(item.get("standing", "")):
            notes += f"{item['id']} is marked as {standing.label}, because {standing.meaning}.\n"
        for span in () if why else item["lostWrites"]:
            start = "until" if span["since"] == BEGINNING else f"from {span['since']} to"
            has_ended = span["since"] <= (item["time"] or "") < span["until"]
            until = item["time"] if has_ended else span["until"]
            notes += f"{item['id']} has the writes {start} {until}, "
            notes += "which the claim lacks.\n"
    if any(map(_has_gap, items)):
        notes += "A copy that would lose some writes may have a gap before its own time, as after "
        notes += "a failover. It also lacks all that came after that time.\n"
    return output.table(rows) + notes


def _has_gap(item: ListedCopy) -> bool:
    """Return whether a usable copy may lack writes that are older than its newest data."""
    since, time = item["losesSince"], item["time"]
    if item["foreign"] or _why_unusable(item) or not since or not time:
        return False
    return since < time


def _whose(item: Copy) -> str:
    """Return the mark of a backup that this cluster has not made."""
    if item["foreign"]:
        return f" (of another cluster, {item['cluster'][:8]})"
    return " (from before this cluster's restore)" if item["cluster"] else ""


def _why_unusable(item: ListedCopy) -> str:
    return item["problem"] if item["reachable"] else f"node {item['node']} did not answer"


def _no_copy(listing: Catalogue, name: str) -> Failure:
    where = " on the nodes that answered" if listing["silent"] else ""
    ways = "bring back the host or the disk, " if listing["items"] or where else ""
    if any(item["foreign"] for item in listing["items"]):
        where = f" of its own{where}"
        ways += "take another cluster's data with --from COPY, "
    ways += "restore a backup (see `edgek help recovery`), or "
    if not listing["exists"]:
        message = f"the claim {name} does not exist, and it has left no usable copy{where}"
        return Failure(message, f"check its name, {ways}apply its manifest to start empty")
    hint = f"{ways}start empty with `edgek volume recover {name} --from {EMPTY}`"
    return Failure(f"the claim {name} has no usable copy{where}", hint)


def _names_backup(source: str) -> bool:
    return source.startswith(BACKUP) or "/" in source.removeprefix("pv/")


def _candidate(item: ListedCopy) -> str:
    """Name a copy in a refusal. The trash has deleted volumes beside what was copied from them."""
    what = " (a deleted volume)" if item["kind"] == TRASH and not item["taken"] else _whose(item)
    return f"{item['id']} on {item['node']}{what}"


def _choose(listing: Catalogue, source: str, node: str) -> ListedCopy:
    items = [
        item for item in listing["items"] if node in ("", item["node"]) or item["kind"] == BACKUP
    ]
    found = [item for item in items if source == item["id"]] or [
        item for item in items if source.removeprefix("pv/") in (item["kind"], item["name"])
    ]
    if source == BACKUP:  # Another cluster's is taken only by its own name.
        found = [item for item in found if not item["foreign"]]
    if source == REPLICA and {item["kind"] for item in found} == {REPLICA}:
        found = _newest_replica(found)
    volumes = [item for item in found if not item["covered"]]
    if source != BACKUP and len(volumes) == 1 and len({item["epoch"] for item in found}) == 1:
        found = volumes  # The others are replicas and snapshots that went to the trash with it.
    if len(found) != 1:
        shown = found or listing["items"]
        names = ", ".join(escaped(_candidate(item)) for item in shown)
        what = "several copies match" if found else "no copy matches"
        owner = "the nodes that answered have" if listing["silent"] else "the claim has"
        hint = f"{owner}: {names or 'none'}"
        if not found and source in (TRASH, RELEASED, ORPHAN, BACKUP):
            hint += "; only a cluster administrator sees backups and what a deleted claim has left"
        elif found or not _names_backup(source):
            hint += "; to list all copies with their times, omit --from"
        raise Failure(f"{what} {escaped(source)}", hint)
    if why := _why_unusable(found[0]):
        raise Failure(f"the copy {found[0]['id']} is unusable: {why}")
    return found[0]


def _newest_replica(replicas: list[ListedCopy]) -> list[ListedCopy]:
    """Return the newest replica alone. If that is unusable or in doubt, return all, so that a
    person names one."""
    newest = copies.newest(replicas, copies.from_answer)
    copy = copies.from_answer(newest)
    return [newest] if copy.is_usable() and copy.is_good() else replicas


def _report(done: Recovery, place: FilesAddress, form: str) -> None:
    copy, claim = done["from"], f"persistentvolumeclaim/{place.name}"
    if done["risk"]:
        sys.stderr.write(f"Warning: {done['risk']}.\n")
    if done["changed"] and not done["majority"]:
        sys.stderr.write(
            "Warning: no majority of the members has acknowledged this. Until they hear from node "
            f"{copy['node']}, the others may run the pods on the old volume.\n"
        )
    if form != "text":
        reports.show(done, form)
    elif not done["changed"]:
        output.write(f"{claim} unchanged: {copy['id']} is its volume already\n")
    else:
        source = "an empty volume" if copy["kind"] == EMPTY else escaped(copy["id"] + _whose(copy))
        data = f", with the data of {copy['time']}" if copy["time"] else ""
        if "atomic" in copy:
            data += f" ({snapshots.atomicity({**copy})})"
        stalled = done["stalled"]
        verb = "is being recovered" if stalled else "recovered"
        output.write(f"{claim} {verb} on node {copy['node']} from {source}{data}\n")
        if done.get("final"):
            output.write("Nothing is lost: the replica was taken when the old host shut down.\n")
        for span in done.get("alsoLacks", ()):
            output.write(f"That snapshot followed a restore, so it also lacks any writes {span}.\n")
        folder = escaped(done["folder"])
        if folder and not stalled:
            output.write(f"The data is in {folder}. What it replaced is kept in the trash.\n")
        if note := escaped(done["note"]):
            output.write(f"{note}\n")
        for kept in done["kept"]:
            output.write(f"Its former volume pv/{kept['volume']} on node {kept['node']} is kept.\n")
            if folder := escaped(kept.get("folder", "")):
                output.write(f"The folder {folder} there is now stale: nothing uses it.\n")
                node = kept.get("advisedNode", kept["node"])
                move = f"edgek project move {place.namespace} {node}"
                where = "that folder" if node == kept["node"] else f"a folder on {node}"
                output.write(f"To bring the recovered data into {where}, run: {move}\n")
        for other in done["elsewhere"]:
            name, node = f"{place.namespace}/{other}", copy["node"]
            output.write(
                f"Its pods also need the claim {other} on node {node}. Run `edgek volume move "
                f"{name} {node}`, or if its host is lost, `edgek volume recover {name}`.\n"
            )
