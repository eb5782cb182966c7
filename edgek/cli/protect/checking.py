"""`edgek protect --check`: prints what the checks have found, by project."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from edgek.api.document import Doc
from edgek.cli.console import Terminal
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.client.failure import Failure, one_line
from edgek.client.http import Client
from edgek.util.humanize import counted

_KINDS = ("points", "replica", "backup")


def run(timeout_s: float, form: str) -> None:
    """Raises Failure if there is a finding."""
    from edgek.procedures.protect import checking  # It is slow to import.

    report = checking.run(Client(), Terminal(is_document=form != "text"), timeout_s)
    if form == "text":
        output.write(text(report))
    reports.show(report, form)
    if count := sum(len(item["findings"]) for item in report["checks"]):
        raise Failure(f"the check has {counted(count, 'finding')}")


def text(report: Doc) -> str:
    rows = [("PROJECT", *map(str.upper, _KINDS))]
    lines = list[str]()
    for project in report["projects"]:
        own = [item for item in report["checks"] if item["project"] == project]
        rows.append((project, *(_cell([i for i in own if i["kind"] == kind]) for kind in _KINDS)))
        lines += dict.fromkeys(line for item in own for line in _remarks(item))
        for finding in (finding for item in own for finding in item["findings"]):
            lines += [f"{project}: {finding['text']}", *(f"  {step}" for step in finding["steps"])]
    lines += (f"{h['node']} was not checked: {h['message']}" for h in report["silentHosts"])
    table = output.table(rows) if report["projects"] else "No project has data yet.\n"
    if not lines:
        return table
    return table + "\n" + "".join(f"{one_line(line)}\n" for line in lines)


def _cell(items: Sequence[Doc]) -> str:
    """Sum up a project's copies of one kind."""
    if count := sum(len(item["findings"]) for item in items):
        return counted(count, "finding")
    if not items or any(item["notChecked"] for item in items):
        return "not checked" if items else "none"
    if any(map(_lacks_digests, items)):
        return "contents not compared"
    files = sum(item["files"] for item in items)
    total = sum(item.get("totalFiles", 0) for item in items)
    amount = f"{files:,} of {total:,}" if files < total else f"{files:,}"
    amount += " file" if max(files, total) == 1 else " files"
    words = {"replica": f"whole: {amount} compared", "backup": f"restored and compared: {amount}"}
    return words.get(items[0]["kind"], "whole")


def _lacks_digests(item: Doc) -> bool:
    return item["kind"] == "points" and not item.get("contentsCompared")


def _remarks(item: Doc) -> Iterator[str]:
    """Yield what is no finding, but limits the result."""
    project, kind = item["project"], item["kind"]
    title = "its restore points were" if kind == "points" else f"the {kind} {item['name']} was"
    if item["notChecked"]:
        yield f"{project}: {title} not checked: {item['notChecked']}"
    elif _lacks_digests(item) and not item["findings"]:
        name = item["name"]
        yield f"{project}: the point {name} lacks digests, so its contents were not compared"
    elif item["files"] < item.get("totalFiles", 0) and not item["findings"]:
        yield f"{project}: {title} checked in part, because there is no room for all its files"
    if item.get("skipped"):
        yield f"{project}: a restore skips this metadata of {item['skipped']}"
