"""Planted bugs of probation and rollback. `cluster.py` plants them and hunts for them."""

from __future__ import annotations

import math

from edgek.api.kinds import pod_state as podstate
from edgek.cluster.cache import update_marks
from edgek.cluster.cache.node_liveness import LivenessTracker
from edgek.controllers import findings
from edgek.projects.updates import faults, probation, steps
from edgek.projects.updates.records import saved_config
from edgek.status.behaviours import pod
from edgek.status.settledness import pods
from edgek.storage.local.directories import Directories
from tests.simulation.updates import trials

_to_restore = steps._restore_step


def _passes_when_ready(workload, update, rule, new, *_):
    return 0.0 if any(map(podstate.is_ready, new)) else math.inf


def _waits_for_its_image(container):
    return bool(container.state.waiting) and container.state.waiting.reason == "ImagePullBackOff"


def _only_while_rolled_back(revision, top, update, *rest):
    return None if update.is_open else _to_restore(revision, top, update, *rest)


def _only_in_the_next_update(top, update, marks):
    is_next = update.number <= update_marks.asked_by_hand(top)[1] + 1
    return update_marks.ordered(top, update, marks) if is_next else []


async def _at_once(self, volume):
    pass


# The replacements, then the checker that must notice, and the shape and the trial in which it does.
BUGS = {
    "a reboot counts as a crash": (
        tuple((module, "NOT_A_CRASH", ()) for module in (findings, pod, pods)),
        ("healthy", "statefulset", trials.reboots),
    ),
    "a container that is starting counts as crashed": (
        ((podstate, "has_exited", lambda container: not container.state.running),),
        ("healthy", "daemonset", trials.steps, "stumbles"),
    ),
    "a template is blamed for its registry": (
        ((faults, "_can_never_start", _waits_for_its_image),),
        ("healthy", "deployment", trials.registry_down),
    ),
    "a clock that is set ends a deadline": (
        ((LivenessTracker, "_follow_clock", lambda *_: None),),
        ("healthy", "daemonset", trials.clock_set_forward),
    ),
    "a template passes as soon as a pod is ready": (
        ((probation, "passes_in_s", _passes_when_ready),),
        ("broken", "daemonset", trials.steps, "serves-and-crashes"),
    ),
    "a rollback leaves the changed values": (
        ((saved_config, "copies_in_use", lambda *_: {}),),
        ("values", "deployment-with-data", trials.changed_secret),
    ),
    "a rollback restores nothing": (
        ((steps, "_restore_step", lambda *_: None),),
        ("old data", "statefulset-with-data", trials.steps, "crashes"),
    ),
    "the next template cancels a restore": (
        ((steps, "_restore_step", _only_while_rolled_back),),
        ("old data", "deployment-with-data", trials.fixed_at_once),
    ),
    "a restart cancels an undo with data": (
        ((steps, "ordered", _only_in_the_next_update),),
        ("old data", "deployment-with-data", trials.undone_by_hand, trials.long_power_cut),
    ),
    "the snapshot is taken before the old pod has stopped": (
        ((Directories, "wait_stopped", _at_once),),
        ("new data", "deployment-with-data", trials.steps, "crashes"),
    ),
    "a restore drops what clients wrote without a report": (
        ((steps, "Gap", lambda *_, **__: None),),
        ("silent", "deployment-with-data", trials.steps, "serves-and-crashes"),
    ),
}
MUTANTS = {name: changes for name, (changes, _) in BUGS.items()}
