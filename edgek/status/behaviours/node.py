"""Nodes, and the Members that hold their address ranges."""

from __future__ import annotations

from collections.abc import Iterator

from attrs import evolve

from edgek.api.apps import Deployment
from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.node import (
    API_PORT_OPEN,
    BACKED_UP,
    DATA_OUTLASTS_BOOT,
    DISKS_HAVE_ROOM,
    HOST_IS_ON,
    IMAGES_IMPORTED,
    MANIFEST_CONFLICT,
    MANIFEST_MOVED,
    MANIFEST_PENDING,
    MANIFESTS_APPLIED,
    NAMES_RESOLVE,
    OLD_CONTAINERS_STOPPED,
    PART_TIME,
    PATH,
    PODS_REACH_PEERS,
    PROJECTS,
    STORES_EQUAL,
)
from edgek.api.kinds.persistentvolumeclaim import FAILED_OVER_FROM, PersistentVolumeClaim
from edgek.api.meta import Condition, get_condition
from edgek.api.pod import LIMITS_ENFORCED
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.remedies.steps import Step, edgek, sudo_edgek
from edgek.api.stored import data_switch
from edgek.cluster.cache import hosts, part_time, port_reports
from edgek.cluster.cache.hosts import HostState
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.claims.space import room_bytes
from edgek.controllers.nodes import disk_pressure
from edgek.controllers.nodes.node import is_healthy
from edgek.controllers.scheduling.demand import NodeUsage, demand, room
from edgek.controllers.settled import (
    PATIENCE_S,
    SETTLED,
    SETTLING,
    UNSETTLED,
    Caution,
    Explanation,
    Verdict,
    seconds_since,
)
from edgek.host.facts.health import HIDES_LAN, NEARLY_FULL, NEARLY_FULL_BYTES
from edgek.host.mounts import volatile
from edgek.network.encryption import report_of
from edgek.status.behaviours.base import Behaviour
from edgek.status.explain import dropped_files
from edgek.status.explain.hosts import shortages
from edgek.status.explain.why import ago
from edgek.status.printers.describe import Reader, created
from edgek.status.printers.describe_pods import Page, conditions, labels
from edgek.status.printers.pod_summary import pod_status
from edgek.status.printers.tables import AGE, NAME, NONE, Cell, Column, at
from edgek.util.humanize import binary_size, cores, counted
from edgek.util.routine import Routine, routine

_PROBLEMS = {  # conditions that a Node has only while they are False, with their own remedies
    STORES_EQUAL: ("the hosts disagree", "run the command that merges the versions"),
    API_PORT_OPEN: ("remote clients cannot connect", ""),
    BACKED_UP: (
        "the scheduled backup failed",
        "remove that obstacle; this ends when the next backup succeeds",
    ),
    IMAGES_IMPORTED: ("an image archive is not imported", "replace or remove the archive"),
    DATA_OUTLASTS_BOOT: (
        "what it stores is gone after a boot",
        f"back up what it has written since its boot; then {volatile.REMEDY}",
    ),
}
_FILE_REMEDIES = {  # Removing such a file could delete objects.
    MANIFEST_CONFLICT: "take the duplicates out of the refused file",
    MANIFEST_MOVED: "move that file back to its place",
}
_DOCTOR = "run `sudo edgek doctor` on that host"
_PRESSURES = {
    "DiskPressure": "disk space",
    "MemoryPressure": "memory",
    "PIDPressure": "process IDs",
}


def _settled(node: Node, snapshot: Snapshot, now: float) -> Verdict:
    ready, name = get_condition(node.status.conditions, "Ready"), node.metadata.name
    if ready is None:
        since_s = seconds_since(node.metadata.creation_timestamp, now)
        return Verdict(SETTLING, "the node has not reported yet", since_s)
    if (away := snapshot.presence.away.get(name)) is not None:
        since_s = max(0.0, now - away.since)
        if snapshot.presence.removed:
            reason = "this host was removed from the cluster, so it hears of no other node"
            rejoin = Step("rejoin:", edgek("join", "--discard", "TOKEN"))
            ways = Step("stop this host's agent"), rejoin
            return Verdict(UNSETTLED, reason, since_s, remedy=ways, topic="removed")
        from edgek.status.explain.hosts import absences  # An idle agent does not need its memory.

        verdict = absences.of_unreachable_node(node, snapshot, now)
        return evolve(verdict, warnings=(*verdict.warnings, *_label_warnings(node)))
    verdict = _as_reported(node, ready, snapshot, now)
    if hosts.state(name, snapshot) is not HostState.ALIVE or port_reports.about(name, snapshot):
        from edgek.status.explain.hosts import contact  # An idle agent does not need its memory.

        verdict = contact.with_doubts(verdict, node, snapshot, now)
    return verdict


