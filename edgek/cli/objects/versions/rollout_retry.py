"""`edgek rollout retry`: asks for what was rolled back, and says what has come of that."""

from __future__ import annotations

from typing import Any

from edgek.api import codec
from edgek.api.document import Doc
from edgek.api.stored import digests, offers
from edgek.api.stored.group_record import FETCHING, WAITING
from edgek.api.stored.update_record import (
    RETRY,
    RETRY_UNDONE,
    ROLLED_BACK,
    as_run,
    update_of,
    wanted,
)
from edgek.api.workload import Workload
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.targets import Target
from edgek.client.watching import Deadline, until
from edgek.projects.updates import history

BEGIN_S = 8.0  # An update that waits for nothing has begun by then.


def run(client: Client, target: Target, namespace: str) -> str:
    """Ask for the retry, and return the line for the person. Raises Failure if nothing is tried."""
    path = target.kind.path(namespace, target.name)
    before = _workload(client.get(path))
    subject = _ask(client, target, before)
    after = before

    def has_begun(doc: Doc | None) -> bool:
        nonlocal after
        if doc is None:
            raise Failure(f"{target} has been deleted meanwhile")
        after = _workload(doc)
        return _has_begun(before, after)

    if until(client, target.kind, namespace, target.name, has_begun, Deadline(BEGIN_S)):
        return f"{target} tries its {subject} again"
    update = update_of(after)
    why = f"edgek why {target.at(namespace)}"
    is_waiting = _is_asked(after) or bool(update and update.is_open)
    if is_waiting or wanted(after) != wanted(before):
        return f"{target} has not begun to try its {subject} again; to see what it waits for: {why}"
    if update and update.state == ROLLED_BACK:
        raise Failure(f"{target} is still rolled back: {update.fault}", f"see: {why}")
    raise Failure(
        f"nothing was tried: {target} asks for no other image, though none is held back any more",
        f"to take the newest image of its tag, run: edgek update {target.at(namespace)}",
    )


def _workload(doc: Doc) -> Workload:
    workload: Any = codec.structure_lenient(doc)
    assert isinstance(workload, Workload)
    return workload


def _ask(client: Client, target: Target, workload: Workload) -> str:
    """Store the request that fits the workload's state, and return what it is about."""
    namespace = workload.key.namespace
    update = update_of(workload)
    if update and update.state == ROLLED_BACK:
        _annotate(client, target, namespace, str(update.number))
        return "template"
    # After an undo or an edit, only the record of digests knows of an image's rollback.
    if update and offers.of(workload, failed=True) != offers.of(workload):
        query = f"namespace={namespace}&workload={target.kind.name}/{target.name}"
        client.request("POST", f"/apis/edgek.dev/v1/updates/take?{query}")
    elif update and _names_undone_image(client, workload):
        _annotate(client, target, namespace, RETRY_UNDONE)
    else:
        hint = f"to replace its pods, run: edgek rollout restart {target} -n {namespace}"
        raise Failure(f"{target} is not rolled back", hint)
    return "image"


def _annotate(client: Client, target: Target, namespace: str, value: str) -> None:
    patch = {"metadata": {"annotations": {RETRY: value}}}
    path = target.kind.path(namespace, target.name)
    client.patch(path, patch)


def _names_undone_image(client: Client, workload: Workload) -> bool:
    """Return whether the project's history has an undone image with one of the workload's names."""
    path = f"/apis/edgek.dev/v1/namespaces/{workload.key.namespace}/projecthistories/history"
    if not client.exists(path):
        return False
    own: Any = codec.structure_lenient(client.get(path))
    names = digests.names_in(workload.template())
    return any(image.image in names for image in history.undone(own))


def _is_asked(workload: Workload) -> bool:
    """Return whether the workload's controller has yet to take up a retry."""
    update = update_of(workload)
    asked = workload.metadata.annotations.get(RETRY)
    is_rolled_back = update is not None and update.state == ROLLED_BACK
    return asked == RETRY_UNDONE or bool(update and is_rolled_back and asked == str(update.number))


def _has_begun(before: Workload, after: Workload) -> bool:
    """Return whether another template runs, or a new attempt is past what it may wait for."""
    if as_run(after).template() != as_run(before).template():
        return True
    last = update_of(before)
    update = update_of(after)
    if last is None or update is None or update.number == last.number:
        return False
    is_preparing = update.group is not None and update.group.phase in (WAITING, FETCHING)
    return update.is_open and not is_preparing
