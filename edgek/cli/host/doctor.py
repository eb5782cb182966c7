"""`edgek doctor`: checks whether this host can run edgek, and says how to fix it.

In JSON, each of the `findings` has `check`, `severity`, `message`, the list `fix` and, for a taken
port, `setting`. `passed` and `notChecked` have the other checks. `notes` are limits of the host
that have no fix. Only findings change the exit code.
"""

from __future__ import annotations

import os
import shlex
import shutil
import sys
import textwrap
import threading
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import groupby
from pathlib import Path
from typing import NamedTuple

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.client.failure import Failure, printable
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.host.facts.findings import CHECKS, ERROR, WARNING, Finding
from edgek.util.humanize import counted

WIDTH_MAX = 100
ANSWER_S = 10.0


class _Report(NamedTuple):
    findings: list[Finding]
    unchecked: Sequence[tuple[str, str]]
    notes: Sequence[str] = ()  # limits of the host that have no fix


@click.command(
    epilog=options.examples("""
sudo edgek doctor
edgek doctor               without root: says what it could not check
edgek doctor -o json
""")
)
@click.option(
    "--config",
    "file",
    type=click.Path(path_type=Path, dir_okay=False, readable=False),
    help="The agent's settings  [default: /etc/edgek/agent.toml, if it exists]",
)
@reports.form_option
def doctor(file: Path | None, form: str) -> None:
    """Check this host, and print the command that fixes each problem.

    It needs no running agent and changes nothing. An error keeps pods from working; a warning does
    not. An Unsettled cluster is a warning. The exit code is 1 if there is either.
    """
    findings, unchecked, notes = _examine(file)
    others = {finding.check for finding in findings} | {name for name, _ in unchecked}
    passed = [name for name in CHECKS if name not in others]
    document = {
        "findings": [finding._asdict() | {"fix": list(finding.fix)} for finding in findings],
        "notChecked": [{"check": name, "reason": reason} for name, reason in unchecked],
        "passed": passed,
        "notes": list(notes),
    }
    if form == "text":
        lines = [_wrapped(f"Note: {note}") + "\n" for note in notes]
        lines += _lines(findings, unchecked, passed)
        output.write(printable("\n".join(lines) + "\n"))
    else:
        reports.show(document, form)
    sys.exit(1 if findings else 0)


def _examine(file: Path | None) -> _Report:
    try:
        from edgek.procedures.doctor import checks, facts, fencer, platform
    except ImportError:
        from edgek.procedures.doctor import programs

        python, error = programs.read_python()
        if not error:
            raise
        others = [
            (name, "Repair the installation first.") for name in CHECKS if name != "installation"
        ]
        return _Report([programs.broken_python(python, error)], others)
    found = facts.gather(file)
    notes = fencer.notes(found.fencer_state)
    if not found.config.witness:
        notes += platform.notes(found.host)
    try:
        of_cluster = _ask_agent(os.environ.get("EDGEK_SOCKET") or str(found.config.socket))
    except Failure as failure:
        reason = f"The agent did not give its verdict: {failure.message}."
        return _Report(checks.findings(found), (*found.unchecked, ("cluster", reason)), notes)
    return _Report([*checks.findings(found), *_adopted(), *of_cluster], found.unchecked, notes)


def _adopted() -> Iterator[Finding]:
    from edgek.procedures.docker import docker, record

    with suppress(OSError):  # Only root reads the records.
        records = record.read_all().values()
        for each in (each for each in records if each.is_moving):
            words = shlex.quote(each.project)
            if each.state != record.ADOPTING:
                words = f"--undo {words}"
            message = f"The project {each.project} is {each.state}. If that was interrupted:"
            yield Finding("cluster", WARNING, message, (f"sudo edgek adopt {words}",))
        adopted = [each.project for each in records if each.state == record.ADOPTED]
        containers = docker.of_compose() if adopted else []
        for name in adopted:
            own = [each for each in containers if each.project == name]
            fix = (f"sudo edgek adopt {shlex.quote(name)}",)
            if any(each.is_running for each in own):
                message = f"Docker runs the adopted project {name} too, which can ruin its data."
                yield Finding("cluster", ERROR, f"{message} To stop it:", fix)
            elif not all(each.is_retired for each in own):
                message = (
                    f"Docker's containers of the adopted project {name} have their old names, "
                    "by which a cron job can start them. To rename them:"
                )
                yield Finding("cluster", WARNING, message, fix)


def _ask_agent(socket: str) -> list[Finding]:
    """Return the findings that depend on the cluster, as this host's agent sees it."""
    client = Client(socket)
    timer = threading.Timer(ANSWER_S, client.abort)  # A doctor is needed most when it hangs.
    timer.start()
    try:
        report = cluster.get(client, "status")
        found = []
        with suppress(Failure):  # Only an administrator may list the members.
            listed = cluster.get(client, "membership")
            if any("podPath" in member for member in listed.get("members", ())):
                timer.cancel()  # The agent answers, and a broken path takes longer to confirm.
                for path in cluster.probe_paths(client).values():
                    if path["state"] not in ("ok", "not-run"):
                        found.append(Finding("peers", WARNING, " ".join(path["message"]), ()))
                report = cluster.get(client, "status")
        return [*found, *_damaged_images(report), *_verdict(report)]
    finally:
        timer.cancel()
        client.close()


def _damaged_images(report: Doc) -> list[Finding]:
    """Return a finding if the agent has found damaged images on this host."""
    images = report.get("health", {}).get("images")
    if images is None or images["ok"]:
        return []
    return [Finding("podman", WARNING, images["message"], ("edgek image ls",))]


def _verdict(report: Doc) -> list[Finding]:
    """Return the agent's verdict as a finding, if it is Unsettled."""
    from edgek.client.causes import named

    if report["settled"]["state"] != "Unsettled":
        return []
    reason = report["settled"]["reason"]
    if causes := [cause for cause in report["causes"] if cause["state"] == "Unsettled"]:
        more = f", and {counted(len(causes) - 1, 'more problem')}" if causes[1:] else ""
        reason = f"{named(causes[0])}: {causes[0]['reason']}{more}"
    message = f"The cluster is Unsettled: {reason}. This lists the remedies:"
    return [Finding("cluster", WARNING, message, ("edgek status",))]


def _lines(
    findings: Sequence[Finding], unchecked: Sequence[tuple[str, str]], passed: Sequence[str]
) -> Iterator[str]:
    for finding in findings:
        yield _wrapped(f"{finding.severity.upper()} {finding.check}: {finding.message}")
        yield from (f"    {command}" for command in finding.fix)
        yield ""
    for reason, group in groupby(unchecked, key=lambda pair: pair[1]):
        yield _wrapped(f"Not checked: {', '.join(name for name, _ in group)}. {reason}")
    yield _wrapped(f"Passed: {', '.join(passed) or 'nothing'}.")
    errors = sum(finding.severity == ERROR for finding in findings)
    if findings:
        yield f"Found {counted(errors, 'error')} and {counted(len(findings) - errors, 'warning')}."
    else:
        yield "No problems found."


def _wrapped(text: str) -> str:
    if not sys.stdout.isatty():
        return text
    width = min(shutil.get_terminal_size().columns, WIDTH_MAX)
    return textwrap.fill(
        text, width, subsequent_indent="  ", break_long_words=False, break_on_hyphens=False
    )
