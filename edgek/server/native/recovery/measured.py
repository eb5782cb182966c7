"""Lets an update use what its command has measured for the restore point.

An update has no request of its own, so the command names its findings in the write that begins the
update. An update that begins in any other way measures for itself, and so does any other node.
"""

from __future__ import annotations

from collections.abc import Iterable

from edgek.server.context import Context, caught_up


async def hand_over(context: Context, request_id: str, projects: Iterable[str]) -> None:
    """Give a request's findings to the updates of these projects, which it has just committed."""
    if not request_id or context.volumes is None:
        return
    from edgek.storage.operations import point_size

    findings = (await context.volumes()).findings
    await caught_up(context)
    for project in projects:
        findings.hand_over(request_id, point_size.update_id(project, context.cache.snapshot))