def _as_reported(node: Node, ready: Condition, snapshot: Snapshot, now: float) -> Verdict:
    """Return the verdict that follows from the Node's own status."""
    name = node.metadata.name
    since_s = seconds_since(ready.last_transition_time, now)
    reason = f"{ready.reason}: {ready.message}"
    if disk_pressure.is_failing(node):
        steps, told = shortages.of_failing_disk(name)
        return Verdict(UNSETTLED, reason, since_s, remedy=steps, told=told)
    if (full := get_condition(node.status.conditions, DISKS_HAVE_ROOM)) is not None:
        since_s = seconds_since(full.last_transition_time, now)
        reason = f"a disk is full: {full.message}"
        if ready.status != "True":
            reason += f". The node is not ready ({ready.reason})"
        warnings = tuple(_warnings(node, snapshot))
        steps = shortages.of_disk(full, name, snapshot)
        told = shortages.told(f"A disk of host {name} is full", full, snapshot)
        return Verdict(UNSETTLED, reason, since_s, remedy=steps, told=told, warnings=warnings)
    if ready.status == "True":
        verdict = _problem(node, snapshot, now)
        if verdict is None and ready.reason == "AgentDegraded":
            reason = f"degraded: {ready.message}"
            verdict = Verdict(UNSETTLED, reason, since_s, remedy=_doctor(name))
        verdict = verdict or Verdict(SETTLED, ready.message or "ready", since_s)
        verdict = evolve(verdict, warnings=tuple(_warnings(node, snapshot)))
        if failed := get_condition(node.status.conditions, PODS_REACH_PEERS):
            from edgek.status.explain.hosts import paths

            verdict = paths.with_faults(verdict, name, failed, snapshot, now)
        return _with_encryption(verdict, node, snapshot)
    if ready.reason == "AgentStarting" and since_s <= PATIENCE_S:
        return Verdict(SETTLING, reason, since_s)
    short = get_condition(node.status.conditions, "DiskPressure")
    if short is not None and short.status == "True":
        return Verdict(UNSETTLED, reason, since_s, remedy=shortages.of_disk(short, name, snapshot))
    return Verdict(UNSETTLED, reason, since_s, remedy=_doctor(name))


def _with_encryption(verdict: Verdict, node: Node, snapshot: Snapshot) -> Verdict:
    """Any other problem comes first, since `node upgrade` goes on despite one of these."""
    report = report_of(node)
    if verdict.state != SETTLED or not (report.in_clear or report.cut_off):
        return verdict
    from edgek.status.explain.hosts import encryption  # An idle agent does not need its memory.

    found = encryption.verdict(node.key.name, snapshot)
    return evolve(found, warnings=verdict.warnings) if found else verdict


def _doctor(node: str) -> Step:
    return Step("run", sudo_edgek("doctor"), host=node)


