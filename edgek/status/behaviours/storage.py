"""Claims, volumes and storage classes: how their state is judged and explained."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from attrs import evolve

from edgek.api.core import Node
from edgek.api.kinds.node import DISKS_HAVE_ROOM, PATH
from edgek.api.kinds.persistentvolume import DISCARD, FROM_COPY, MOVE_FAILED, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import ANY_SIZE, PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ProjectHistory, RestorePoint
from edgek.api.kinds.storageclass import StorageClass
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.meta import Object, ObjectKey, get_condition
from edgek.api.remedies.advice import UP, command
from edgek.api.remedies.steps import Command, Step, Steps, edgek, remedy_of
from edgek.api.stored import holds
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import folder_claims, known_copies, matching, problems, stale_folders
from edgek.controllers.claims.folders import is_abandoned, is_home, is_removed, stale
from edgek.controllers.claims.planner import VolumePlanner
from edgek.controllers.claims.protection import consumers
from edgek.controllers.claims.replicas import is_lost
from edgek.controllers.claims.space import storage_on
from edgek.controllers.findings import top_workload
from edgek.controllers.partition import home
from edgek.controllers.scheduler.priority import SCHEDULED
from edgek.controllers.settled import (
    NAMED_MAX,
    SETTLED,
    SETTLING,
    UNSETTLED,
    Caution,
    Verdict,
    at_rest,
    named,
    seconds_since,
)
from edgek.controllers.storage import claim as claim_controller
from edgek.controllers.storage import losses, move
from edgek.controllers.storage import volume as volume_controller
from edgek.projects import wording
from edgek.status.behaviours.base import Behaviour
from edgek.status.explain.hosts import shortages
from edgek.status.explain.owners import tell
from edgek.status.explain.volumes import renames
from edgek.status.explain.volumes.claim_words import dismissal, recover, told
from edgek.status.printers import describe_storage
from edgek.status.printers.describe_storage import facts, reports_of
from edgek.util.humanize import binary_size

_REPAIR = "make its directory usable on the hosts; edgek checks it again by itself"


def _claim_state(claim: PersistentVolumeClaim, snapshot: Snapshot) -> Verdict:
    verdict = _binding_state(claim, snapshot)
    said = verdict.reason if verdict.state == UNSETTLED else ""
    if not (lost := losses.describe(claim, snapshot, said)):
        return verdict
    from edgek.status.explain.updates import group_updates, rewinds
    from edgek.status.explain.volumes import failovers

    shared = failovers.of_claim(claim, snapshot)
    volume = claims.volume_of(claim, snapshot)
    if shared and volume and volume.node() in snapshot.presence.away:
        # The loss stays one problem of the project. The absence is the node's, with its remedy.
        absence = f"its data is now on node {volume.node()}, which is unreachable"
        now = f"Its data is now on host {volume.node()}, which is unreachable"
        both = shared.told and evolve(shared.told, now=now)
        return evolve(shared, reason=f"{shared.reason}; {absence}", told=both)
    if said:
        earlier = f"Earlier, {_losses_for_owner(claim, snapshot)}"
        both = verdict.told and evolve(verdict.told, now=earlier)
        return evolve(verdict, reason=f"{said}; earlier, {lost}", told=both, causes=(), topic="")
    if not shared and (rewound := rewinds.of_claim(claim, snapshot)):
        return evolve(rewound, causes=group_updates.restored_by(claim, snapshot))
    words = told(claim, snapshot, f": {_losses_for_owner(claim, snapshot)}")
    return evolve(
        shared or Verdict(UNSETTLED, lost, remedy=_after_loss(claim, snapshot), told=words),
        warnings=verdict.warnings,  # The project may lack its folder.
        causes=group_updates.restored_by(claim, snapshot),
    )


def _losses_for_owner(claim: PersistentVolumeClaim, snapshot: Snapshot) -> str:
    pending = losses.pending(claim)
    shown = [losses.sentence(loss, snapshot, "host") for loss in pending[-losses.SHOWN_MAX :]]
    if earlier := len(pending) - len(shown):
        shown.append(f"{earlier} more came before these")
    return "; ".join(shown)


def _after_loss(claim: PersistentVolumeClaim, snapshot: Snapshot) -> Steps:
    """Each recovery leaves a loss of its own, so only an emptying is answered by one."""
    project, pending = claim.key.namespace, losses.pending(claim)
    accept = Step("accept the loss with", dismissal(claim))
    reasons = [loss.reason for loss in sorted(pending, key=lambda loss: loss.until)]
    if losses.EMPTIED not in reasons or not reasons[-1]:
        return accept, recover(claim.key)
    steps = [recover(claim.key), accept]
    if snapshot.has(ProjectHistory, project):
        restore = edgek("project", "restore", project, "--at", "now")
        steps.insert(0, Step("go back to before the removal with", restore))
    if set(reasons) == {losses.EMPTIED}:
        inbox = edgek("project", "dismiss", project, "--inbox", claim.key.name)
        condition = "if it is meant to become empty"
        steps.append(Step("accept that for good with", inbox, condition=condition))
    return tuple(steps)


def _away(volume: PersistentVolume, snapshot: Snapshot) -> tuple[ObjectKey, ...]:
    moving = move.move_of(volume)
    nodes = (volume.node(), moving.node if moving else "")
    return tuple(ObjectKey(Node.KIND, "", n) for n in nodes if n in snapshot.presence.away)


def _being_replaced(claim: PersistentVolumeClaim, snapshot: Snapshot) -> Verdict | None:
    """Return the verdict of a lost claim that its host's replacement has yet to give its data."""
    from edgek.status.explain import remedies

    volumes = claims.volumes_of(claim, snapshot)
    if len(volumes) != 1 or remedies.has_no_copy(volumes[0], snapshot):
        return None
    node = volumes[0].node()
    if not (remedy := remedies.of_replacement(node, snapshot)):
        return None
    reason = f"its volume was on node {node}, whose replacement has not finished"
    words = told(claim, snapshot, f" was on host {node}, whose replacement has not finished")
    return Verdict(UNSETTLED, reason, remedy=remedy, told=words, topic=f"replacing {node}")


