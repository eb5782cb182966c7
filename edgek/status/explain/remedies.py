"""What a person can do about a pod that does not run, and which other objects explain it."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from attrs import evolve

from edgek.api import parsed_texts
from edgek.api.apps import Deployment
from edgek.api.container import Probe
from edgek.api.core import ConfigMap, Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.hostports import host_ports, taken
from edgek.api.kinds.image import Image
from edgek.api.kinds.job import Job
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.pod_state import AWAITS
from edgek.api.meta import Condition, ObjectKey
from edgek.api.pod import ContainerStateWaiting, ContainerStatus, Pod
from edgek.api.podspec.options import COMPOSE_SERVICE, DEPENDS_ON, entries
from edgek.api.remedies.advice import UP, changing, command, login, namespace_words
from edgek.api.remedies.steps import Command, Step, Steps, edgek, sudo_edgek
from edgek.api.stored import digests
from edgek.api.stored.failovers import REPLACEMENT_PREFIX, WITHOUT_COPY
from edgek.api.stored.update_record import ROLLED_BACK, update_of
from edgek.api.workload import Workload
from edgek.cluster.accounts import pull_secret_names
from edgek.cluster.cache import claims
from edgek.cluster.cache.hosts import is_removed
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers import start_errors
from edgek.controllers.claims.matching import why_unmatched
from edgek.controllers.claims.problems import why_unusable
from edgek.controllers.findings import top_workload
from edgek.controllers.scheduler.architectures import built_for
from edgek.controllers.scheduling.demand import demand, room
from edgek.controllers.scheduling.filters import condition_taints, refusals
from edgek.controllers.scheduling.images import architecture, suits
from edgek.controllers.scheduling.topology import Topology
from edgek.controllers.settled import UNSETTLED, Verdict
from edgek.controllers.workloads.moves import by_hand
from edgek.host.runtime import image_names, pull_advice
from edgek.projects import wording
from edgek.status.explain import owners
from edgek.status.explain.volumes import volume_moves
from edgek.util.humanize import binary_size, cores

GRACE_S = 30.0  # What an object refers to may be applied this much later without an alarm.
LOCAL_IMAGE = "localhost/"  # Podman's prefix for images that are not in a registry
# By the code of the scheduler's refusal: what a service lacks, what to change in it, and what else
# helps. The first that applies counts.
_UNSCHEDULABLE = {
    "Architecture": ("no host has its image's architecture", "name another image", ""),
    "VolumeNode": ("the host with its data cannot take it", "", "bring that host back"),
    "Claim": ("one of its volumes is missing", "correct claimName", "create its claim"),
    "Requests": ("no host has room for it", "lower its requests", "stop other {}, or add a host"),
    "Device": ("no host has its device free", "", "attach the device, or stop what has it"),
    "Port": ("its port is in use", "publish another port", "stop what has this one, or add a host"),
    "Spread": ("no host is left for another replica", "relax the rule", "add a host"),
    "Cordon": ("its host is cordoned", "", ""),
    "Selector": ("no host has the labels that it asks for", "change its selector", ""),
    "Other": ("no host accepts it", "change what it asks of a host", ""),
}
_CHANGE_OF_SERVICE = {"Claim": "correct its volumes", "Requests": "reserve less for it"}


def port_holder(pod: Pod, obstacles: list[str], snapshot: Snapshot) -> str:
    """Return what the scheduler's message leaves out: the port, and what has it."""
    in_use = _port_in_use(pod, snapshot) if "Port" in obstacles else ""
    return f" Port {in_use}." if in_use else ""


def taken_port(pod: Pod, snapshot: Snapshot) -> Verdict | None:
    """Return the verdict on a Compose service's pod whose port another pod has, or else None."""
    in_use = _port_in_use(pod, snapshot) if wording.service_of(pod, snapshot) else ""
    if not in_use:
        return None
    told = owners.told(pod, snapshot, f": port {in_use}", owners.IS_DOWN)
    steps = change("publish another port", pod, snapshot), Step("stop what has this one")
    return Verdict(UNSETTLED, f"port {in_use}", remedy=steps, told=told)


def _by_port(snapshot: Snapshot) -> dict[int, list[Pod]]:
    """Return the pods that hold each port of any host."""
    holders: dict[int, list[Pod]] = {}
    for pod in snapshot.list(Pod):
        if pod.spec.node_name and not podstate.is_terminal(pod):
            for held in host_ports(pod):
                holders.setdefault(held.port, []).append(pod)
    return holders


