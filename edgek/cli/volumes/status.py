"""`edgek volume status`: joins claims, volumes and what their nodes report."""

from __future__ import annotations

from typing import Any
from urllib.parse import urlencode

import click

from edgek.api.volume_features import FIELDS, as_word, in_words
from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.cli.volumes import places
from edgek.cli.volumes.places import size
from edgek.client.http import Client
from edgek.client.routes.volumes import BASE
from edgek.status.printers.ages import human


@click.command(
    epilog=options.examples("""
edgek volume status -A             all volumes, and each node's free space
edgek volume status data           everything about one claim
edgek volume status data -o json
""")
)
@click.argument("claim", default="", metavar="[CLAIM]", shell_complete=places.claims)
@options.namespace_option
@options.all_namespaces_option
@reports.form_option
def status(claim: str, namespace: str, everywhere: bool, form: str) -> None:
    """Show each volume's node, use, features and replica."""
    show(claim, namespace, everywhere, form)


def show(claim: str, namespace: str, everywhere: bool, form: str) -> None:
    query = {} if everywhere else {"namespace": namespace}
    if claim:
        place = places.parse(claim, namespace)
        query = {"namespace": place.namespace, place.kind: place.name}
    report = Client().get(f"{BASE}/status?{urlencode(query, errors='replace')}")
    if form != "text":
        reports.show(report, form)
    elif claim:
        output.write("\n".join(_details(item) for item in report["items"]))
    else:
        where = "" if everywhere else f" in the namespace {namespace}"
        hint = "" if everywhere else " For the volumes of all projects, run `edgek volume ls -A`."
        volumes = _volumes(report["items"], everywhere) or f"There are no claims{where}.{hint}\n"
        output.write(volumes + _replicas(report["items"], everywhere) + _storage(report["storage"]))


def _details(item: dict[str, Any]) -> str:
    rows = [
        ("Claim:", f"{item['namespace']}/{item['claim']}" if item["claim"] else "-"),
        ("Status:", item["phase"]),
        ("Volume:", f"pv/{item['volume']}" if item["volume"] else "-"),
        ("Class:", item["storageClass"] or "-"),
        ("Node:", item["node"] or "-"),
        ("Path:", item["path"] or "-"),
        ("Used:", size(item["usedBytes"])),
        ("Requested:", size(item["requestedBytes"])),
    ]
    rows += [(f"{in_words(name).capitalize()}:", as_word(item.get(name))) for name in FIELDS]
    rows += [("Former claim:", item["formerClaim"])] if item.get("formerClaim") else []
    for replica in item.get("replicas", ()):
        state = f"at most {_age(replica)} old" if replica["time"] else "no copy yet"
        place = f" on node {replica['node']}" if replica["node"] else ""
        rows.append(("Replica:", f"{replica['name']}{place}, {state}"))
        rows += [("Replica problem:", replica["problem"])] if replica["problem"] else []
    return output.table(rows + ([("Problem:", item["problem"])] if item["problem"] else []))


def _volumes(items: list[dict[str, Any]], everywhere: bool) -> str:
    rows = [("CLAIM", "STATUS", "NODE", "USED", "REQUESTED", "FEATURES", "PATH")]
    problems = ""
    for item in items:
        name = f"{item['namespace']}/{item['claim']}" if everywhere else item["claim"]
        name = name if item["claim"] else f"pv/{item['volume']}"
        features = ", ".join(in_words(key) for key in FIELDS if item.get(key)) or "-"
        sizes = size(item["usedBytes"]), size(item["requestedBytes"])
        rows.append(
            (name, item["phase"], item["node"] or "-", *sizes, features, item["path"] or "-")
        )
        problems += f"{name}: {item['problem']}\n" if item["problem"] else ""
        if former := item.get("formerClaim"):
            problems += f"{name}: it was the volume of the claim {former}\n"
    return output.table(rows) + problems if items else ""


def _replicas(items: list[dict[str, Any]], everywhere: bool) -> str:
    rows, problems = [("REPLICA", "CLAIM", "NODE", "COPY AGE")], ""
    for item in items:
        claim = f"{item['namespace']}/{item['claim']}" if everywhere else item["claim"]
        for replica in item.get("replicas", ()):
            rows.append((replica["name"], claim, replica["node"] or "-", _age(replica)))
            problems += f"{replica['name']}: {replica['problem']}\n" if replica["problem"] else ""
    return "\n" + output.table(rows) + problems if rows[1:] else ""


def _age(replica: dict[str, Any]) -> str:
    return "-" if replica["ageSeconds"] is None else human(replica["ageSeconds"])


def _storage(items: list[dict[str, Any]]) -> str:
    rows = [("NODE", "CLASS", "FREE", "PATH")]
    rows += [(i["node"], i["storageClass"], size(i["freeBytes"]), i["path"]) for i in items]
    problems = (
        f"{i['node']}, {i['storageClass']}: {i['problem']}\n" for i in items if i["problem"]
    )
    return "\n" + output.table(rows) + "".join(problems) if items else ""
