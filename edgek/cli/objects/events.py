"""`edgek events`: lists recent events of all hosts, oldest first."""

from __future__ import annotations

from urllib.parse import urlencode

import click

from edgek.cli import options
from edgek.cli.inspect import since as past
from edgek.cli.objects.get import TABLE
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.client import kinds, targets
from edgek.client.http import Client


@click.command(
    epilog=options.examples("""
edgek events
edgek events -A --warnings
edgek events --for deploy/web -w
edgek events -A --since yesterday
""")
)
@options.namespace_option
@options.all_namespaces_option
@click.option(
    "--for",
    "about",
    metavar="KIND/NAME",
    default="",
    help="Only those of this object and its pods.",
)
@click.option("--warnings", is_flag=True, help="Only events of type Warning.")
@click.option("-w", "--watch", is_flag=True, help="Keep printing new events.")
@past.since_option
@reports.form_option
def events(
    *,
    namespace: str,
    everywhere: bool,
    about: str,
    warnings: bool,
    watch: bool,
    since: past.Since | None,
    form: str,
) -> None:
    """List recent events of a namespace or an object.

    Each host keeps its own events, and all hosts are asked. A host that does not answer within a
    second is named on stderr. --watch follows the hosts that are members when it starts.
    """
    client, target = Client(), targets.one([about]) if about else None
    if since is not None:
        past.refuse_watch(watch)
        subject = target or (None if everywhere else past.project(namespace))
        asked = {**since, **past.WHOLE, "warnings": str(warnings).lower()}
        past.tell(client, subject, namespace, asked, form)
        return
    if watch and form != "text":
        raise click.UsageError(f"give either --watch or -o {form}")
    chosen = []
    if target:
        chosen += [f"involvedObject.kind={target.kind.name}", f"involvedObject.name={target.name}"]
        everywhere = everywhere or not target.kind.namespaced
    if warnings:
        chosen.append("type=Warning")
    query = {"fieldSelector": ",".join(chosen), "namespaces": "true" if everywhere else ""}
    query["hosts"] = "true"
    if target and target.kind.name != "Pod":
        query["owned"] = "true"
    if watch:
        query["watch"] = "true"
    params = urlencode({k: v for k, v in query.items() if v})
    path = kinds.find("events").path("" if everywhere else namespace) + f"?{params}"
    if form != "text":
        reports.show(client.get(path), form)
        return
    answer = client.stream(path, TABLE) if watch else client.request("GET", path, accept=TABLE)
    printed = False
    for chunk in answer.chunks():
        output.write(chunk.decode("utf-8", "replace"))
        printed = printed or bool(chunk)
    if not printed:
        output.write("no recent events\n")