def _port_in_use(pod: Pod, snapshot: Snapshot) -> str:
    """Return a text such as "80/TCP of attic is in use by pod shop/web", or ""."""
    node, holders = pod.spec.node_name, snapshot.derived(_by_port)
    every = (p for wanted in host_ports(pod) for p in holders.get(wanted.port, ()))
    bound = (p for p in every if not node or p.spec.node_name == node)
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


def change(what: str, pod: Pod, snapshot: Snapshot) -> Step:
    """Return the step that changes the pod's spec. `what` is such as "raise its limit"."""
    if podstate.is_one_off(pod):
        return Step(f"{what} in the Compose file or the flags, and repeat the command")
    top = top_workload(pod, snapshot)
    if top is not None and wording.service_of(pod, snapshot):
        return wording.edit(what, top)
    ref = top.metadata.controller_ref() if top is not None else None
    if ref is not None and ref.kind == "CronJob":  # The Job keeps the template that it has.
        edit = command("edit", ObjectKey(ref.kind, pod.key.namespace, ref.name))
        return Step(f"{what}:", edit, ", then delete its running Job")
    delete = changing((top or pod).key, command("delete", (top or pod).key))
    if job := _job_by_hand(pod, snapshot):
        from edgek.controllers.jobs import retries  # An agent without Jobs does not need it.

        return Step(f"{what}:", delete, f", then {retries.made_again(job)}")
    if top is None or top.KIND == "Job":  # Their specs are immutable.
        return Step(f"{what}:", delete, ", then apply it again")
    return wording.edit(what, top)


def _job_by_hand(pod: Pod, snapshot: Snapshot) -> Job | None:
    top = top_workload(pod, snapshot)
    if not isinstance(top, Job):
        return None
    from edgek.status.explain import failed_jobs  # An agent without Jobs does not need it.

    return top if failed_jobs.is_made_by_hand(top, snapshot) else None


def restart(pod: Pod, snapshot: Snapshot) -> Command:
    return wording.compose_command("restart", pod, snapshot) or command("delete", pod.key)


def exceeded_quota(failure: Condition) -> str:
    """Return the name of the quota that causes a ReplicaFailure, or ""."""
    return failure.facts.get("quota", "")


def of_refusal(quota: str, key: ObjectKey) -> Step:
    """Return the remedy for a workload whose pods or other parts admission refuses."""
    if quota:
        edit = command("edit", ObjectKey("ResourceQuota", key.namespace, quota))
        return Step("ask for less, or raise the quota:", edit)
    return Step("change it so that the namespace's rules accept it:", command("edit", key))


def of_full_node(name: str, snapshot: Snapshot) -> Step:
    """Return the remedy for a stopped pod that its node cannot take back."""
    node = snapshot.get(Node, "", name)
    if node is not None and node.spec.unschedulable:
        return Step("it starts after", edgek("uncordon", name))
    holders = edgek("describe", "node", name)
    return Step("stop what has taken its port, its device or its room; see", holders)


def unschedulable(pod: Pod, scheduled: Condition, snapshot: Snapshot) -> Verdict:
    """Return the verdict on a pod that the scheduler has found no node for."""
    obstacles = scheduled.facts.get("obstacles", "").split()  # the codes of its refusals
    causes = tuple(_claims_in_the_way(pod, snapshot)) or tuple(_nodes_in_the_way(pod, snapshot))
    lacks_only_port = not causes and set(obstacles) - {"VolumeNode"} == {"Port"}
    in_use = taken_port(pod, snapshot) if lacks_only_port else None
    if in_use:
        return in_use
    reason = f"{scheduled.reason}: {scheduled.message or ''}{port_holder(pod, obstacles, snapshot)}"
    obstacle = next((code for code in _UNSCHEDULABLE if code in obstacles), "Other")
    lack, what, other = _UNSCHEDULABLE[obstacle]
    if service := wording.service_of(pod, snapshot):
        what = _CHANGE_OF_SERVICE.get(obstacle, what)
    if excess := obstacle == "Requests" and _excess(pod, snapshot):
        what, other = f"{excess}, so {what}", "add a larger host"
    steps = [change(what, pod, snapshot)] if what else []
    if other:
        steps.append(Step(other.format("services" if service else "pods")))
    if obstacle == "Selector":
        steps.append(Step("label a host:", edgek("label", "node", "NODE", "KEY=VALUE")))
    move = volume_moves.for_pod(pod, snapshot)
    names = [node.key.name for node in snapshot.list(Node) if node.spec.unschedulable]
    if move is not None:
        lack = f"its data is on host {move.source}, which cannot take it"
        steps.insert(0, Step(f"move its data to host {move.target}:", move.command))
        names = [name for name in names if name == move.source]
    if "Cordon" in obstacles and not excess and (names or move is None):
        uncordon = edgek("uncordon", names[0] if len(names) == 1 else "NODE")
        suitable = "" if obstacle == "Cordon" else "if a cordoned host suits it"
        steps.insert(0, Step("run", uncordon, condition=suitable))
    log = (scheduled.message or "") if obstacle == "Other" else ""
    told = owners.told(pod, snapshot, f" cannot be placed: {lack}", owners.IS_DOWN, log)
    return Verdict(UNSETTLED, reason, remedy=steps, told=told, causes=causes)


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


