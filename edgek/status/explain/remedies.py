"""What a person can do about a pod that does not run, and which other objects explain it."""

from __future__ import annotations

from collections.abc import Iterator

from attrs import evolve

from edgek.api import released_texts
from edgek.api.advice import command, namespace_flag
from edgek.api.apps import Deployment
from edgek.api.container import Probe
from edgek.api.core import ConfigMap, Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.hostports import taken
from edgek.api.kinds.image import Image
from edgek.api.kinds.pod_state import AWAITS
from edgek.api.meta import Condition, ObjectKey
from edgek.api.pod import ContainerStateWaiting, ContainerStatus, Pod
from edgek.api.podspec.options import COMPOSE_SERVICE, DEPENDS_ON, entries
from edgek.api.stored import digests
from edgek.api.stored.failovers import REPLACEMENT_PREFIX
from edgek.api.stored.update_record import ROLLED_BACK, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers import start_errors
from edgek.controllers.claims.matching import why_unmatched
from edgek.controllers.claims.problems import why_unusable
from edgek.controllers.claims.replicas import is_removed
from edgek.controllers.findings import top_workload
from edgek.controllers.scheduler.architectures import built_for
from edgek.controllers.scheduling.demand import demand, room
from edgek.controllers.scheduling.filters import condition_taints, refusals
from edgek.controllers.scheduling.images import architecture, suits
from edgek.controllers.scheduling.topology import Topology
from edgek.controllers.settled import UNSETTLED, Settled
from edgek.controllers.workloads.moves import by_hand
from edgek.projects import wording
from edgek.util.humanize import binary_size, cores

GRACE_S = 30.0  # What an object refers to may be applied this much later without an alarm.
LOCAL_IMAGE = "localhost/"  # Podman's prefix for images that are not in a registry
# What helps, by the code of the scheduler's refusal. The first that applies counts.
_UNSCHEDULABLE = {
    "Architecture": "name another image: {edit}; or see why no host takes this one: {why}",
    "VolumeNode": "bring that host back, or follow the claim's line of `edgek status`",
    "Claim": "create its claim, or correct claimName: {edit}",
    "Requests": "stop other pods, add a host, or lower its requests: {edit}",
    "Device": "attach the device, or stop the pod that has it; see `edgek get devices`",
    "Port": "publish another port, stop the pod that has it, or add a host",
    "Spread": "add a host, run fewer replicas, or relax the rule: {edit}",
    "Cordon": "let a node take pods again: edgek uncordon NODE",
    "Selector": "run `edgek label node NODE KEY=VALUE`, or change it: {edit}",
    "Other": "see why each node rejects it: {why}",
}
_UNSCHEDULABLE_SERVICE = _UNSCHEDULABLE | {
    "Architecture": "name another image in the Compose file, or see why no host takes it: {why}",
    "Requests": "reserve less for it in the Compose file, stop other services, or add a host",
    "Port": "publish another port in the Compose file, or stop what has this one",
}


def obstacles_of(scheduled: Condition) -> list[str]:
    """Return the codes of the reasons for which the scheduler has rejected nodes."""
    if "obstacles" in scheduled.facts:
        return scheduled.facts["obstacles"].split()
    return released_texts.scheduling_obstacles(scheduled.message or "")


def port_holder(pod: Pod, obstacles: list[str], snapshot: Snapshot) -> str:
    """Return what the scheduler's message leaves out: the port, and what has it."""
    in_use = _port_in_use(pod, snapshot) if "Port" in obstacles else ""
    return f" Port {in_use}." if in_use else ""


def taken_port(pod: Pod, snapshot: Snapshot) -> Settled | None:
    """Return the verdict on a Compose service's pod whose port another pod has, or else None."""
    in_use = _port_in_use(pod, snapshot) if wording.service_of(pod, snapshot) else ""
    if not in_use:
        return None
    return Settled(UNSETTLED, f"port {in_use}", remedy=_UNSCHEDULABLE_SERVICE["Port"])


