"""Deletes a pod of this node that lacks a device which another node can give its replacement.

Only the pod's own node decides this, so a partition never moves a pod that has its device.
"""

from __future__ import annotations

from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.pod import DEVICES_ACCESSIBLE
from edgek.api.machinery import times
from edgek.api.meta import Condition
from edgek.api.pod import Pod
from edgek.api.podspec.devices import closed_in, host_paths
from edgek.api.remedies.steps import Command, Step, edgek, sudo_edgek
from edgek.api.results import is_copying
from edgek.api.workload import OnNodeLost, on_node_lost
from edgek.cluster.cache.claims import keeps_data_on_node
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.runtime.disruptions import disrupt
from edgek.controllers.runtime.types import DONE, Notice, Result
from edgek.controllers.scheduler.placement import place
from edgek.controllers.scheduling.devices import has

PATIENCE_S = 10.0  # A device that only resets, or is slow after a boot, is back by then.
_NO_DATA = ("/dev/", "/etc/", "/run/", "/sys/", "/var/run/")


def reconcile(pod: Pod, lacks: Condition, snapshot: Snapshot, now: float) -> Result:
    if not podstate.is_active(pod) or why_it_stays(pod, snapshot):
        return DONE
    since = times.to_epoch(lacks.last_transition_time) if lacks.last_transition_time else 0.0
    if (left_s := times.left_s(since, PATIENCE_S, now)) > 0:
        return Result(requeue_after_s=left_s)
    paths = [path for c in pod.spec.every_container for path in host_paths(pod.spec, c)]
    names = {score.node for score in place(pod, snapshot).scores} - {*snapshot.presence.away}
    fit = [n for n in snapshot.list(Node) if n.metadata.name in names]
    fit = [node for node in fit if all(has(path, node) for path in paths)]
    if not fit or any(node.metadata.name == pod.spec.node_name for node in fit):
        return DONE
    message = f"Deleting the pod, because node {fit[0].metadata.name} has the device that it lacks"
    return Result(disrupt(pod, "DeviceMoved"), (Notice(pod, "Normal", "DeviceMoved", message),))


def remedy(pod: Pod, lacks: Condition, restart: Command, snapshot: Snapshot) -> Step:
    node, again = pod.spec.node_name or "", Step("run:", restart)
    if lacks.type == DEVICES_ACCESSIBLE:
        closed = closed_in(lacks)
        if refused := [path for path, grantable in closed.items() if not grantable]:
            return Step(f"no grant opens {' or '.join(refused)}: do without it, or use another")
        path = next(iter(closed), "")
        if path and not path.startswith("/"):  # A grant does not open the nodes of a CDI spec.
            return Step("give its device files mode 0666 with a udev rule", host=node, then=again)
        is_last = pod.spec.restart_policy == "Never" or podstate.is_terminal(pod)
        grant = sudo_edgek("host", "device", path or "DEVICE")
        return Step("run", grant, host=node, then=again if is_last else None)
    stays = why_it_stays(pod, snapshot)
    where = f" (it stays there because {stays})" if stays else " or to another granted host"
    shows = edgek("get", "devices")
    return Step(f"attach the device to host {node}{where};", shows, " shows what each has")


def why_it_stays(pod: Pod, snapshot: Snapshot) -> str:
    """Return why the pod cannot move, or "". It has data on its node if it has a local volume, or
    has run with a writable hostPath outside /dev, /etc, /run and /sys."""
    if pod.metadata.controller_ref() is None or on_node_lost(pod) is OnNodeLost.PER_NODE:
        return "nothing would replace it"
    paths = {v.name: f"{v.host_path.path}/" for v in pod.spec.volumes if v.host_path is not None}
    written = (m.name for c in pod.spec.every_container for m in c.volume_mounts if not m.read_only)
    folders = any(not paths[name].startswith(_NO_DATA) for name in written if name in paths)
    has_run = any(c.container_id for c in podstate.container_statuses(pod))
    local = (folders and has_run) or keeps_data_on_node(pod, snapshot) or is_copying(pod)
    return "it has data on its node" if local else ""