def waiting(pod: Pod, container: ContainerStatus, snapshot: Snapshot) -> Verdict:
    """Return the verdict, without its reason, for a container that cannot start."""
    state = container.state.waiting or ContainerStateWaiting()
    if state.reason == "CrashLoopBackOff":
        told = owners.of_exit(pod, container, snapshot)
        return Verdict(UNSETTLED, remedy=of_exit(pod, container, snapshot), told=told)
    if state.reason in start_errors.NO_IMAGE:
        specs = pod.spec.every_container
        image = next((c.image for c in specs if c.name == container.name), None) or container.image
        return Verdict(
            UNSETTLED,
            remedy=_of_image(pod, image, state, snapshot),
            told=owners.of_start(pod, container, snapshot, image),
            causes=tuple(found.key for found in snapshot.indexed(Image, "reference", image)),
            topic=f"image {image}",
        )
    cause, kind, name = map(state.fact, ("cause", "kind", "name"))
    return Verdict(
        UNSETTLED,
        remedy=_of_start(pod, state, snapshot),
        told=owners.of_start(pod, container, snapshot, ""),
        topic=f'{kind} "{name}" not found' if cause == "MissingObject" else "",
    )


def _of_start(pod: Pod, state: ContainerStateWaiting, snapshot: Snapshot) -> str | Step | Steps:
    edit, host = partial(change, pod=pod, snapshot=snapshot), pod.spec.node_name or ""
    if state.reason in (podstate.NO_POINT, podstate.IMAGE_UNDONE, podstate.OVERTAKEN):
        return state.fact("remedy")
    if limit := start_errors.limit_remedy(start_errors.cause_of(state), host):
        return limit
    if state.fact("cause") in start_errors.NO_INPUTS:
        from edgek.status.explain import inputs

        return inputs.steps(pod, state.fact("cause"), snapshot)
    kind, name, namespace = state.fact("kind"), state.fact("name"), pod.key.namespace
    otherwise = edit("change what it asks for")
    match state.fact("cause"):
        case "MissingObject":
            return create_missing(kind, name, namespace), edit("correct the name")
        case "MissingKey" if kind in ("ConfigMap", "Secret"):
            source = command("edit", ObjectKey(kind, namespace, name))
            return Step(f"add the key {state.fact('key')}:", source)
        case "EmptyVariable":
            source_of = Step(f"set the label, annotation or key that {name} is read from")
            return source_of, edit("define it")
        case "Disk":
            return Step("make its disk available, and it starts by itself", host=host)
        case "Folder":
            up = Step("run", UP, " in a terminal, which offers another way")
            back = Step("put the folder back as it was", host=host)
            return (back, up) if COMPOSE_SERVICE in pod.metadata.labels else back
        case "CdiSpec":
            how = edgek("help", "devices")
            return Step("generate the spec as", how, " shows", host=host), otherwise
    return Step("provide what it lacks", host=host), otherwise


def create_missing(kind: str, name: str, namespace: str) -> Step:
    where = "" if kind == "RuntimeClass" else f" in the namespace {namespace}"
    create = Step(f"create the {kind} {name}{where}")
    if kind == "secret" and name[:1].isalnum():
        make = edgek("create", "secret", "generic", name, "--from-literal", "KEY=VALUE")
        create = Step(f"{create.sentence}, as with", make.plus("-n", namespace))
    return create