def _port_in_use(pod: Pod, snapshot: Snapshot) -> str:
    """Return a text such as "80/TCP of attic is in use by pod shop/web", or ""."""
    node = pod.spec.node_name
    every = (p for p in snapshot.list(Pod) if not node or p.spec.node_name == node)
    bound = (p for p in every if p.spec.node_name and not podstate.is_terminal(p))
    # The pods of its own service come last, since they may be the ones that it replaces.
    found = taken(pod, sorted(bound, key=lambda p: _service(p) == _service(pod)))
    if found is None:
        return ""
    port, other = found
    holder = f"pod {other.key.namespace}/{other.key.name}"
    if service := wording.service_of(other, snapshot):
        holder = f"service {service} of the project {other.key.namespace}"
    return f"{port} of {other.spec.node_name} is in use by {holder}"


def _service(pod: Pod) -> object:
    return pod.key.namespace, pod.metadata.labels.get(COMPOSE_SERVICE)


def change(pod: Pod, snapshot: Snapshot) -> str:
    """Return how to change the pod's spec."""
    if podstate.is_one_off(pod):
        return "edit the Compose file or the flags, and repeat the command"
    if wording.service_of(pod, snapshot):
        return wording.EDIT_FILE
    top = top_workload(pod, snapshot)
    ref = top.metadata.controller_ref() if top is not None else None
    if ref is not None and ref.kind == "CronJob":  # The Job keeps the template that it has.
        edit = command("edit", ObjectKey(ref.kind, pod.key.namespace, ref.name))
        return f"{edit}, then delete its running Job"
    if top is None or top.KIND == "Job":  # Their specs are immutable.
        return f"{command('delete', (top or pod).key)}, then apply it again"
    return str(command("edit", top.key))


def exceeded_quota(failure: Condition) -> str:
    """Return the name of the quota that causes a ReplicaFailure, or ""."""
    if "quota" in failure.facts:
        return failure.facts["quota"]
    return released_texts.exceeded_quota(failure.message or "")


def of_refusal(quota: str, key: ObjectKey) -> str:
    """Return the remedy for a workload whose pods or other parts admission refuses."""
    if quota:
        edit = command("edit", ObjectKey("ResourceQuota", key.namespace, quota))
        return f"ask for less, or raise the quota: {edit}"
    return f"change it so that the namespace's rules accept it: {command('edit', key)}"


def unschedulable(pod: Pod, scheduled: Condition, snapshot: Snapshot) -> Settled:
    """Return the verdict on a pod that the scheduler has found no node for."""
    obstacles = obstacles_of(scheduled)
    causes = tuple(_claims_in_the_way(pod, snapshot)) or tuple(_nodes_in_the_way(pod, snapshot))
    lacks_only_port = not causes and set(obstacles) - {"VolumeNode"} == {"Port"}
    in_use = taken_port(pod, snapshot) if lacks_only_port else None
    if in_use:
        return in_use
    advice = _UNSCHEDULABLE_SERVICE if wording.service_of(pod, snapshot) else _UNSCHEDULABLE
    reason = f"{scheduled.reason}: {scheduled.message or ''}{port_holder(pod, obstacles, snapshot)}"
    obstacle = next((code for code in advice if code in obstacles), "Other")
    remedy = advice[obstacle].format(edit=change(pod, snapshot), why=command("why", pod.key))
    if obstacle == "Requests" and (excess := _excess(pod, snapshot)):
        lower = f"lower its requests: {change(pod, snapshot)}"
        if wording.service_of(pod, snapshot):
            lower = "reserve less for it in the Compose file"
        remedy = f"{excess}, so add a larger host, or {lower}"
    if obstacle != "Cordon" and "Cordon" in obstacles:
        remedy = f"if a cordoned node suits it, run `edgek uncordon NODE`; otherwise {remedy}"
    return Settled(UNSETTLED, reason, remedy=remedy, causes=causes)


