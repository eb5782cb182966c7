"""Keeps the Compose services behind a VPN client from leaving by another way. Pure.

They have `network_mode: service:CLIENT`, and so are further containers of the client's pod. In
Docker, their network ends with the client, whose next start gets a new one. A pod's network
outlives its containers, and so `plan.py` disconnects and replaces it.

If the client's tunnel takes the default route, `tunnel_watch.py` also has the kernel keep the
others inside it.

All share one /etc/resolv.conf. With the client's `dns`, the cluster's resolver answers the
project's names, and SERVFAIL for others, so that the pod asks those servers itself. If the client
writes the file, the project's names do not resolve. A restart of the agent restarts no container.
"""

from __future__ import annotations

from edgek.api.pod import Pod
from edgek.api.podspec.options import DEPENDS_ON, entries
from edgek.api.podspec.vpn_client import client_of
from edgek.host.runtime.model import Hook, ObservedContainer, ObservedPod, Phase, PlanInputs

# How long the others wait for a tunnel, if the client has no health check and if it has one.
TUNNEL_WAIT_S, HEALTH_WAIT_S = 15.0, 120.0


def _in_sandbox(pod: Pod, observed: ObservedPod) -> ObservedContainer | None:
    """Return the attempt of the pod's client that belongs to its present network."""
    client = observed.newest(client_of(pod))
    is_here = client and observed.sandbox and client.sandbox == observed.sandbox.id
    return client if is_here else None


def has_left(pod: Pod, observed: ObservedPod) -> bool:
    """Return whether the client has ended in the pod's present network, or is about to."""
    client = _in_sandbox(pod, observed)
    if client is None or observed.sandbox is None or observed.sandbox.phase is not Phase.RUNNING:
        return False
    return client.phase is Phase.EXITED or observed.sandbox.disconnected


def awaits_new_client(pod: Pod, observed: ObservedPod) -> bool:
    """Return whether the sandbox may not start yet, since its network would count as left."""
    client = _in_sandbox(pod, observed)
    return client is not None and client.phase is Phase.EXITED


def must_disconnect(pod: Pod, observed: ObservedPod, inputs: PlanInputs) -> bool:
    """Return whether a program could send past the tunnel, because the client ends before it."""
    client = _in_sandbox(pod, observed)
    if client is None or observed.sandbox is None or observed.sandbox.disconnected:
        return False
    is_leaving = client.phase is Phase.EXITED or client.id in inputs.stopping
    return is_leaving and any(
        c.phase is Phase.RUNNING or f"container {c.name}" in inputs.busy
        for c in observed.containers
        if c.name != client.name
    )


def awaited(pod: Pod, name: str, observed: ObservedPod, inputs: PlanInputs) -> str:
    """Return why a container may not start yet, or "". Unlike `depends_on` elsewhere, this holds at
    every start and has no time limit."""
    other = client_of(pod)
    if other in ("", name) or all(c.name != name for c in pod.spec.containers):
        return ""
    client = _in_sandbox(pod, observed)
    runs = client and client.phase is Phase.RUNNING and client.id not in inputs.stopping
    if client is None or not runs or client.post_start is not Hook.DONE:
        return f"it waits for the container {other} to start"
    probe = inputs.probes.get(other)
    is_ready = probe is not None and probe.started and probe.ready
    if not is_ready and (name, other, "healthy") in entries(pod.metadata.annotations, DEPENDS_ON):
        return f"it waits for the container {other} to become ready"
    return f"it waits for the tunnel of the container {other}" if inputs.awaits_tunnel else ""
