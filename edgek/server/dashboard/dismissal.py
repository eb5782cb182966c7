"""Plans `edgek project dismiss` for the page, which sends the requests itself."""

from __future__ import annotations

from edgek.api.document import Doc
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.access import powers
from edgek.projects import wording
from edgek.server.context import Context
from edgek.server.dashboard.caller import path_of
from edgek.server.moment import moment
from edgek.server.native.insight import cause_entry
from edgek.status import dismissal
from edgek.status.behaviours.registry import judging_all
from edgek.util.tasks.timeslice import in_turns


async def plan(context: Context, name: str) -> Doc:
    """Return the requests and what they accept. Both are empty unless the client may send all."""
    snapshot, now = moment(context)
    objects = [obj for cls in dismissal.READS for obj in snapshot.list(cls, name)]
    causes = map(cause_entry, (await in_turns(judging_all(snapshot, now))).causes)
    steps = list(dismissal.steps(name, objects, causes, now))
    if not all(_may_patch(context, step.key) for step in steps):
        steps = []
    return {
        "lines": list(dict.fromkeys(line for step in steps for line in _lines(step, snapshot))),
        "requests": [{"path": path_of(step.key), "patch": step.patch} for step in steps],
    }


def _lines(step: dismissal.DismissalPatch, snapshot: Snapshot) -> list[str]:
    kind, project, name = step.key
    if step.service and (workload := snapshot.find(step.key)):
        service = wording.service_of(workload, snapshot) or step.service
        return [f"Service {service} stays on its version until a newer one appears."]
    if kind != PersistentVolumeClaim.KIND:
        return [f"The problem of {name} is over, unless it recurs."]
    place = wording.place_name(project, name, snapshot)
    lost = [f"{place} lacks any writes {span}." for span in step.spans]
    return lost or [f"{place} stays as it is."]


def _may_patch(context: Context, key: ObjectKey) -> bool:
    if context.rights is None or context.rights.is_administrator:
        return True
    is_allowed = context.may("get", key) and context.may("patch", key)
    return is_allowed and not powers.is_reserved(key, context.rights)