def _excess(pod: Pod, snapshot: Snapshot) -> str:
    """Return a clause about a request that not even an empty host meets, or ""."""
    hosts = [room(node, ()) for node in snapshot.list(Node)]
    for resource in ("cpu", "memory"):
        asked = demand(pod).get(resource, 0)
        largest = max((host.capacity(resource) for host in hosts), default=0)
        if asked > largest > 0:
            wanted, most = (
                cores(n) if resource == "cpu" else binary_size(n) for n in (asked, largest)
            )
            return f"its {resource} request is {wanted} and the largest host has {most}"
    return ""


def _claims_in_the_way(pod: Pod, snapshot: Snapshot) -> Iterator[ObjectKey]:
    for claim in filter(None, claims.claims_of(pod, snapshot).values()):
        unbound = claims.volume_of(claim, snapshot) is None
        if why_unusable(claim, snapshot) or (unbound and why_unmatched(claim, snapshot)):
            yield claim.key


def _nodes_in_the_way(pod: Pod, snapshot: Snapshot) -> Iterator[ObjectKey]:
    """Yield the nodes that are out of order, and would otherwise suit the pod."""
    found = filter(None, claims.claims_of(pod, snapshot).values())
    tied = {v.node() for claim in found for v in claims.volumes_of(claim, snapshot)} - {""}
    ready = (Condition(type="Ready", status="True"),)
    for node in snapshot.list(Node):
        if any(condition_taints(node)) and tied <= {node.metadata.name}:
            well = room(evolve(node, status=evolve(node.status, conditions=ready)), ())
            if not refusals(pod, well, Topology(pod, (well,), {})):
                yield node.key


def unmountable(pod: Pod, snapshot: Snapshot) -> tuple[ObjectKey, ...]:
    """Return the claims whose volume the pod's node cannot use."""
    node = snapshot.get(Node, "", pod.spec.node_name or "")
    bad = {report.name for report in node.status.volumes if report.problem} if node else set()
    found = filter(None, claims.claims_of(pod, snapshot).values())
    return tuple(c.key for c in found if c.spec.volume_name in bad or why_unusable(c, snapshot))


def waiting(pod: Pod, container: ContainerStatus, snapshot: Snapshot) -> Settled:
    """Return the verdict, without its reason, for a container that cannot start."""
    state = container.state.waiting or ContainerStateWaiting()
    reason, message = state.reason, state.message or ""
    edit, namespace = change(pod, snapshot), pod.key.namespace
    if reason in (podstate.NO_POINT, podstate.IMAGE_UNDONE, podstate.OVERTAKEN):
        return Settled(UNSETTLED, remedy=state.fact("remedy"))
    if reason in start_errors.NO_IMAGE:
        specs = (*pod.spec.init_containers, *pod.spec.containers)
        image = next((c.image for c in specs if c.name == container.name), None) or container.image
        remedy = of_failed_pull(pod, snapshot)
        if image.startswith(LOCAL_IMAGE) or reason == "ErrImageNeverPull":
            remedy = "bring the image with `edgek image push` or `edgek image import`"
        known = tuple(found.key for found in snapshot.indexed(Image, "reference", image))
        if hint := released_texts.split_hint(message)[1]:  # Its node knows more.
            remedy = hint
        node, built = snapshot.get(Node, "", pod.spec.node_name or ""), built_for(image, snapshot)
        if node is not None and not suits(architecture(node), built):
            move = f"{by_hand(pod, snapshot)}, or " * claims.keeps_data_on_node(pod, snapshot)
            remedy = f"it is only for {' and '.join(sorted(built))}, so {move}{remedy}"
        if state.fact("cause") == "UnknownManifest" and (way := _later_image(pod, image, snapshot)):
            remedy = f"bring that earlier image back, or {way}"
        elif state.fact("cause") != "RateLimited":
            remedy += f", or correct its name: {edit}"
        return Settled(UNSETTLED, remedy=remedy, causes=known, topic=f"image {image}")
    if limit := start_errors.limit_remedy(start_errors.cause_of(state), pod.spec.node_name):
        return Settled(UNSETTLED, remedy=limit)
    cause, kind, name = map(state.fact, ("cause", "kind", "name"))
    if cause == "MissingObject":
        where = "" if kind == "RuntimeClass" else f" in the namespace {namespace}"
        remedy = f"create the {kind} {name}{where}, or correct the name: {edit}"
        return Settled(UNSETTLED, remedy=remedy, topic=f'{kind} "{name}" not found')
    if cause == "MissingKey":
        source = ObjectKey(kind, namespace, name)
        return Settled(
            UNSETTLED, remedy=f"add the key {state.fact('key')}: {command('edit', source)}"
        )
    if cause == "EmptyVariable":
        remedy = f"set the label, annotation or key that {name} is read from, or define it: {edit}"
        return Settled(UNSETTLED, remedy=remedy)
    if reason == "CrashLoopBackOff":
        return Settled(UNSETTLED, remedy=of_exit(pod, container, snapshot))
    if cause == "Disk":
        remedy = f"make its disk available on node {pod.spec.node_name}, and it starts by itself"
        return Settled(UNSETTLED, remedy=remedy)
    if cause == "Folder":
        remedy = f"put the folder back as it was on node {pod.spec.node_name}"
        if COMPOSE_SERVICE in pod.metadata.labels:
            remedy += "; or run `edgek compose up -d` in a terminal, which offers another way"
        return Settled(UNSETTLED, remedy=remedy)
    host = f"prepare node {pod.spec.node_name} for it"
    if cause == "CdiSpec":
        host = f"generate the spec on node {pod.spec.node_name} (see `edgek help devices`)"
    return Settled(UNSETTLED, remedy=f"{host}, or change what it asks for: {edit}")