def _of_image(pod: Pod, image: str, state: ContainerStateWaiting, snapshot: Snapshot) -> Steps:
    edit, host = partial(change, pod=pod, snapshot=snapshot), pod.spec.node_name or ""
    if state.fact("cause") == "UnknownManifest" and (later := _later_image(pod, image, snapshot)):
        return Step("bring that earlier image back"), later
    if "problem" not in state.facts:
        steps = of_failed_pull(pod, image, state.message or "", edit(pull_advice.CORRECT_NAME))
        steps = steps[:1] if state.fact("cause") == "RateLimited" else steps
    elif COMPOSE_SERVICE in pod.metadata.labels:
        steps = pull_advice.steps(
            image, state.facts, edit, host=host, keep="set `pull_policy: missing`"
        )
    else:
        registry = image_names.full(image).partition("/")[0]
        log_in = login(registry, pod.metadata, pull_secret_names(pod, snapshot))
        steps = pull_advice.steps(image, state.facts, edit, host=host, login=log_in)
    if _job_by_hand(pod, snapshot):
        steps = _for_an_editor(steps, edit(pull_advice.CORRECT_NAME), pod)
    node, built = snapshot.get(Node, "", host), built_for(image, snapshot)
    if node is None or suits(architecture(node), built):
        return steps
    if claims.keeps_data_on_node(pod, snapshot):
        steps = (Step(by_hand(pod, snapshot)), *steps)
    only = f"it is only for {' and '.join(sorted(built))}, so"
    return evolve(steps[0], sentence=f"{only} {steps[0].sentence}"), *steps[1:]


def _for_an_editor(steps: Steps, correct: Step, pod: Pod) -> Steps:
    """Whoever has made a Job may list images, but need not have the right to add one."""
    listing = edgek("image", "ls", *namespace_words(pod.key))

    def reworded(step: Step) -> Step:
        if step == correct:
            return Step("see the cluster's images with", listing, then=correct)
        if step.command.words[:2] == ("edgek", "image"):
            who = "as an administrator"
            return evolve(step, condition=", ".join(filter(None, (step.condition, who))))
        return step

    return tuple(map(reworded, steps))


def of_failed_pull(pod: Pod, image: str, message: str, correct: Step) -> Steps:
    """Return the steps for an error that has no facts. Its node's hint is one plain step."""
    error, hint = parsed_texts.split_hint(message)
    if not hint and image.startswith(LOCAL_IMAGE):
        hint = "bring the image with `edgek image push` or `edgek image import`"
    host = (pod.spec.node_name or "") if pull_advice.is_of_host(image, error) else ""
    own = Step(hint or "check the registry and its login", host=host)
    is_service = COMPOSE_SERVICE in pod.metadata.labels
    return (correct, own) if is_service and pull_advice.is_refusal(image, error) else (own, correct)


def _later_image(pod: Pod, image: str, snapshot: Snapshot) -> Step | None:
    """Say how a pod gets a later image in place of one that has run before."""
    from edgek.projects.updates.records import undone  # An idle agent does not load it.

    workload = top_workload(pod, snapshot)
    if not isinstance(workload, Workload):
        return None
    update = update_of(workload)
    if (update and update.state == ROLLED_BACK) or undone.named_by(workload, snapshot):
        return Step("run the later version again:", wording.retry(workload))
    if image in digests.every(workload):
        return Step("take the newest image of its tag:", wording.update(workload))
    return None


def of_exit(
    pod: Pod, container: ContainerStatus, snapshot: Snapshot, *, last: bool = False
) -> Step:
    """Return the remedy for a container that ended badly. With `last`, it is not restarted."""
    ended, host = container.state.terminated or container.last_state.terminated, pod.spec.node_name
    if ended is not None and ended.reason == "OOMKilled":
        return change("raise its memory limit", pod, snapshot)
    cause = start_errors.cause_of(ended) if ended is not None and ended.started_at is None else ""
    if cause == start_errors.CDI_REJECTED:
        return Step("Podman rejects the CDI spec: see", edgek("help", "devices"), host=host or "")
    if cause:
        own = change("it cannot start, so check its command and its mounts", pod, snapshot)
        if container.name in podstate.kept_containers(pod) and not podstate.is_one_off(pod):
            own = _of_kept_start(pod, container.name)
        return start_errors.limit_remedy(cause, host or "") or own
    logs = wording.logs(pod, container.name, snapshot, previous=not last)
    return Step("read why it exits:", logs)