def _other_copy(claim: PersistentVolumeClaim, snapshot: Snapshot) -> str:
    best = known_copies.best_other(claim, snapshot, "host")
    return best and f"It has {best}"


def _unusable(claim: PersistentVolumeClaim, problem: str, snapshot: Snapshot) -> Verdict:
    nodes = [volume.node() for volume in claims.volumes_of(claim, snapshot)]
    steps, fact = [recover(claim.key)], " has lost its data"
    if nodes[1:]:
        fact = f" has a version on each of {', '.join(nodes)}, and waits until you choose one"
    elif nodes:
        fact = f" is on host {nodes[0]}, which is not in the cluster"
        steps.append(Step(f"join that host under the name {nodes[0]}"))
    words = told(claim, snapshot, fact, _other_copy(claim, snapshot))
    return Verdict(UNSETTLED, problem, remedy=steps, told=words)


def _out_of_reach(
    claim: PersistentVolumeClaim, volume: PersistentVolume, problem: str, snapshot: Snapshot
) -> Verdict:
    from edgek.host.mounts import folders  # An idle agent does not need its memory.

    name, path, away = volume.node(), volume.data_path(), snapshot.presence.away
    fact = f" cannot be used on host {name}: {known_copies.problem_of(volume, snapshot)}"
    if node := _denying_node(volume, snapshot):
        users = (top_workload(pod, snapshot) for pod in claims.users_of(claim, snapshot))
        step = folders.grant_step(volume, users)
        if claim.folder() and folders.Folders(node.status.grants).holding(Path(path)):
            # A grant opens all that is in its folder, so the path leads out of that.
            condition = f"if {path} has become a link"
            step = Step("run", UP, " in the project's folder", host=name, condition=condition)
        if step:
            return Verdict(UNSETTLED, problem, remedy=step, told=told(claim, snapshot, fact))
    if not name:
        return Verdict(UNSETTLED, problem, remedy=_REPAIR)
    steps = [Step("bring its host or disk back"), recover(claim.key)]
    if name not in away and _has_joined_since(volume, snapshot):
        steps = [recover(claim.key), Step("mount the former host's disk", host=name)]
    if name in away:
        fact = f" is on host {name}, which is unreachable"
        if name not in snapshot.presence.off:
            steps = [Step("bring its host back"), Step("run", edgek("node", "failover", name))]
    elif any(it.reason() == "ReadOnly" for it in reports_of(volume, snapshot.list(Node)).values()):
        fact = f" is on a disk of host {name} that takes no more writes, and may be failing"
        steps = list(shortages.of_read_only_claim(claim.key, name))
    elif is_removed(claim, snapshot):
        fact = f" is missing at {path} on host {name}, although services have used it"
        renamed = "if the project's folder was renamed"
        steps = [
            *(_restoring(claim, snapshot) or (Step("put it back"), recover(claim.key))),
            Step("give the new path to `edgek project move`", condition=renamed),
        ]
        if not volume.only():
            make = Command(("sudo", "mkdir", "-p", "--", path))
            steps.append(Step("run", make, host=name, condition="to start empty"))
    if not (is_removed(claim, snapshot) and _restoring(claim, snapshot)):
        problem += f"; {known_copies.advice(claim, snapshot)}"
    words = told(claim, snapshot, fact, _other_copy(claim, snapshot))
    return Verdict(UNSETTLED, problem, remedy=steps, told=words, causes=_away(volume, snapshot))


