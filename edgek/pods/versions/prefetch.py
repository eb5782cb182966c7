"""Fetches the images of a pod's successor while the pod runs.

`controllers/workloads/next_images.py` makes the request and reads the answer.
"""

from __future__ import annotations

from itertools import count

import trio

from edgek.api.workload import FETCHED
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import EdgekError
from edgek.host.runtime.credentials import credentials_for
from edgek.host.runtime.image_names import with_digest
from edgek.images.manager import EmitEvent
from edgek.pods.dependencies import Dependencies
from edgek.pods.state import PodState
from edgek.util.backoff import backoff_s

ERROR_CHARS_MAX = 2000


async def run(
    request: str, state: PodState, deps: Dependencies, event: EmitEvent, scope: trio.CancelScope
) -> None:
    """Try until the images are here and the pod says so, or `scope` is cancelled."""
    revision, *entries = request.split(" ")
    with scope:
        for failures in count(1):
            error = await _fetch(
                [entry.partition("=")[::2] for entry in entries], state, deps, event
            )
            answered = with_annotations(state.pod, {FETCHED: f"{revision} {error}".rstrip()})
            try:
                if writes := edit(state.pod, answered):
                    await deps.store.commit(writes)
            except EdgekError as refusal:
                error = refusal.message
            if not error:
                return
            first_s = deps.backoff.restart_backoff_s
            await trio.sleep(backoff_s(failures, first_s, deps.config.pull_backoff_max_s))


async def _fetch(
    entries: list[tuple[str, ...]], state: PodState, deps: Dependencies, event: EmitEvent
) -> str:
    """Return the first error, or ""."""
    secrets = [deps.secret(state.key.namespace, name) for kind, name in entries if kind == "secret"]
    for policy, reference in entries:
        if policy == "Recorded" and "@" in reference:
            policy, reference = "IfNotPresent", with_digest(reference, ())
        if policy in ("Always", "IfNotPresent", "Never") and reference:
            known = credentials_for(reference, filter(None, secrets))
            try:
                image = await deps.images.ensure(reference, policy, event, known)
            except EdgekError as error:
                return f"{reference}: {error.message}"[:ERROR_CHARS_MAX]
            state.next_images.add(image.id)
    return ""
