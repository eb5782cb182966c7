"""The option --since, with which `why`, `events` and `status` tell what has happened."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import click

from edgek.client.failure import Failure

if TYPE_CHECKING:
    from edgek.client.http import Client
    from edgek.client.targets import Target

type Since = Mapping[str, str]  # as the query of a request
WHOLE = {"limit": "2000"}


def since_option(command: Any) -> Any:
    return click.option(
        "--since",
        metavar="TIME",
        callback=lambda _ctx, _param, text: None if text is None else parse(text),
        help="Tell what has happened since then, such as 12h, 03:00 or yesterday.",
    )(command)


def parse(text: str) -> Since:
    """A duration is sent as one, so that it holds even if the agent's clock differs from this."""
    from datetime import UTC, datetime

    from edgek.client import durations
    from edgek.procedures import local_time

    if text.strip()[-1:].isalpha():  # A bare number could mean an hour of the day, or seconds.
        try:
            return {"sinceSeconds": str(max(1, math.ceil(durations.seconds(text))))}
        except Failure:
            pass
    try:
        moment = local_time.parse(text, datetime.now(UTC), day_begins=True)
    except Failure as failure:
        hint = f"give a duration such as 12h, or a time: {failure.hint}"
        raise click.BadParameter(f"{failure.message}; {hint}") from None
    return {"sinceTime": moment.astimezone(UTC).isoformat(timespec="seconds")[:-6] + "Z"}


def refuse_watch(watch: bool) -> None:
    if watch:
        raise click.UsageError("give either --since or --watch")


def project(name: str) -> Target:
    from edgek.cli.naming import given_namespace
    from edgek.client import kinds, targets

    return targets.Target(kinds.find("namespaces"), given_namespace(name))


def tell(client: Client, target: Target | None, namespace: str, query: Since, form: str) -> None:
    """Print the timeline of an object, or without one that of the site."""
    import shutil

    from edgek.cli import options
    from edgek.cli.output import formats, reports, timeline
    from edgek.client.routes import timeline as route

    answer = route.of(client, target, namespace, query)
    if form == "text":
        width = shutil.get_terminal_size().columns if options.on_terminal() else None
        page = timeline.lines(answer, width=width, names_start="sinceTime" in query)
        formats.write("\n".join(page) + "\n")
    else:
        reports.show(answer, form)