def _has_joined_since(volume: PersistentVolume, snapshot: Snapshot) -> bool:
    """Return whether the volume's node is younger than it, as a host that took over the name is."""
    node = snapshot.get(Node, "", volume.node())
    joined, made = node and node.metadata.creation_timestamp, volume.metadata.creation_timestamp
    return bool(joined and made and joined > made)


def _binding_state(claim: PersistentVolumeClaim, snapshot: Snapshot) -> Verdict:
    if problem := problems.why_unusable(claim, snapshot):
        return _being_replaced(claim, snapshot) or _unusable(claim, problem, snapshot)
    volume = claims.volume_of(claim, snapshot)
    if volume is None:
        return _unbound_state(claim, snapshot)
    moving, stalled = move.state(volume, snapshot)
    if moving:
        words = told(claim, snapshot, f": {move.state(volume, snapshot, 'host')[0]}")
        if not stalled:
            return Verdict(SETTLING, moving, told=words)
        remedy = "remove that obstacle, and edgek goes on by itself"
        return Verdict(UNSETTLED, moving, remedy=remedy, told=words, causes=_away(volume, snapshot))
    if is_abandoned(claim, snapshot):
        delete = Step("run", command("delete", claim.key), condition="if you removed it on purpose")
        reason = f"{claim.folder()} is gone, and nothing mounts it"
        return Verdict(UNSETTLED, reason, remedy=(*_restoring(claim, snapshot), delete))
    if full := _full_disk(claim, volume, snapshot):
        return full
    if problem := _why_unreachable(volume, snapshot):
        return _out_of_reach(claim, volume, problem, snapshot)
    if reason := holds.of(volume).message():
        return Verdict(SETTLING, f"on hold: {reason}")
    if problem := problems.why_not_expanded(claim, volume, snapshot):
        undo = wording.edit("ask for its earlier size again", claim)
        return Verdict(UNSETTLED, f"cannot be expanded: {problem}", remedy=undo)
    if claim.requested_bytes() > volume.capacity_bytes():
        return Verdict(SETTLING, home.waiting(claim, snapshot) or "being expanded")
    reports = reports_of(volume, snapshot.list(Node)).values()
    used = max((report.used_bytes or 0 for report in reports), default=0)
    if used > volume.capacity_bytes() and claim.metadata.annotations.get(ANY_SIZE) != "true":
        size = volume.spec.capacity["storage"]
        more = wording.edit("raise spec.resources.requests.storage", claim)
        if not volume.is_provisioned():
            more = wording.edit("raise its capacity", volume)
        reason = f"its volume holds {binary_size(used)}, more than {size}"
        steps = more, Step("remove files with `edgek volume rm`")
        words = tell(claim, snapshot, reason, "Writes still succeed, since no size is enforced")
        return Verdict(UNSETTLED, reason, remedy=steps, told=words)
    where = f" on node {volume.node()}" if volume.node() else ""
    warnings = tuple(_stale_folders(claim, volume, snapshot))
    which = "its volume" if volume.has_generated_name() else f"volume {volume.key.name}"
    return Verdict(SETTLED, f"bound to {which}{where}", warnings=warnings)


