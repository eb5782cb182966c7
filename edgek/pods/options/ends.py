"""Tells a container that ended by itself from one that ended with its host.

At a shutdown that the agent does not see, a server ends with 0 like a finished task. So an end is
final only if the pod's sandbox outlives it, which is then noted on disk to last a reboot. An end
by a person's signal is final whatever the restart rule says, as in Docker. So is the end of its
host, for a container with the rule `no`.
"""

from __future__ import annotations

import time
from contextlib import suppress
from math import inf
from signal import SIGKILL

from attrs import evolve

from edgek.api.kinds.pod_state import CUT_OFF, HOST_STOPPED, SIGNALLED, STOPPED
from edgek.api.podspec.options import restart_rule
from edgek.host.runtime.model import ObservedContainer, Phase
from edgek.pods.adopt import interrupted
from edgek.pods.plan import has_ended
from edgek.pods.reporting.status import end_reason
from edgek.pods.state import PodState

OUTLIVE_S = 3.0
SIGNAL_ACTS_S = 10.0  # A later exit is not the effect of a signal such as SIGHUP.


def confirm(state: PodState, now: float) -> float:
    """Call this before each plan. Return when to call it again."""
    sandbox, wake_at = state.observed.sandbox, inf
    for spec in () if state.is_ending() else state.pod.spec.containers:
        if (c := state.observed.newest(spec.name)) is None or c.id in state.confirmed:
            continue
        if c.reason == STOPPED:  # However it ended, it runs again when its pod is started.
            continue
        if c.phase is not Phase.RUNNING and _confirm_killed(state, c):
            continue
        is_forgotten = c.removed or (c.phase is Phase.CREATED and c.started_at)  # as at a reboot
        is_ended, stays_down = has_ended(state.pod, c), _stays_down_after_boot(state, c)
        if not (is_ended or is_forgotten or stays_down):
            continue
        if (code := state.files.final_exit(c)) is not None:
            state.confirmed.add(c.id)
            c = evolve(c, phase=Phase.EXITED, exit_code=code, crashes=c.attempt, ran_s=inf)
            state.replace(evolve(c, reason=end_reason(code, oom=c.reason == "OOMKilled")))
        elif stays_down:
            state.confirmed.add(c.id)
            state.replace(evolve(interrupted(c, c.finished_at or time.time()), reason=HOST_STOPPED))
        elif not is_ended:
            rule = restart_rule(state.pod.metadata.annotations, c.name)
            if c.phase is Phase.CREATED and rule == "unset":  # Its next run must count as resumed.
                state.replace(interrupted(c, time.time()))
        elif sandbox is None or (sandbox.id, sandbox.phase) != (c.sandbox, Phase.RUNNING):
            state.replace(evolve(c, reason=CUT_OFF))
            with suppress(OSError):
                state.files.note_cut_off(c)
        elif now < c.since + OUTLIVE_S:
            wake_at = min(wake_at, c.since + OUTLIVE_S)
        else:
            state.confirmed.add(c.id)
            with suppress(OSError):  # With a full disk, it runs again after a reboot.
                state.files.note_final_exit(c)
    return wake_at


def note_signal(state: PodState, c: ObservedContainer, number: int, now: float) -> None:
    """Remember that a person has sent this signal to a running container."""
    until = inf if number in (SIGKILL, c.stop_signal) else now + SIGNAL_ACTS_S
    state.signalled[c.id] = max(until, state.signalled.get(c.id, until))


def _stays_down_after_boot(state: PodState, c: ObservedContainer) -> bool:
    """Return whether the container has the rule `no`, and was started before the host booted."""
    if c.phase is Phase.RUNNING or restart_rule(state.pod.metadata.annotations, c.name) != "no":
        return False
    return state.files.start_before_boot(c.name) == (c.attempt, c.id)


def _confirm_killed(state: PodState, c: ObservedContainer) -> bool:
    """Make the container's end final if a person's signal caused it, and return whether so."""
    code = state.files.killed_exit(c)
    if c.since < state.signalled.pop(c.id, -inf) and c.reason != CUT_OFF:
        code = c.exit_code
        with suppress(OSError):  # With a full disk, it runs again when the agent restarts.
            state.files.note_killed_exit(c)
    if code is None:
        return False
    state.confirmed.add(c.id)
    state.replace(evolve(c, phase=Phase.EXITED, exit_code=code, reason=SIGNALLED))
    return True
