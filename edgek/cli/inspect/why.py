"""`edgek why`: prints the agent's explanation of an object's state."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any
from urllib.parse import quote

import click

from edgek.cli import options, pod_arguments
from edgek.cli.output import formats as output
from edgek.client.causes import age, named
from edgek.client.failure import one_line
from edgek.client.http import Client
from edgek.client.targets import Target


@click.command(
    epilog=options.examples("""
edgek why deploy/web
edgek why pod web-7d4b9-x2x1a
edgek why node attic
""")
)
@options.objects_argument("KIND NAME | KIND/NAME", required=True)
@options.namespace_option
def why(args: tuple[str, ...], namespace: str) -> None:
    """Explain the state of an object: what it is waiting for, and why it runs where it does."""
    client = Client()
    target = pod_arguments.target(client, namespace, *args)
    output.write("\n".join(explain(client, target, namespace)) + "\n")


def explain(client: Client, target: Target, namespace: str) -> list[str]:
    """The state of the object in one line, followed by the agent's explanation."""
    where = namespace if target.kind.namespaced else "-"
    place = "/".join(quote(p, safe="") for p in (target.kind.plural, where, target.name))
    response = client.get(f"/apis/edgek.dev/v1/why/{place}")
    settled = response["settled"]
    reason = f": {settled['reason']}" if settled.get("reason") else ""
    state = f"{target} is {settled['state']}{reason}{age(settled)}"
    advice = dict.fromkeys(_advice(response))
    said = {*advice, *(f"likely {line}" for line in advice)}
    said |= {warning["text"] for warning in settled.get("warnings", ())}
    lines = (line for line in response["lines"] if line not in said)
    return [one_line(state), *(f"  {one_line(line)}" for line in (*advice, *lines))]


def _advice(response: dict[str, Any]) -> Iterator[str]:
    """The causes in other objects, the remedies and the warnings."""
    settled, causes = response["settled"], response.get("causes", ())
    if settled.get("remedy"):
        yield f"remedy: {settled['remedy']}"
    for cause in causes:
        if not cause["kind"]:
            yield cause["reason"]
        elif cause["reason"] not in settled["reason"] and cause["affects"]:
            yield f"caused by {named(cause)}: {cause['reason']}"
        if cause["remedy"]:
            yield f"remedy: {cause['remedy']}"
    for warning in settled.get("warnings", ()):
        yield f"warning: {warning['text']}"
        if warning["remedy"]:
            yield f"  remedy: {warning['remedy']}"