def _stale_folders(
    claim: PersistentVolumeClaim, volume: PersistentVolume, snapshot: Snapshot
) -> Iterator[Caution]:
    if left := [old for old in stale(claim, snapshot) if is_home(old, claim)]:
        from edgek.status.explain.volumes import failovers

        if shared := failovers.left_folders(claim, snapshot):
            yield shared
            return
    for old in left:
        text = f"its folder {old.data_path()} on node {old.node()} is stale: pods do not use it"
        steps = _how_to_return(volume, old, snapshot)
        fact = f" has left a stale copy at {old.data_path()} on host {old.node()}"
        words = told(claim, snapshot, fact, "Nothing uses it")
        yield Caution(text, remedy_of(steps), steps=steps, told=words)


def _restoring(claim: PersistentVolumeClaim, snapshot: Snapshot) -> Steps:
    """Return the ways to get a removed folder back, or none unless a restore point has it."""
    project = claim.key.namespace
    points = snapshot.list(RestorePoint, project)
    if all(part.uid != claim.metadata.uid for point in points for part in point.spec.claims):
        return ()
    restore = edgek("project", "restore", project, "--at", "now")
    return Step("put it back"), Step("rewind the whole project with", restore), recover(claim.key)


def _how_to_return(now: PersistentVolume, old: PersistentVolume, snapshot: Snapshot) -> Steps:
    """These sentences are part of the warning's id."""
    from edgek.controllers.storage import move_checks

    claim = claims.claim_of(now, snapshot)
    if claim and claim.folder():
        node = stale_folders.advised_node(now, old, snapshot)
        go = edgek("project", "move", claim.key.namespace, node)
        if node == old.node():
            return (Step("bring the data back into it with", go),)
        return (Step(f"give the project a folder on {node} with", go),)
    move = move_checks.command(move_checks.with_companions([now], snapshot), old.node())
    forget = Step("give it up for good with", command("delete", old.key), ", which keeps its files")
    return Step(f"bring the data back into it with `{move}`"), forget


def _unbound_state(claim: PersistentVolumeClaim, snapshot: Snapshot) -> Verdict:
    if problem := matching.why_unmatched(claim, snapshot):
        remedy = "create what it lacks, or delete the claim and apply a corrected one"
        if folder_claims.may_be_stale(claim, snapshot):  # The problem names the choices.
            remedy = "decide which data counts, and take that one of the steps above"
        return Verdict(UNSETTLED, problem, remedy=remedy)
    asked = snapshot.get(PersistentVolume, "", claim.spec.volume_name or "")
    if asked is not None and claim in volume_controller.applicants(asked, snapshot):
        state = home.waiting(asked, snapshot) or "about to be bound"
        return Verdict(SETTLING, f"volume {asked.metadata.name} is {state}")
    pods = consumers(claim, snapshot)
    if not pods and claim_controller.immediate_choice(claim, snapshot) is None:
        return Verdict(SETTLED, "waits for its first pod")
    if waiting := home.waiting(claim, snapshot):
        return Verdict(SETTLING, waiting)
    for pod in pods:
        name, node = pod.metadata.name, snapshot.get(Node, "", pod.spec.node_name or "")
        chosen = VolumePlanner(snapshot).choose((claim,), node) if node is not None else ()
        if isinstance(chosen, str):
            reason = f"pod {name} is tied to node {pod.spec.node_name}, but {chosen}"
            anew = Step("place the pod anew:", command("delete", pod.key))
            return Verdict(UNSETTLED, reason, remedy=(Step("make room on that node"), anew))
        condition = get_condition(pod.status.conditions, SCHEDULED)
        if condition is not None and condition.status == "False":
            reason = f"pod {name} cannot be scheduled: {condition.message}"
            look = Step("see why each node rejects it:", command("why", pod.key))
            return Verdict(UNSETTLED, reason, remedy=look, causes=(pod.key,))
    return Verdict(SETTLING, "waiting for a volume")