def _later_image(pod: Pod, image: str, snapshot: Snapshot) -> str:
    """Say how a pod gets a later image in place of one that has run before, or return ""."""
    from edgek.projects.updates.records import undone  # An idle agent does not load it.

    workload = top_workload(pod, snapshot)
    if not isinstance(workload, Workload):
        return ""
    update = update_of(workload)
    if (update and update.state == ROLLED_BACK) or undone.named_by(workload, snapshot):
        return f"run the later version again: {command('rollout retry', workload.key)}"
    if image in digests.every(workload):
        return f"take the newest image of its tag: {command('update', workload.key)}"
    return ""


def of_failed_pull(pod: Pod, snapshot: Snapshot) -> str:
    """Return what to check after a pull has failed, if the node has no advice."""
    login = "its login" if wording.service_of(pod, snapshot) else "imagePullSecrets"
    return f"check the registry and {login}"


def of_exit(pod: Pod, container: ContainerStatus, snapshot: Snapshot, *, last: bool = False) -> str:
    """Return the remedy for a container that ended badly. With `last`, it is not restarted."""
    ended = container.state.terminated or container.last_state.terminated
    if ended is not None and ended.reason == "OOMKilled":
        return f"raise its memory limit: {change(pod, snapshot)}"
    cause = start_errors.cause_of(ended) if ended is not None and ended.started_at is None else ""
    if cause == start_errors.CDI_REJECTED:
        return f"Podman on node {pod.spec.node_name} rejects the CDI spec: see `edgek help devices`"
    if cause:
        own = f"it cannot start, so check its command and its mounts: {change(pod, snapshot)}"
        return start_errors.limit_remedy(cause, pod.spec.node_name) or own
    return f"read why it exits: {wording.logs(pod, container.name, snapshot, previous=not last)}"


def _of_eviction(pod: Pod, snapshot: Snapshot) -> str:
    edit = change(pod, snapshot)
    if limit := released_texts.exceeded_storage(pod.status.message or ""):
        return f"have it write less, keep its files in a claim, or raise its {limit}: {edit}"
    if pod.metadata.controller_ref() is None:
        return f"end the shortage on node {pod.spec.node_name}; then {edit}"
    return f"it is replaced by itself; if that repeats, see `edgek why node/{pod.spec.node_name}`"


