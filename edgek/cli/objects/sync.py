"""`edgek sync`: makes a GitSource fetch and apply its repository now."""

from __future__ import annotations

import sys
from datetime import UTC, datetime
from functools import cache

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.watching import Deadline, timed_out, until

SYNC = "edgek.dev/sync-requested-at"  # as in edgek.api.kinds.gitsource


@click.command(epilog=options.examples("edgek sync site --wait"))
@click.argument("name")
@click.option("--wait", is_flag=True, help="Wait for the result, and fail if it is not applied.")
@options.timeout_option("5m")
def sync(name: str, wait: bool, timeout_s: float) -> None:
    """Make the GitSource NAME fetch its repository now, and apply it.

    This also puts back what was changed by hand.
    """
    name, client, kind = name.removeprefix("gitsource/"), Client(), kinds.find("gitsource")
    path, request, title = kind.path("", name), datetime.now(UTC).isoformat(), f"gitsource/{name}"
    if client.get(path)["spec"].get("suspend"):
        hint = f"""resume it: edgek patch {title} -p '{{"spec": {{"suspend": false}}}}'"""
        raise Failure(f"{title} is suspended", hint)
    client.patch(path, {"metadata": {"annotations": {SYNC: request}}})
    warn_once = cache(lambda text: sys.stderr.write(f"Warning: {text}\n"))

    def is_answered(doc: Doc | None) -> bool:
        if doc is None:
            raise Failure(f"{title} was deleted", reason="NotFound")
        status = doc.get("status") or {}
        if away := [c for c in status.get("conditions", ()) if c["status"] == "Unknown"]:
            warn_once(f"{title} is {away[0]['message']}")  # Another node may yet take over.
            return False
        # A later request may have replaced this one.
        if status.get("lastHandledSync", "") != doc["metadata"]["annotations"].get(SYNC):
            return False
        for condition in status["conditions"]:
            if condition["status"] != "True" and condition["reason"] != "Pending":
                raise Failure(f"{title}: {condition['message']}")
        if applied := all(condition["status"] == "True" for condition in status["conditions"]):
            for warning in status.get("warnings", ()):
                warn_once(warning)
            output.write(f"{title}: commit {status['commit'][:12]} is applied\n")
        return applied

    if not wait:
        output.write(f"{title}: sync requested\n")
    elif not until(client, kind, "", name, is_answered, Deadline(timeout_s)):
        raise timed_out(title, title)
