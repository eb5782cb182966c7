"""The verdicts of a project whose volumes are on a lost host, or that has gone on without them."""

from __future__ import annotations

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.persistentvolume import ACCOUNTED_UNTIL, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.remedies.steps import Step, edgek
from edgek.cluster.cache import claims, hosts
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import folders, known_copies, replicas, stale_folders
from edgek.controllers.settled import UNSETTLED, Caution, Explanation, Verdict
from edgek.controllers.storage import losses
from edgek.controllers.storage.losses import Loss
from edgek.projects import wording
from edgek.status.explain import remedies
from edgek.status.explain.volumes import claim_words
from edgek.util.classes import evolve


def of_gated(pod: Pod, verdict: Verdict, snapshot: Snapshot) -> Verdict | None:
    """Return the verdict of a pod that waits after a boot for an absent node with its replicas.
    That lasts until the node returns, or a person says that it is off."""
    if not (absent := _awaited(pod, snapshot)):
        return None
    remedy = remedies.of_absence(absent[0], snapshot)
    causes = (ObjectKey("Node", "", absent[0]),)
    return Verdict(UNSETTLED, verdict.reason, verdict.since_s, remedy=remedy, causes=causes)


def waiting_for(node: str, snapshot: Snapshot) -> list[str]:
    """Return the projects with a pod that waits after a boot for this absent node."""
    here = (pod for pod in snapshot.list(Pod) if pod.spec.node_name not in snapshot.presence.away)
    return sorted({pod.key.namespace for pod in here if node in _awaited(pod, snapshot)})


def _awaited(pod: Pod, snapshot: Snapshot) -> list[str]:
    """Return the absent nodes with the pod's replicas, if it waits for them after a boot."""
    waits = (container.state.waiting for container in podstate.container_statuses(pod))
    if not any(wait and wait.reason == podstate.CUT_OFF for wait in waits):
        return []
    keys = (claim.key for claim in claims.claims_of(pod, snapshot).values() if claim)
    holders = {n for key in keys for n in replicas.holders(key, snapshot, pod.spec.node_name or "")}
    return sorted(holders.intersection(snapshot.presence.away) - snapshot.presence.off)


def of_dependent(pod: Pod, verdict: Verdict, snapshot: Snapshot) -> Verdict:
    """Blame an absent node with a project's data for a Compose service that crashes or is not ready
    elsewhere. That is how an application behaves without its database."""
    statuses = pod.status.container_statuses
    waits = {c.state.waiting.reason for c in statuses if c.state.waiting}
    is_own_fault = verdict.causes or verdict.topic or waits - {"CrashLoopBackOff", podstate.AWAITS}
    if is_own_fault or COMPOSE_SERVICE not in pod.metadata.labels:
        return verdict
    own = snapshot.list(PersistentVolumeClaim, pod.key.namespace)
    used = (claim for claim in own if claims.users_of(claim, snapshot))
    nodes = {volume.node() for claim in used for volume in claims.volumes_of(claim, snapshot)}
    if not (absent := sorted(nodes & snapshot.presence.away.keys())):
        return verdict
    return evolve(
        verdict,
        reason=f"{verdict.reason}; its project's data is on node {absent[0]}, which is unreachable",
        remedy=remedies.of_absence(absent[0], snapshot),
        causes=(ObjectKey("Node", "", absent[0]),),
    )