def _volume_state(volume: PersistentVolume, snapshot: Snapshot) -> Verdict:
    """The problems of a bound volume are its claim's, so that each is reported once."""
    key = volume.claim_key()
    if claims.claim_of(volume, snapshot) is not None:
        return Verdict(SETTLED, f"bound to {key}")
    if volume.is_deleted_with_claim() and snapshot.tombstoned(volume.claim_uid()):
        return Verdict(SETTLING, "its claim was deleted, so it will be deleted too")
    if claims.is_superseded(volume, snapshot):
        if DISCARD in volume.metadata.annotations and not is_lost(volume.node(), snapshot):
            return Verdict(
                SETTLING, f"it goes to the trash once the new volume of {key} has the data"
            )
        if volume.is_folder():
            return Verdict(SETTLED, f"{key} has a newer volume, so {volume.data_path()} is stale")
        return Verdict(SETTLED, f"{key} has a newer volume; this one is kept until you delete it")
    if volume.claim_uid():
        return Verdict(
            SETTLED, f"released by {key}, and its data is kept; {matching.how_to_reuse(volume)}"
        )
    if volume_controller.applicants(volume, snapshot):
        return Verdict(SETTLING, home.waiting(volume, snapshot) or "about to be bound")
    if volume.is_shared() and (problem := _why_unreachable(volume, snapshot)):
        return Verdict(UNSETTLED, problem, remedy=_REPAIR)
    return Verdict(SETTLED, f"reserved for {key}" if key else "available")


def _denying_node(volume: PersistentVolume, snapshot: Snapshot) -> Node | None:
    """Return the volume's node if it is in reach, and reports that it may not open the path."""
    node = snapshot.get(Node, "", volume.node())
    if node is None or volume.node() in snapshot.presence.away:
        return None
    reasons = (report.reason() for report in reports_of(volume, [node]).values())
    return node if "PathDenied" in reasons else None


def _full_disk(
    claim: PersistentVolumeClaim, volume: PersistentVolume, snapshot: Snapshot
) -> Verdict | None:
    """Return the verdict on a claim whose volume is in reach, but on a full disk."""
    nodes = [n for n in snapshot.list(Node) if n.key.name not in snapshot.presence.away]
    reports = reports_of(volume, nodes)
    if not reports or any(report.reason() != "DiskFull" for report in reports.values()):
        return None
    name, report = next(iter(reports.items()))
    node = next(node for node in nodes if node.key.name == name)
    full = get_condition(node.status.conditions, DISKS_HAVE_ROOM)
    # A node watches the disks of its granted folders too, and names one full disk at a time.
    is_told = (
        full is not None
        and PATH in full.facts
        and (volume.is_folder() or f"{report.path}/".startswith(f"{full.facts[PATH]}/"))
    )
    steps = shortages.claim_steps(claim.key)
    if claim.folder() and volume.is_folder():
        steps = (shortages.path_step(claim.folder(), name),)
    now = "Services cannot write to that disk"
    return Verdict(
        UNSETTLED,
        _why_unreachable(volume, snapshot),
        remedy=steps,
        told=told(claim, snapshot, " is full", now, "The disk with the"),
        causes=(node.key,) if is_told else (),
    )


def _why_unreachable(volume: PersistentVolume, snapshot: Snapshot) -> str:
    """Explain why no pod can mount the volume, or return ""."""
    if volume.node() in snapshot.presence.away:
        return f"its volume is on node {volume.node()}, which is unreachable; its pods wait for it"
    nodes = (n for n in snapshot.list(Node) if n.metadata.name not in snapshot.presence.away)
    reports = reports_of(volume, nodes)
    if not reports or not all(report.problem for report in reports.values()):
        return ""
    node, report = next(iter(reports.items()))
    return f"node {node} cannot use {volume.title()}: {report.problem}"


def _settled(state: Verdict, obj: Object, now: float) -> Verdict:
    return evolve(state, since_s=seconds_since(obj.metadata.creation_timestamp, now))


def _claim_settled(claim: PersistentVolumeClaim, snapshot: Snapshot, now: float) -> Verdict:
    state, volume = _claim_state(claim, snapshot), claims.volume_of(claim, snapshot)
    if volume is not None and (away := snapshot.presence.away.get(volume.node() or "")):
        return evolve(state, since_s=max(0.0, now - away.since))
    if volume is not None and (moving := move.move_of(volume)):
        return evolve(state, since_s=max(0.0, now - moving.asked_at))
    if volume is not None and FROM_COPY in volume.metadata.annotations:
        return _settled(state, volume, now)
    if volume is not None and _why_unreachable(volume, snapshot):
        found = (each.problem_since for each in reports_of(volume, snapshot.list(Node)).values())
        since = max(filter(None, found), default=None)
        return evolve(state, since_s=seconds_since(since, now) if since else 0.0)
    if lost := losses.pending(claim):
        return evolve(state, since_s=max(0.0, now - max(loss.until for loss in lost)))
    if volume is not None and state.state == SETTLED:
        state = evolve(state, warnings=(*state.warnings, *renames.cautions(claim, snapshot)))
    if losses.of(claim):
        from edgek.status.explain.updates import rewinds

        state = rewinds.with_confirmed(claim, state, snapshot, now)
    return _settled(state, claim, now)