def _problem(node: Node, snapshot: Snapshot, now: float) -> Verdict | None:
    """Return what a ready node does not deliver."""
    if twice := get_condition(node.status.conditions, OLD_CONTAINERS_STOPPED):
        reason = f"Docker runs what edgek has adopted, which can ruin its data: {twice.message}"
        names = (name for name in twice.facts.get(PROJECTS, "").split() if name[0] != "-")
        purpose = "to stop that and see which job may have started it"
        stop = Step("run:", sudo_edgek("adopt", *names), condition=purpose, host=node.key.name)
        since_s = seconds_since(twice.last_transition_time, now)
        return Verdict(UNSETTLED, reason, since_s, remedy=stop)
    files = get_condition(node.status.conditions, MANIFESTS_APPLIED)
    if files is not None and files.status == "False":
        since_s = seconds_since(files.last_transition_time, now)
        if files.reason in data_switch.REASONS:
            reason = f"a change in the manifests folder waits for you: {files.message}"
            steps = data_switch.steps(files.reason, files.facts)
            return Verdict(UNSETTLED, reason, since_s, remedy=steps)
        what = _FILE_REMEDIES.get(files.reason or "", "correct or remove that file")
        remedy = f"{what} in the manifests folder of {node.metadata.name}"
        if files.reason != MANIFEST_PENDING:
            reason = f"a manifest file is refused: {files.message}"
            return Verdict(UNSETTLED, reason, since_s, remedy=remedy)
        reason = f"a manifest file is waiting: {files.message}"
        if since_s <= PATIENCE_S:
            return Verdict(SETTLING, reason, since_s)
        return Verdict(UNSETTLED, reason, since_s, remedy=f"create what it needs, or {remedy}")
    for type_, (what, remedy) in _PROBLEMS.items():
        if (problem := get_condition(node.status.conditions, type_)) is not None:
            since_s = seconds_since(problem.last_transition_time, now)
            step = remedy or _doctor(node.key.name)
            return Verdict(UNSETTLED, f"{what}: {problem.message}", since_s, remedy=step)
    if devices := [name for name in node.status.allocatable if "/" in name]:
        used = room(node, snapshot.on_node(node.metadata.name))
        for name in (name for name in devices if used.left(name) < 0):
            held = counted(used.used[name], "device")
            reason = f"a device is gone: its pods hold {held} of {name}, and it has"
            remedy = "attach it again"
            return Verdict(UNSETTLED, f"{reason} {used.capacity(name)}", remedy=remedy)
    return None


def _warnings(node: Node, snapshot: Snapshot) -> Iterator[Caution]:
    name, full = node.key.name, get_condition(node.status.conditions, DISKS_HAVE_ROOM)
    yield from dropped_files.warnings(name, snapshot)
    for condition in node.status.conditions:
        if full is not None and condition.facts.get(PATH) == full.facts.get(PATH):
            continue  # The verdict names that disk.
        if condition.type in _PRESSURES and condition.status == "True":
            yield shortages.warning(condition, _PRESSURES[condition.type], name, snapshot)
        elif condition.reason == HIDES_LAN:
            text = f"part of its LAN is hidden: {condition.message}"
            yield Caution(text, _DOCTOR, steps=_doctor(name))
        elif condition.type == NAMES_RESOLVE:
            remedy = "start that host's name server, or name a working one in its /etc/resolv.conf"
            what = f"cannot resolve outside names: {condition.message}"
            told = Explanation(f"Containers on host {name} {what}")
            yield Caution(f"its pods {what}", remedy, told=told)
        elif condition.reason == NEARLY_FULL:
            text = f"its disk is nearly full: {condition.message}"
            told = shortages.told(f"A disk of host {name} is nearly full", condition, snapshot)
            steps = shortages.of_disk(condition, name, snapshot)
            yield Caution(text, shortages.FREE_SPACE, steps=steps, told=told)
    short = {c.facts.get(PATH) for c in node.status.conditions if c.reason != NEARLY_FULL} - {None}
    for storage in {s.file_system: s for s in node.status.storage if not s.problem}.values():
        if any(storage.path.startswith(f"{path}/") for path in short):
            continue  # That disk has been named.
        free = storage.free_bytes or 0
        if free < NEARLY_FULL_BYTES and room_bytes(node, storage, snapshot) < 0:
            text = f"its volumes cannot grow to their size: {binary_size(free)} are free"
            yield Caution(f"{text} in {storage.path}", shortages.FREE_SPACE)
    pods = filter(podstate.is_active, snapshot.on_node(node.metadata.name))
    if any(get_condition(pod.status.conditions, LIMITS_ENFORCED) for pod in pods):
        yield Caution(
            "limits of its pods are not enforced",
            f"{_DOCTOR}, and then create those pods again",
            steps=evolve(_doctor(name), then=Step("create those containers again")),
            told=Explanation(f"Host {name} does not enforce the limits of its containers"),
        )
    if link := snapshot.presence.bad_links.get(node.key.name):
        from edgek.status.explain.hosts import links  # An idle agent does not need its memory.

        yield links.warning(link)
    yield from _displaced_projects(node, snapshot)
    yield from _label_warnings(node)
    yield from _part_time_warnings(node, snapshot)


