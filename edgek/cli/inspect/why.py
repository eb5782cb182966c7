"""`edgek why`: prints the agent's explanation of the state of a project or an object."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import click

from edgek.api.answers import messages
from edgek.cli import options, pod_arguments
from edgek.cli.inspect import since as past
from edgek.cli.inspect.status import PATH
from edgek.cli.output import formats as output
from edgek.cli.output import project_page, reports
from edgek.client import kinds
from edgek.client.causes import age, named, told_of
from edgek.client.failure import Failure, one_line, printable
from edgek.client.http import Client
from edgek.client.targets import Target

if TYPE_CHECKING:
    from edgek.api.answers.projects import ListedProject


@click.command(
    epilog=options.examples("""
edgek why blog
edgek why deploy/web
edgek why pod web-7d4b9-x2x1a
edgek why node attic -v
edgek why deploy/web --since 12h     what happened last night
""")
)
@options.objects_argument("[PROJECT | KIND NAME | KIND/NAME]")
@options.namespace_option
@past.since_option
@reports.verbose_option
@reports.form_option
def why(
    args: tuple[str, ...], namespace: str, since: past.Since | None, verbose: bool, form: str
) -> None:
    """Explain the state of a project or an object, with all that you can do about it.

    In a Compose project's folder, you can leave its name out. If a pod has the name of a project,
    that name means the pod, and -n names the project. A service stands for its project.
    """
    client = Client()
    if since is not None:
        past.tell(client, _former(client, args, namespace), namespace, since, form)
        return
    subject = _subject(client, args, namespace)
    if form != "text":
        reports.show(_document(client, subject, namespace), form)
        return
    if isinstance(subject, Target):
        lines = explain(client, subject, namespace, brief=not verbose)
    else:
        lines = project_page.of_one(subject, client.get(PATH), with_choices=True)
    output.write(printable("\n".join(lines) + "\n"))


def _subject(client: Client, args: tuple[str, ...], namespace: str) -> Target | ListedProject:
    return _named(client, args, namespace) if args else _implied(client, namespace)


def _former(client: Client, args: tuple[str, ...], namespace: str) -> Target:
    """Like `_subject`, but a bare name may also be that of a deleted pod."""
    try:
        subject = _subject(client, args, namespace)
    except Failure as failure:
        if failure.reason != "NotFound" or len(args) != 1 or "/" in args[0] or failure.hint:
            raise
        return Target(kinds.find("pods"), args[0])
    return subject if isinstance(subject, Target) else past.project(subject["name"])


def _document(client: Client, subject: Target | ListedProject, namespace: str) -> dict[str, Any]:
    if isinstance(subject, Target):
        return dict(client.get(_path(subject, namespace)))
    causes = client.get(PATH)["causes"]
    own = [cause for cause in causes if project_page.concerns(cause, subject["name"])]
    return {"project": subject, "causes": own}


def _named(client: Client, args: tuple[str, ...], namespace: str) -> Target | ListedProject:
    try:
        return pod_arguments.target(client, namespace, *args)
    except Failure as failure:
        from edgek.cli import naming

        typed = namespace if options.is_typed("namespace") else None
        is_no_pod = len(args) == 1 and failure.reason in ("NotFound", "Forbidden")
        if is_no_pod and not typed:
            with suppress(Failure):
                return naming.existing(client, args[0])
        if is_no_pod or len(args) == 2:
            with suppress(Failure, OSError):
                project = naming.project(client, None if is_no_pod else args[0], typed)
                if _has_service(client, project, args[-1]):
                    return naming.existing(client, project)
        is_unknown = is_no_pod and not typed and failure.reason == "NotFound"
        if is_unknown and pod_arguments.may_mean_project(client, args[0]):
            missing = naming.missing(args[0])
            missing.hint = "; ".join(filter(None, (missing.hint, failure.hint)))
            raise missing from None
        raise


def _has_service(client: Client, project: str, name: str) -> bool:
    from edgek.projects.compose.names import dns_name
    from edgek.projects.membership import SERVICE

    found = client.get(f"{kinds.find('services').path(project)}?labelSelector={SERVICE}")
    return any(doc["metadata"]["name"] == dns_name(name) for doc in found["items"])


def _implied(client: Client, namespace: str) -> ListedProject:
    from edgek.cli import naming

    try:
        name = naming.project(client, None, namespace if options.is_typed("namespace") else None)
    except Failure as failure:
        if failure.reason:  # The agent has refused, or is not there.
            raise
        raise click.UsageError(f"name a project or an object: {failure.message}") from None
    return naming.existing(client, name)


def _path(target: Target, namespace: str) -> str:
    where = namespace if target.kind.namespaced else "-"
    place = "/".join(quote(p, safe="") for p in (target.kind.plural, where, target.name))
    return f"/apis/edgek.dev/v1/why/{place}"


def explain(client: Client, target: Target, namespace: str, *, brief: bool = False) -> list[str]:
    """The state of the object in one line, followed by the agent's explanation."""
    query = "?brief=true" if brief else ""
    response = client.get(_path(target, namespace) + query)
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
    settled, causes = response["settled"], response["causes"]
    if settled.get("remedy") and not any(map(told_of, causes)):
        yield f"remedy: {settled['remedy']}"
    for cause in causes:
        if not cause["kind"]:
            yield cause["reason"]
        elif cause["reason"] not in settled["reason"] and cause["affects"]:
            yield f"caused by {named(cause)}: {cause['reason']}"
        if told := told_of(cause):
            yield from messages.lines(told, with_choices=True)[1:]
        elif cause["remedy"]:
            yield f"remedy: {cause['remedy']}"
    for warning in settled.get("warnings", ()):
        yield f"warning: {warning['text']}"
        if warning["remedy"]:
            yield f"  remedy: {warning['remedy']}"