def _why_claim(claim: PersistentVolumeClaim, snapshot: Snapshot, now: float) -> Iterator[str]:
    bound = claims.volumes_of(claim, snapshot)
    size, of_class = claim.spec.resources.requests["storage"], claims.class_name(claim, snapshot)
    yield f"requests {size}" + (f" of storage class {of_class}" if of_class else "")
    for volume in bound:
        if len(bound) > 1:
            yield f"volume {volume.metadata.name}:"
        yield from _facts(volume, snapshot)
        if volume.node() and not claim.is_single_node():
            modes = ", ".join(claim.spec.access_modes)
            yield f"it is {modes} on a local volume, so all its pods run on node {volume.node()}"
        if failed := move.move_of(volume, MOVE_FAILED):
            yield f"its last move, to node {failed.node}, was given up: {failed.failure}"
        yield _reclaim(volume)
    pending = losses.pending(claim)
    for loss in losses.of(claim):
        if loss.reason == losses.EMPTIED and loss not in pending:
            yield f"{loss.cause}, and a restore has taken that back"
        else:
            yield losses.sentence(loss, snapshot)
    if pods := [pod.metadata.name for pod in consumers(claim, snapshot)]:
        yield f"used by {named('pod', pods)}"
    if snapshot.list(VolumeReplica, claim.key.namespace):
        from edgek.status.behaviours.volumereplica import lines_for_claim

        yield from lines_for_claim(claim, snapshot, now)


def _why_volume(volume: PersistentVolume, snapshot: Snapshot, now: float) -> Iterator[str]:
    yield from _facts(volume, snapshot)
    if claims.claim_of(volume, snapshot) is not None:
        yield _reclaim(volume)
    elif not volume.claim_key() and not volume.spec.storage_class_name:
        yield (
            'it has no class, so a claim needs `storageClassName: ""`, a selector or '
            f"`volumeName: {volume.metadata.name}` to bind it, or it gets a new volume"
        )


def _facts(volume: PersistentVolume, snapshot: Snapshot) -> Iterator[str]:
    for name, value in facts(volume, snapshot.list(Node)):
        yield f"{name[0].lower()}{name[1:]}: {value}"


def _reclaim(volume: PersistentVolume) -> str:
    if volume.is_deleted_with_claim():
        return "deleting the claim deletes the volume and moves its data to the trash"
    return "deleting the claim keeps the volume and its data"


def _class_settled(it: StorageClass, snapshot: Snapshot, now: float) -> Verdict:
    """A class may be meant for a few hosts, so one that can use it is enough."""
    verdict = at_rest(it, snapshot, now)
    reports = {node.key.name: storage_on(node, it.metadata.name) for node in snapshot.list(Node)}
    found = {name: report for name, report in reports.items() if report is not None}
    if not found or not all(report.problem for report in found.values()):
        return verdict
    shown = list(found.items())[:NAMED_MAX]
    problems = "; ".join(f"on host {name}, {report.problem}" for name, report in shown)
    more = "; and more" if len(found) > len(shown) else ""
    steps = [Step(f"prepare the directory {report.path}", host=name) for name, report in shown]
    warning = Caution(
        f"no node can make its volumes: {problems}{more}",
        remedy_of(steps),
        steps=steps,
        released_remedy=f"prepare its directory on a host, or run: {command('delete', it.key)}",
    )
    return evolve(verdict, warnings=(warning,))


CLAIM = Behaviour(
    kind=PersistentVolumeClaim,
    columns=describe_storage.CLAIM_COLUMNS,
    settled=_claim_settled,
    why=_why_claim,
    describe=describe_storage.claim,
)
VOLUME = Behaviour(
    kind=PersistentVolume,
    columns=describe_storage.VOLUME_COLUMNS,
    settled=lambda volume, snapshot, now: _settled(_volume_state(volume, snapshot), volume, now),
    why=_why_volume,
    describe=describe_storage.volume,
)
STORAGE_CLASS = Behaviour(
    kind=StorageClass,
    columns=describe_storage.CLASS_COLUMNS,
    settled=_class_settled,
    describe=describe_storage.storage_class,
)
