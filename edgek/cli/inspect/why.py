"""`edgek why`: prints the agent's explanation of the state of a project or an object."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any
from urllib.parse import quote

import click

from edgek.cli import options, pod_arguments
from edgek.cli.inspect.status import PATH
from edgek.cli.output import formats as output
from edgek.cli.output import project_page
from edgek.client.causes import age, named
from edgek.client.failure import Failure, one_line, printable
from edgek.client.http import Client
from edgek.client.targets import Target


@click.command(
    epilog=options.examples("""
edgek why blog
edgek why deploy/web
edgek why pod web-7d4b9-x2x1a
edgek why node attic
""")
)
@options.objects_argument("[PROJECT | KIND NAME | KIND/NAME]")
@options.namespace_option
def why(args: tuple[str, ...], namespace: str) -> None:
    """Explain the state of a project or an object, with all that you can do about it.

    In a Compose project's folder, you can leave its name out. If a pod has the name of a project,
    that name means the pod, and -n names the project.
    """
    client = Client()
    lines = _of_named(client, args, namespace) if args else _of_implied(client, namespace)
    output.write(printable("\n".join(lines) + "\n"))


def _of_named(client: Client, args: tuple[str, ...], namespace: str) -> list[str]:
    try:
        target = pod_arguments.target(client, namespace, *args)
    except Failure as failure:
        is_no_pod = len(args) == 1 and failure.reason in ("NotFound", "Forbidden")
        if is_no_pod and not options.is_typed("namespace"):
            with suppress(Failure):
                return _of_project(client, args[0])
            if failure.reason == "NotFound" and _means_project(failure):
                raise _no_project(args[0]) from None
        raise
    return explain(client, target, namespace)


def _means_project(missing_pod: Failure) -> bool:
    """Return whether the site has Compose projects, and nothing else has the missing name."""
    from edgek.cli.plain import names

    return missing_pod.hint == names.LIST_THEM


def _no_project(name: str) -> Failure:
    return Failure(f'there is no project "{name}"', "`edgek project list` lists them")


def _of_implied(client: Client, namespace: str) -> list[str]:
    from edgek.cli import naming

    try:
        name = naming.project(client, None, namespace if options.is_typed("namespace") else None)
    except Failure as failure:
        if failure.reason:  # The agent has refused, or is not there.
            raise
        raise click.UsageError(f"name a project or an object: {failure.message}") from None
    return _of_project(client, name)


def _of_project(client: Client, name: str) -> list[str]:
    from edgek.cli import naming
    from edgek.client import projects

    for project in projects.listed(client):
        if project["name"] == naming.given_namespace(name):
            return project_page.of_one(project, client.get(PATH), with_choices=True)
    raise _no_project(name)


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
