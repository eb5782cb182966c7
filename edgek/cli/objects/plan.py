"""`edgek plan`: what an apply would change, where its pods would go, and whether they fit."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterator
from typing import Any

import click

from edgek.cli import options, reading
from edgek.cli.objects import diff
from edgek.cli.output import formats as output
from edgek.client import kinds
from edgek.procedures.manifests.prerequisites import lack_lines
from edgek.procedures.manifests.reader import Reader
from edgek.util.humanize import counted

EVICTED_MAX = 5  # pods named one by one


@click.command(
    epilog=options.examples("""
edgek plan -f web.yaml
edgek plan -R -f site/ > plan.txt
""")
)
@reading.files_option
@reading.values_options
@reading.compose_options
@reading.prune_option
@options.namespace_option
def plan(reader: Reader, namespace: str) -> None:
    """Show what an apply would change, where its pods would run, and what the site lacks.

    The answer comes first, with the command for each missing grant, class, address pool and issuer.
    The differences follow. The real scheduler is run on the current nodes and pods, but nothing is
    written.

    Exit code 0: nothing would change; 1: something would; 2: an error. What the site lacks does not
    change the exit code.
    """
    from edgek.client.http import Client
    from edgek.procedures.apply import ask

    with diff.errors_apart():
        response = ask(Client(), reader, namespace, dryRun=True, plan=True)
    changed = [it for it in diff.changed(response) if diff.changes(it["before"], it["after"], "")]
    rows, lacks = response["pods"], response["lacks"]
    summary = [*_answer(changed, rows, lacks), *lack_lines(lacks)]
    summary += (line for row in rows for line in lines(row))
    output.write("\n".join([*summary, *([""] if changed else []), ""]))
    sys.exit(1 if diff.show(changed) else 0)


def _answer(
    changed: list[dict[str, Any]], rows: list[dict[str, Any]], lacks: list[dict[str, Any]]
) -> Iterator[str]:
    """Say how much would change and whether the pods fit, with each reason for waiting once."""
    verbs = Counter(
        "create" if not item["before"] else "change" if item["after"] else "delete"
        for item in changed
    )
    parts = [", ".join(f"{counted(n, 'object')} to {verb}" for verb, n in verbs.items())]
    waiting: Counter[str] = sum((Counter(row["waiting"]) for row in rows), Counter())
    if waiting:
        parts.append(f"{counted(waiting.total(), 'pod')} would not fit")
    if stalled := sum(bool(row["stalls"]) for row in rows):
        parts.append(f"{counted(stalled, 'rollout')} would stall")
    if not waiting and not stalled and any(row["placed"] for row in rows):
        parts.append("all pods fit")
    yield "; ".join(part or "nothing would change" for part in parts)
    explained = {tuple(key) for lack in lacks if lack["blocks"] for key in lack["objects"]}
    rows = [row for row in rows if (row["kind"], row["namespace"], row["name"]) not in explained]
    for why, count in sum((Counter(row["waiting"]) for row in rows), Counter[str]()).items():
        whose = ", ".join(row["name"] for row in rows if why in row["waiting"])
        of_whom = f" of {whose}" if len(waiting) > 1 else ""
        yield f"  {counted(count, 'pod')}{of_whom} would wait: {why}"


def lines(row: dict[str, Any]) -> Iterator[str]:
    """Describe what would happen to one object's pods, if anything."""
    placed, waiting = row["placed"], row["waiting"]
    if not placed and not waiting and not row["go"]:
        return
    where = f" -n {row['namespace']}" if row["namespace"] != "default" else ""
    parts = [f"{counted(sum(placed.values()), 'new pod')} on {_nodes(placed)}"] if placed else []
    parts += [f"{count} kept" for count in [row["stay"]] if count]
    parts += [f"{count} removed" for count in [row["go"]] if count]
    parts += [f"{sum(waiting.values())} do not fit"] if waiting else []
    yield f"{kinds.find(row['kind']).resource}/{row['name']}{where}: {', '.join(parts)}"
    if row["evicted"]:
        names = ", ".join(row["evicted"][:EVICTED_MAX])
        more = " ..." if len(row["evicted"]) > EVICTED_MAX else ""
        yield f"  pods of lower priority would be evicted: {names}{more}"
    if row["stalls"]:
        cause = row["stalls"].rstrip(".")
        yield f"  the rollout would stall: no old pod may stop first, and {cause}"


def _nodes(placed: dict[str, int]) -> str:
    """ "n1", "n1 (2) and n2 (1)"."""
    if len(placed) == 1:
        return next(iter(placed))
    named = [f"{node} ({count})" for node, count in placed.items()]
    return " and ".join(filter(None, [", ".join(named[:-1]), named[-1]]))