def _label_warnings(node: Node) -> Iterator[Caution]:
    if node.metadata.labels.get(PART_TIME, "true") not in ("true", "false"):
        text = f"its label {PART_TIME} is neither true nor false, so it is a full-time host"
        label = edgek("label", "node", node.key.name, f"{PART_TIME}=true", "--overwrite")
        yield Caution(text, f"run: {label}", steps=Step("run", label))


def _part_time_warnings(node: Node, snapshot: Snapshot) -> Iterator[Caution]:
    """Only one full-time host has the warnings that concern the whole cluster."""
    name, presence = node.key.name, snapshot.presence
    marked = part_time.hosts(snapshot)
    members = snapshot.list(Member) if marked else ()
    if name != part_time.preferred_home(members, marked, presence):
        return
    if not part_time.pinning(members, marked, presence):
        return
    from edgek.status.explain.hosts import absences  # An idle agent does not need its memory.

    if absences.lacks_pins(snapshot):
        absent = ", ".join(sorted(part_time.absent(snapshot)))
        yield Caution(
            "the full-time hosts are too few, and can go on alone only after a majority has agreed",
            f"switch on enough of {absent} for a majority of all hosts, for a minute",
        )


def _displaced_projects(node: Node, snapshot: Snapshot) -> Iterator[Caution]:
    if node.spec.unschedulable or len(snapshot.list(Node)) < 2:
        return
    marks = (claim.metadata.annotations for claim in snapshot.list(PersistentVolumeClaim))
    has_services = any(COMPOSE_PROJECT in d.metadata.labels for d in snapshot.list(Deployment))
    if has_services or any(FAILED_OVER_FROM in each for each in marks):
        from edgek.projects.recovery import displaced  # An idle agent does not need its memory.

        names = tuple(displaced.projects(node.key.name, snapshot))
        if names and displaced.has_returned(node.key.name, snapshot):
            text = f"these projects have left it, and run on another host: {', '.join(names)}"
            back = edgek("project", "move", "--back", node.key.name)
            step = Step("move them back with", back)
            told = Explanation(f"Host {node.key.name}: {text}", projects=names)
            yield Caution(text, f"move them back with `{back}`", steps=step, told=told)


def _why(node: Node, snapshot: Snapshot, now: float) -> Iterator[str]:
    is_silent = any(it.type == "Ready" and it.status == "Unknown" for it in node.status.conditions)
    for condition in node.status.conditions:
        detail = ": ".join(w for w in (condition.reason, condition.message) if w)
        since = ago(condition.last_transition_time, now)
        line = f"{condition.type} is {condition.status}: {detail}{since}"
        is_implied = is_silent and condition.type != "Ready" and condition.status == "Unknown"
        yield routine(line, when=is_implied or is_healthy(condition))
    pressure = disk_pressure.pressure_message(node, snapshot)
    if pressure is not None:
        yield pressure
    if node.spec.unschedulable:
        yield "cordoned: no new pods are scheduled here"
    used = room(node, snapshot.on_node(node.metadata.name))
    for resource in ("cpu", "memory", "pods"):
        is_used_up = used.used.get(resource, 0) >= used.capacity(resource)
        yield routine(f"{resource}: {_usage(used, resource)}", when=not is_used_up)
    largest = sorted(used.pods, key=lambda p: -demand(p).get("memory", 0))[:3]
    if largest and demand(largest[0]).get("memory"):
        short = get_condition(node.status.conditions, "MemoryPressure")
        line = f"largest memory requests: {', '.join(p.metadata.name for p in largest)}"
        yield routine(line, when=short is None or is_healthy(short))
    block = node.spec.pod_cidr
    yield Routine(f"pod CIDR: {block}") if block else "pod CIDR: not assigned yet"


def _usage(used: NodeUsage, resource: str) -> str:
    have, taken = used.capacity(resource), used.used.get(resource, 0)
    if resource == "cpu":
        return f"{cores(taken)} of {cores(have)} cores requested"
    if resource == "memory":
        return f"{binary_size(taken)} of {binary_size(have)} requested"
    return f"{taken} of {have} in use"