def of_claim(claim: PersistentVolumeClaim, snapshot: Snapshot) -> Verdict | None:
    """Return the verdict that the claims of a failover share, unless this one has other losses.

    What the lost host wrote to the old volumes after the failover belongs to it too."""
    project = claim.key.namespace
    own = snapshot.list(PersistentVolumeClaim, project)
    every = sorted(
        (loss for each in own for loss in losses.pending(each)), key=lambda loss: loss.until
    )
    failed_over = [loss for loss in every if loss.reason == losses.FAILOVER]
    nodes = {loss.node for loss in failed_over}

    def belongs(loss: Loss) -> bool:
        return loss.reason == losses.FAILOVER or (not loss.reason and loss.node in nodes)

    if not (failed_over and all(map(belongs, losses.pending(claim)))):
        return None
    lost = list(filter(belongs, every))
    spans = " and ".join(list(dict.fromkeys(map(losses.span, lost)))[-losses.SHOWN_MAX :])
    is_repeated = len({loss.until for loss in failed_over}) > 1
    because = "most recently because" if is_repeated else "because"
    lack = f"project {project} lacks any writes {spans}, {because} {failed_over[-1].cause}"
    found = [_place(loss, snapshot) for loss in lost]
    places = ", ".join(dict.fromkeys(filter(None, found)))
    which = "they are only" if all(found) else "some of them are"
    other = claim_words.recover(claim.key, "list this claim's other copies with")
    if losses.failed_over_with(claim, snapshot):
        risk = ", but recovering one claim alone can part a database from its uploads"
        other = evolve(other, after=risk)
    told = None
    if wording.is_of_compose(claim):
        other = Step("look for a backup with newer data in", edgek("project", "history", project))
        kept = ", ".join(dict.fromkeys(filter(None, (_place(it, snapshot, "host") for it in lost))))
        told = Explanation(f"The {lack}", kept and f"{which.capitalize()} in {kept}")
    return Verdict(
        UNSETTLED,
        f"the {lack}; {which} in {places}" if places else f"the {lack}",
        remedy=(Step("accept the loss with", edgek("project", "dismiss", project)), other),
        told=told,
        topic=f"failed over at {failed_over[-1].until}",
    )


def left_folders(claim: PersistentVolumeClaim, snapshot: Snapshot) -> Caution | None:
    """Return the one warning of a project whose folders were left without a move, if this claim
    is of such a folder."""
    project = claim.key.namespace
    left = {
        each.key: stale
        for each in snapshot.list(PersistentVolumeClaim, project)
        for stale in folders.stale(each, snapshot)
        if each.folder() and ACCOUNTED_UNTIL in stale.metadata.annotations
    }
    first = snapshot.get(PersistentVolumeClaim, project, min(left).name) if left else None
    volume = claims.volume_of(first, snapshot) if first else None
    if claim.key not in left or first is None or volume is None:
        return None
    old = left[first.key]
    paths = ", ".join(sorted(stale.data_path() for stale in left.values()))
    text = f"what {project} has left on node {old.node()} is stale, and pods do not use it: {paths}"
    back, here = (edgek("project", "move", project, it.node()) for it in (old, volume))
    forget = edgek("delete", "pv", *(stale.key.name for stale in left.values()))
    stay = Step("give it a folder where it runs with", here)
    leave = Step("move it back with", back, condition=f"once {old.node()} is up")
    steps: tuple[Step, ...] = ()
    if hosts.is_removed(old.node(), snapshot):
        alone = Step("forget that with", forget, ", which keeps the files")
        alone = alone if volume.is_folder() else stay
        remedy = remedies.of_replacement(old.node(), snapshot)
        remedy, steps = (remedy, ()) if remedy else (alone.text(), (alone,))
    elif not volume.is_folder() and volume.node() == old.node():
        steps = (Step("put its present data there with", back),)
        remedy = steps[0].text()
    elif not volume.is_folder():
        goes_back = stale_folders.advised_node(volume, old, snapshot) == old.node()
        steps = (Step("move it back with", back) if goes_back else stay,)
        remedy = steps[0].text()
    else:
        remedy = (
            f"move it back with `{back}`, or give that up with `{forget}`, which keeps the files"
        )
        steps = (leave, Step("give that up as", edgek("help", "recovery"), " shows"))
    happened = f"What {project} has left on host {old.node()} is stale: {paths}"
    told = Explanation(happened, "Nothing uses it")
    return Caution(text, remedy, cause=first.key, steps=steps, told=told)


def _place(loss: Loss, snapshot: Snapshot, noun: str = "node") -> str:
    """Return the place that has the lost writes, or "" if it is gone."""
    volume = snapshot.get(PersistentVolume, "", loss.copy)
    where = f"on {noun} {loss.node}"
    if volume is None and loss.copy.endswith(folders.REPLACED):
        return f"the entry {loss.copy} of the trash {where}"
    if volume is None or volume.metadata.deletion_timestamp:
        return ""
    if known_copies.problem_of(volume, snapshot):
        return ""
    name = f"pv/{loss.copy}"
    if noun == "host" and (key := volume.claim_key()):
        name = f"the old copy of {wording.claim_title(key.namespace, key.name, snapshot)}"
    return f"{volume.data_path() if volume.is_folder() else name} {where}"