def of_failure(pod: Pod, snapshot: Snapshot) -> str:
    if podstate.is_evicted(pod):
        return _of_eviction(pod, snapshot)
    ended = (
        c for c in podstate.container_statuses(pod) if (t := c.state.terminated) and t.exit_code
    )
    first = [f"{of_exit(pod, c, snapshot, last=True)}; then " for c in ended][:1]
    return f"{''.join(first)}remove the failed pod: {command('delete', pod.key)}"


def of_absence(node: str, snapshot: Snapshot) -> str:
    """Return the remedy for whatever waits for an unreachable node."""
    if node in snapshot.presence.off:
        return f"bring node {node} back"
    return f"bring node {node} back, or switch it off and run `edgek node failover {node}`"


def of_replacement(node: str, snapshot: Snapshot) -> str:
    """Return the remedy for what a node has left, or "" unless its replacement is unfinished."""
    if not snapshot.find(ObjectKey("ConfigMap", "kube-system", REPLACEMENT_PREFIX + node)):
        return ""
    return f"let `edgek node add USER@HOST --replace {node}` finish; if it has ended, run it again"


def being_replaced(snapshot: Snapshot) -> list[str]:
    """Return the nodes that a replacement has removed before it could finish."""
    names = (note.key.name for note in snapshot.list(ConfigMap, "kube-system"))
    nodes = (n.removeprefix(REPLACEMENT_PREFIX) for n in names if n.startswith(REPLACEMENT_PREFIX))
    return sorted(node for node in nodes if is_removed(node, snapshot))


def of_stopped_dependency(pod: Pod, snapshot: Snapshot) -> str:
    """Return "" unless the pod waits for a Compose service that is stopped."""
    statuses = pod.status.container_statuses
    if any(c.state.waiting and c.state.waiting.reason == AWAITS for c in statuses):
        for _, name, _ in entries(pod.metadata.annotations, DEPENDS_ON):
            if (peer := snapshot.get(Deployment, pod.key.namespace, name)) and not peer.desired():
                return f"{name} is stopped; start it: {wording.start(peer, snapshot)}"
    return ""


def of_unready(pod: Pod, snapshot: Snapshot) -> str:
    statuses = pod.status.container_statuses
    every = podstate.container_statuses(pod)
    unready = {c.name: c for c in every if c.state.running and not c.ready}
    for spec in (*pod.spec.init_containers, *pod.spec.containers):
        if spec.name in unready:
            starts = spec.startup_probe if not unready[spec.name].started else None
            if probe := starts or spec.readiness_probe:
                logs = wording.logs(pod, spec.name, snapshot)
                return (
                    f"it is ready when {probe_condition(probe)}; read `{logs}`, or correct the "
                    f"probe: {change(pod, snapshot)}"
                )
    if any(c.state.waiting and c.state.waiting.reason == AWAITS for c in statuses):
        return f"find what keeps the other container: edgek get pods{namespace_flag(pod.key)}"
    return f"see what it waits for: {command('why', pod.key)}"


def probe_condition(probe: Probe) -> str:
    """Describe what must happen for the probe to succeed."""
    timeout = f"within {probe.timeout_seconds or 1}s (checked every {probe.period_seconds or 10}s)"
    if probe.exec is not None:
        return f"`{' '.join(probe.exec.command)}` exits with code 0 {timeout}"
    if probe.http_get is not None:
        where = f"port {probe.http_get.port} path {probe.http_get.path or '/'}"
        return f"HTTP GET on {where} returns a status from 200 to 399 {timeout}"
    if probe.grpc is not None:
        return f"the gRPC health service on port {probe.grpc.port} reports SERVING {timeout}"
    port = probe.tcp_socket.port if probe.tcp_socket is not None else "?"
    return f"TCP port {port} accepts a connection {timeout}"
