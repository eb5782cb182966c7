"""Decides whether a pod needs a fencing lease, and requests or drops the lease.

A pod stays fenced until none of its containers runs, even if it is being deleted, was bound to
another node or is no longer in the store. `edgek.agent.leases` asks the voters, and `edgek.fencer`
kills the containers when a lease expires.
"""

from __future__ import annotations

from edgek.api.kinds.pod_state import is_deleting, is_leased
from edgek.api.kinds.workloadpolicy import LAN_ADDRESS
from edgek.api.meta import get_condition
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.partition.lease_slots import identity, is_fenced
from edgek.host.runtime.model import Phase
from edgek.pods.dependencies import LeaseRequest, Leases
from edgek.pods.state import PodState
from edgek.pods.termination import grace_s


def sync(state: PodState, snapshot: Snapshot, leases: Leases | None) -> None:
    """Request the lease while a container of a fenced pod runs here or should run."""
    if not (state.quarantined or state.gone):
        # A pod that is being deleted stays fenced: what its policy selects it by may go first.
        fenced = (is_deleting(state.pod) and state.fenced) or is_fenced(state.pod, snapshot)
        if fenced and not state.fenced:
            state.refresh_volumes()  # to mount the token's directory
        state.fenced, state.identity = fenced, identity(state.pod)
    if leases is None:
        return
    here = [c for c in state.observed.containers if c.phase is not Phase.EXITED and not c.removed]
    pids = tuple(c.pid for c in here if c.phase is Phase.RUNNING and c.pid)
    busy = state.start_unconfirmed or any(t.startswith("container ") for t in state.busy)
    on_lan = _lan_sandbox(state)
    if state.fenced and (pids or busy or on_lan or not state.is_ending()):
        groups = tuple(f"libpod-{id}" for id in (*(c.id for c in here), *on_lan))
        leases.want(LeaseRequest(state.uid, state.identity, grace_s(state.pod), groups, pids))
    else:
        leases.drop(state.uid)
    # A pod that does not run yet counts as leased, because it can only start under the lease.
    held = not (pids or busy) or leases.token(state.uid) is not None
    state.leased = state.fenced and (state.leased or held or is_leased(state.pod))


def _lan_sandbox(state: PodState) -> tuple[str, ...]:
    """A LAN address ends only with the sandbox. The status tells of one from an earlier agent."""
    sandbox, told = state.observed.sandbox, get_condition(state.pod.status.conditions, LAN_ADDRESS)
    if sandbox is None or sandbox.phase is not Phase.RUNNING:
        return ()
    has = state.lan_sandbox == sandbox.infra_id or (told is not None and told.status == "True")
    return (sandbox.infra_id,) if has else ()


def why_waiting(state: PodState, leases: Leases | None) -> str:
    """Return why the pod's containers may not start now, or "" if they may."""
    if not state.fenced:
        return ""
    if leases is None:
        return "the pod needs a lease, but this agent runs without fencing"
    return "" if leases.token(state.uid) is not None else leases.explain(state.uid)