def _of_eviction(pod: Pod, snapshot: Snapshot) -> Step:
    host = pod.spec.node_name or ""
    if limit := parsed_texts.exceeded_storage(pod.status.message or ""):
        what = f"have it write less, keep its files in a volume, or raise its {limit}"
        return change(what, pod, snapshot)
    if pod.metadata.controller_ref() is None:
        return Step("end the shortage", host=host, then=change("run it anew", pod, snapshot))
    return Step("it is replaced by itself; if that repeats, see", edgek("why", f"node/{host}"))


def of_failure(pod: Pod, snapshot: Snapshot) -> Step:
    if podstate.is_evicted(pod):
        return _of_eviction(pod, snapshot)
    what = "start it anew:" if wording.service_of(pod, snapshot) else "remove the failed pod:"
    remove = Step(what, restart(pod, snapshot))
    for container in podstate.container_statuses(pod):
        if container.state.terminated and container.state.terminated.exit_code:
            return evolve(of_exit(pod, container, snapshot, last=True), then=remove)
    return remove


def of_absence(node: str, snapshot: Snapshot, noun: str = "node") -> Steps:
    """Return the remedy for whatever waits for an unreachable node."""
    back = Step(f"bring {noun} {node} back")
    if node in snapshot.presence.off:
        return (back,)
    return back, Step("switch it off and run", edgek("node", "failover", node))


def of_replacement(node: str, snapshot: Snapshot) -> str:
    """Return the remedy for what a node has left, or "" unless its replacement is unfinished."""
    if _replacement_note(node, snapshot) is None:
        return ""
    return f"let `edgek node add USER@HOST --replace {node}` finish; if it has ended, run it again"


def has_no_copy(volume: PersistentVolume, snapshot: Snapshot) -> bool:
    """Return whether the replacement of the volume's node has found no copy of it."""
    note = _replacement_note(volume.node(), snapshot)
    return note is not None and volume.key.name in note.data.get(WITHOUT_COPY, "").split()


def _replacement_note(node: str, snapshot: Snapshot) -> ConfigMap | None:
    return snapshot.get(ConfigMap, "kube-system", REPLACEMENT_PREFIX + node)


def being_replaced(snapshot: Snapshot) -> list[str]:
    """Return the nodes that a replacement has removed before it could finish."""
    names = (note.key.name for note in snapshot.list(ConfigMap, "kube-system"))
    nodes = (n.removeprefix(REPLACEMENT_PREFIX) for n in names if n.startswith(REPLACEMENT_PREFIX))
    return sorted(node for node in nodes if is_removed(node, snapshot))


def of_stopped_dependency(pod: Pod, snapshot: Snapshot) -> Step | None:
    """Return None unless the pod waits for a Compose service that is stopped."""
    statuses = pod.status.container_statuses
    if any(c.state.waiting and c.state.waiting.reason == AWAITS for c in statuses):
        for _, name, _ in entries(pod.metadata.annotations, DEPENDS_ON):
            if (peer := snapshot.get(Deployment, pod.key.namespace, name)) and not peer.desired():
                return Step(f"{name} is stopped; start it:", wording.start(peer, snapshot))
    return None


def of_unready(pod: Pod, snapshot: Snapshot) -> Steps:
    is_service = bool(wording.service_of(pod, snapshot))
    every = podstate.container_statuses(pod)
    unready = {c.name: c for c in every if c.state.running and not c.ready}
    for spec in (*pod.spec.init_containers, *pod.spec.containers):
        if spec.name in unready:
            starts = spec.startup_probe if not unready[spec.name].started else None
            if probe := starts or spec.readiness_probe:
                logs = wording.logs(pod, spec.name, snapshot)
                read = Step(f"it is ready when {probe_condition(probe)}; read", logs)
                check = "health check" if is_service else "probe"
                return read, change(f"correct the {check}", pod, snapshot)
    if any(c.state.waiting and c.state.waiting.reason == AWAITS for c in every):
        pods = edgek("get", "pods", *namespace_words(pod.key))
        listing = edgek("compose", "-p", pod.key.namespace, "ps") if is_service else pods
        return (Step("find what keeps the other container:", listing),)
    doctor = Step("check the host with", sudo_edgek("doctor"), host=pod.spec.node_name or "")
    events = Step("see what it waits for:", command("events --for", pod.key))
    return (doctor,) if is_service else (events, doctor)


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


def _of_kept_start(pod: Pod, name: str) -> Step:
    """The cause may be in the container's own files, which only its owner may give up."""
    check = "it cannot start, so check its command and its mounts, or run"
    again = UP.plus("--force-recreate", name)
    return Step(check, again, ", which discards its files outside volumes")
