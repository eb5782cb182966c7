"""Carries out `edgek project dismiss` for one project, and says what remains."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence

from edgek.api.codec import structure_lenient
from edgek.api.document import Doc
from edgek.api.kinds.persistentvolumeclaim import INBOX, PersistentVolumeClaim
from edgek.api.meta import Object, ObjectKey
from edgek.cli.inspect.status import PATH
from edgek.cli.objects.updating import ATTEMPTS_MAX
from edgek.cli.output import reports
from edgek.cli.projects import common
from edgek.client import kinds
from edgek.client.failure import Failure, one_line, tolerating
from edgek.client.http import Client
from edgek.status import dismissal
from edgek.status.dismissal import DismissalPatch


def dismiss(
    client: Client, project: str, inboxes: Sequence[str], form: str, *, dry_run: bool
) -> None:
    """Nothing is changed unless a dry run succeeds. Raises Failure."""
    done = _carry_out(client, project, inboxes, "?dryRun=All")
    if not dry_run:
        done = _carry_out(client, project, inboxes, "")
    if form != "text":
        reports.show(_document(project, done, inboxes), form)
        return
    common.say(_lines(project, done, inboxes, dry_run=dry_run))
    if remaining := dict.fromkeys(map(_title, _remaining(client, project, done))):
        common.say(f"Still wrong: {title}" for title in remaining)
        common.say([f"A dismissal does not end that. `edgek why {project}` says what to do."])
    elif not (done or inboxes):
        common.say([f"{project} has nothing to dismiss. `edgek why {project}` shows its state."])


def _carry_out(
    client: Client, project: str, inboxes: Sequence[str], query: str
) -> list[DismissalPatch]:
    """Send the patches, and return the steps taken. After a conflict, the rest is planned anew."""
    for name in inboxes:
        key = ObjectKey(PersistentVolumeClaim.KIND, project, name)
        client.patch(_path(key) + query, {"metadata": {"annotations": {INBOX: "true"}}})
    done: dict[tuple[ObjectKey, str], DismissalPatch] = {}
    for left in reversed(range(ATTEMPTS_MAX)):
        with tolerating(*(["Conflict"] if left else [])):
            for step in _plan(client, project):
                if (step.key, step.service) not in done and _send(client, step, query):
                    done[step.key, step.service] = step
            break
    return list(done.values())


def _plan(client: Client, project: str) -> Iterator[DismissalPatch]:
    causes = client.get(PATH)["causes"]
    objects: list[Object] = []
    for cls in dismissal.READS:
        try:
            docs = client.get(kinds.find(cls.KIND).path(project))["items"]
            objects += (structure_lenient({**doc, "kind": cls.KIND}) for doc in docs)
        except Failure as failure:  # A role that covers only claims can still accept a loss.
            if failure.reason != "Forbidden" or cls is PersistentVolumeClaim:
                raise
    return dismissal.steps(project, objects, causes, time.time())


def _send(client: Client, step: DismissalPatch, query: str) -> bool:
    """Return False if the object is gone, or the role may not change that service's image."""
    reasons = ("NotFound", "Forbidden") if step.service else ("NotFound",)
    with tolerating(*reasons):
        client.patch(_path(step.key) + query, step.patch)
        return True
    return False


def _path(key: ObjectKey) -> str:
    return kinds.find(key.kind).path(key.namespace, key.name)


def _remaining(client: Client, project: str, done: Sequence[DismissalPatch]) -> Iterator[Doc]:
    """Yield the project's problems, except of objects that the agent is about to judge anew."""
    patched = {step.key for step in done}
    for cause in client.get(PATH)["causes"]:
        is_problem = cause["namespace"] == project and cause["state"] == "Unsettled"
        if is_problem and patched.isdisjoint(map(dismissal.key_of, (cause, *cause["affects"]))):
            yield cause


def _document(project: str, done: Sequence[DismissalPatch], inboxes: Sequence[str]) -> Doc:
    items = [{"claim": step.key.name, "losses": step.spans} for step in done if step.spans]
    doc: Doc = {"project": project, "items": items}
    if inboxes:
        doc["inboxes"] = list(inboxes)
    if ended := [cause["id"] for step in done for cause in step.causes]:
        doc["causes"] = ended
    return doc


def _lines(
    project: str, done: Sequence[DismissalPatch], inboxes: Sequence[str], *, dry_run: bool
) -> Iterator[str]:
    verb = "would stay" if dry_run else "stays"
    for service in filter(None, (step.service for step in done)):
        yield f"Service {service} {verb} on its version until a newer one appears."
    verb = "would accept" if dry_run else "accepted"
    for span in dict.fromkeys(span for step in done for span in step.spans):
        yield f"{project}: {verb} the loss of any writes {span}"
    verb = "would be" if dry_run else "is now"
    yield from (f"{inbox} {verb} an inbox, which may become empty" for inbox in inboxes)
    verb = "Would dismiss" if dry_run else "Dismissed"
    ended = [cause for step in done for cause in step.causes]
    yield from (f"{verb}: {_title(cause)}" for cause in ended)
    if any(cause["recurring"] for cause in ended):
        yield "If it happens again, it is reported again."


def _title(cause: Doc) -> str:
    return one_line(cause["message"]["happened"] if "message" in cause else cause["reason"])
