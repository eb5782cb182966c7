"""What a project's history adds to a service's verdict, such as an undone image in its spec."""

from __future__ import annotations

from edgek.api.remedies.steps import Step, Steps, edgek
from edgek.api.stored.group_record import REVERTING
from edgek.api.stored.update_record import ROLLED_BACK, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import SETTLED, UNSETTLED, Caution, Verdict
from edgek.projects import wording
from edgek.projects.updates import probation
from edgek.projects.updates.records import good_template, undone
from edgek.status.explain.updates import rewinds, rollback_words
from edgek.util.classes import evolve


def verdict(workload: Workload, own: Verdict, snapshot: Snapshot) -> Verdict:
    """Return the verdict `own`, or that the workload's file names an undone version."""
    if snapshot.presence.away and good_template.awaits_history(workload, snapshot):
        reason = "only the hosts with its project's data know its version, and they are unreachable"
        step = Step("bring one back;", edgek("members"), " lists them")
        return Verdict(UNSETTLED, reason, remedy=step)
    update = update_of(workload)
    edited = [n for n in undone.named_by(workload, snapshot) if n.image.image != n.running.image]
    if not (update and edited):
        return own
    if update.group and update.group.phase == REVERTING:  # Nothing runs, and no edit would help.
        return own
    names = " and ".join(named.image.image for named in edited)
    runs = " and ".join(named.running.image for named in edited)
    reason = f"its file names {names}, which was undone, so it runs {runs}"
    put_back = f"put {runs} back into the file and apply it"
    retry = wording.retry(workload)
    steps: Steps = Step(put_back), Step(f"try {names} again:", retry)
    told = None
    if wording.service_of(workload, snapshot):
        put_back += " (edgek compose up -d)"
        told, steps = rollback_words.of_held_back(workload, snapshot)
    is_rolled_back = update.state == ROLLED_BACK and probation.is_current(update, workload)
    if own.state == UNSETTLED and is_rolled_back:
        steps = own.steps if told and own.is_rolled_back else (steps[0], *own.steps)
        return evolve(own, reason=f"{reason}; {own.reason}", remedy=steps)
    if own.state != SETTLED:
        return own
    if not is_rolled_back:
        reason += " with the file's other settings"
    if rewinds.is_by_hand(update):  # It runs what a person asked for.
        others = (it for it in own.warnings if it != rewinds.caution(workload, snapshot))
        remedy = f"{put_back}, or try {names} again: {retry}"
        return evolve(own, warnings=(*others, Caution(reason, remedy, steps=steps, told=told)))
    return Verdict(
        UNSETTLED, reason, remedy=steps, told=told, warnings=own.warnings, is_rolled_back=True
    )