def _describe(page: Page, doc: Document, reader: Reader, now: float) -> None:
    spec, status = doc.get("spec") or {}, doc.get("status") or {}
    labels(page, doc["metadata"])
    created(page, doc)
    page.field("Status", node_state(doc))
    taints = [
        f"{t['key']}{'=' + t['value'] if t.get('value') else ''}:{t['effect']}"
        for t in spec.get("taints") or ()
    ]
    page.field("Taints", ", ".join(taints) or NONE)
    page.field("Unschedulable", str(bool(spec.get("unschedulable"))).lower())
    page.field("PodCIDR", spec.get("podCIDR") or NONE)
    page.field("PodCIDRs", ",".join(spec.get("podCIDRs") or ()) or NONE)
    conditions(page, status.get("conditions"), ("Type", "Status", "Reason", "Message"))
    page.heading("Addresses")
    for address in status.get("addresses") or ():
        page.line(f"  {address['type']}:  {address['address']}")
    for title, field in (("Capacity", "capacity"), ("Allocatable", "allocatable")):
        page.heading(title)
        for name, amount in sorted((status.get(field) or {}).items()):
            page.line(f"  {name}:  {amount}")
    if grants := [(g["type"], g.get("name", "")) for g in status.get("grants") or ()]:
        page.table("Grants", ("Type", "Name"), grants)
    page.heading("System Info")
    for name, value in (status.get("nodeInfo") or {}).items():
        page.line(f"  {name}:  {value}")
    rows = [
        _pod_row(pod, now)
        for pod in reader.list("Pod").docs
        if (pod.get("spec") or {}).get("nodeName") == doc["metadata"]["name"]
    ]
    page.table(f"Pods ({len(rows)} in total)", ("Namespace", "Name", "Status", "Age"), rows)


def _pod_row(pod: Document, now: float) -> tuple[str, ...]:
    meta = pod["metadata"]
    return meta.get("namespace", ""), meta["name"], pod_status(pod), AGE.cell(pod, now)


def node_state(doc: Document) -> str:
    """ "Ready", "NotReady,DiskPressure", "NotReady,SchedulingDisabled"."""
    conditions = {c["type"]: c["status"] for c in doc.get("status", {}).get("conditions") or ()}
    state = {"True": "Ready", "False": "NotReady"}.get(conditions.get("Ready", ""), "Unknown")
    is_part_time = doc.get("metadata", {}).get("labels", {}).get(PART_TIME) == "true"
    if state == "Unknown" and is_part_time and HOST_IS_ON not in conditions:
        state = "Off"
    if conditions.get("DiskPressure") == "True":
        state += ",DiskPressure"
    return f"{state},SchedulingDisabled" if doc.get("spec", {}).get("unschedulable") else state


def _roles(doc: Document, _: float) -> str:
    prefix = "node-role.kubernetes.io/"
    labels = doc["metadata"].get("labels") or {}
    return ",".join(sorted(k[len(prefix) :] for k in labels if k.startswith(prefix))) or NONE


def _node_address(type_: str) -> Cell:
    def cell(doc: Document, _: float) -> str:
        addresses = doc.get("status", {}).get("addresses") or ()
        return next((str(each["address"]) for each in addresses if each["type"] == type_), NONE)

    return cell


def _node_info(field: str) -> Cell:
    return at("status", "nodeInfo", field, default="<unknown>")


NODE = Behaviour(
    kind=Node,
    settled=_settled,
    why=_why,
    describe=_describe,
    columns=(
        NAME,
        Column("Status", lambda d, _: node_state(d)),
        Column("Roles", _roles),
        AGE,
        Column("Version", _node_info("kubeletVersion")),
        Column("Internal-IP", _node_address("InternalIP"), priority=1),
        Column("External-IP", _node_address("ExternalIP"), priority=1),
        Column("OS-Image", _node_info("osImage"), priority=1),
        Column("Kernel-Version", _node_info("kernelVersion"), priority=1),
        Column("Container-Runtime", _node_info("containerRuntimeVersion"), priority=1),
    ),
)


MEMBER = Behaviour(kind=Member, columns=(NAME, AGE))
