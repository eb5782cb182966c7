"""What a person can do about a failing disk, or too little disk space, memory or process IDs."""

from __future__ import annotations

from collections.abc import Mapping

from edgek.api import parsed_texts
from edgek.api.kinds.node import (
    DISKS_HAVE_ROOM,
    LACKS,
    LACKS_INODES,
    PATH,
    USED_BY,
    USED_BY_CLAIM,
    USED_BY_HOST,
    USED_BY_IMAGES,
    USED_BY_INPUTS,
    USED_BY_PODS,
    USER,
)
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.pod import Pod
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.meta import Condition, ObjectKey
from edgek.api.remedies.advice import UP, command, largest_folders, namespace_words
from edgek.api.remedies.steps import Command, Expanded, Step, Steps, edgek
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import Caution, Explanation
from edgek.projects import wording

FREE_SPACE = "free space on that host, for example with `edgek volume rm` or `edgek volume purge`"
_PROGRAMS = {  # what to do about a program outside pods, and the command that finds it
    "MemoryPressure": (
        "stop or limit the program that takes it;",
        "ps -eo rss,pid,comm --sort=-rss | head",
    ),
    "PIDPressure": (
        "stop the program that starts so many;",
        "ps -eLo comm | sort | uniq -c | sort -n | tail",
    ),
}


def warning(condition: Condition, lacking: str, node: str, snapshot: Snapshot) -> Caution:
    """Return the warning for a pressure condition. Its steps depend on what uses most."""
    steps: Steps
    if condition.type not in _PROGRAMS:
        remedy = "; ".join((_released_remedy(condition), *_held_points(node, snapshot)))
        steps = of_disk(condition, node, snapshot)
    elif condition.facts.get(USED_BY) == USED_BY_HOST:
        what, find = _PROGRAMS[condition.type]
        remedy = f"{what} on that host, `{find}` shows which"
        steps = (Step(what, Command((Expanded(find),)), " shows which", host=node),)
    elif condition.type == "MemoryPressure":
        remedy = "stop, limit or move pods; `edgek top pods -A` shows their use"
        top = edgek("top", "pods", "-A")
        steps = (Step("stop, limit or move what uses most;", top, " shows that"),)
    else:
        remedy = "stop the pod or program that starts so many processes"
        steps = (Step("stop what starts so many processes", host=node),)
    said = told(f"Host {node} is short of {lacking}", condition, snapshot)
    return Caution(f"short of {lacking}: {condition.message}", remedy, steps=steps, told=said)


def told(title: str, condition: Condition, snapshot: Snapshot) -> Explanation:
    """Tell a shortage, with its largest users under the names that their owners know."""
    figures, users = parsed_texts.largest_users(condition.message or "")
    names, projects = [], set()
    for user, kind, namespace, name, amount in users:
        obj = snapshot.get(Pod if kind == "pod" else PersistentVolumeClaim, namespace, name)
        if isinstance(obj, Pod) and wording.service_of(obj, snapshot):
            user = f"{wording.title(obj, snapshot)} of {namespace}"
            projects.add(namespace)
        elif isinstance(obj, PersistentVolumeClaim) and wording.is_of_compose(obj):
            user = f"{wording.claim_title(namespace, name, snapshot)} of {namespace}"
            projects.add(namespace)
        names.append(f"{user} ({amount})")
    largest = f". The largest users: {', '.join(names)}" if names else ""
    return Explanation(
        f"{title}: {figures}{largest}",
        "Services cannot write to that disk." if condition.type == DISKS_HAVE_ROOM else "",
        projects=tuple(sorted(projects)),
        is_host_wide=PATH in condition.facts,
    )


def of_disk(condition: Condition, node: str, snapshot: Snapshot) -> Steps:
    """Return the ways to free space on the disk that a condition is about."""
    points = (Step(advice, is_choice=True) for advice in _held_points(node, snapshot))
    return (*_of_largest_user(condition.facts, node, snapshot), *points)


def of_failing_disk(node: str) -> tuple[Steps, Explanation]:
    """Snapshots, exports and moves write to the volume's own host, so only a plain copy works."""
    copy = edgek("volume", "cp", "PROJECT/VOLUME:/", "FOLDER")
    save = Step("copy each of them to another disk with", copy)
    find = Step("find that host's volumes with", edgek("volume", "status", "-A"), then=save)
    now = "The disk is failing, and its data is at risk. It may not be readable after a reboot."
    words = Explanation(f"The disk of host {node} takes no more writes", now, is_host_wide=True)
    return (find, _disk_errors(node)), words


def of_read_only_claim(claim: ObjectKey, node: str) -> Steps:
    copy = edgek("volume", "cp", f"{claim.namespace}/{claim.name}:/", "FOLDER")
    return Step("copy its files to another disk with", copy), _disk_errors(node)


def _disk_errors(node: str) -> Step:
    return Step("run", Command(("sudo", "dmesg")), condition="to see the disk's errors", host=node)


def path_step(path: str, node: str, unit: str = "-h") -> Step:
    """Return how to free space on the disk of a host's path. `unit` is an option of du."""
    find = largest_folders(path, unit)
    return Step("remove files from that disk;", find, " shows where they are", host=node)


def claim_steps(claim: ObjectKey) -> Steps:
    """Return how to free space in a claim."""
    where = namespace_words(claim)
    remove = edgek("volume", "rm", *where, f"{claim.name}:PATH")
    return (
        Step("find its files with", edgek("volume", "du", *where, claim.name), ", and remove some"),
        Step("run", remove, condition="to remove one through edgek"),
    )


def _of_largest_user(facts: Mapping[str, str], node: str, snapshot: Snapshot) -> Steps:
    if PATH not in facts:  # An earlier release has stored it, and its host is still away.
        return (Step(FREE_SPACE),)
    namespace, _, name = facts.get(USER, "").partition("/")
    if facts.get(USED_BY) == USED_BY_PODS and (pod := snapshot.get(Pod, namespace, name)):
        remove = edgek("exec", *namespace_words(pod.key), name, "--", "rm", "FILE")
        first = Step("remove that pod's files with", remove)
        anew = command("delete", pod.key)
        if service := wording.service_of(pod, snapshot):
            du = wording.compose_command("exec", pod, snapshot).plus("du", "-xh", "-d", "2", "/")
            first = Step("find the service's files with", du, ", and remove some")
            anew = UP.plus("--force-recreate", service)
        discard = "to discard all that it wrote outside its volumes"
        return first, Step("run", anew, condition=discard)
    claim = snapshot.get(PersistentVolumeClaim, namespace, name)
    # The owner of a folder removes its files like any others.
    if facts.get(USED_BY) == USED_BY_CLAIM and claim and not claim.folder():
        return claim_steps(claim.key)
    if facts.get(USED_BY) == USED_BY_IMAGES:
        return (
            Step("find large images with", edgek("image", "ls"), ", and remove some"),
            Step("run", edgek("image", "rm", "NAME"), condition="to remove one"),
        )
    elsewhere = path_step(facts[PATH], node, _unit(facts))
    if facts.get(USED_BY) == USED_BY_INPUTS:
        free = ", and delete those that are done; each namespace's newest inputs stay for a week"
        return Step("list the Jobs with", edgek("get", "jobs", "-A"), free), elsewhere
    return (elsewhere,)


def _unit(facts: Mapping[str, str]) -> str:
    return "--inodes" if facts.get(LACKS) == LACKS_INODES else "-h"


def _held_points(node: str, snapshot: Snapshot) -> list[str]:
    if not snapshot.has(RestorePoint):
        return []
    from edgek.projects.updates.points import retention  # An idle agent does not need its memory.

    return list(retention.dismissal_advice(node, snapshot))


def _released_remedy(condition: Condition) -> str:
    """The id of a warning about a disk is made from this text, so it must not be reworded."""
    facts = condition.facts
    if PATH not in facts:
        return FREE_SPACE
    namespace, _, name = facts.get(USER, "").partition("/")
    pod = ObjectKey("Pod", namespace, name)
    where = " ".join((*namespace_words(pod), name))
    if facts.get(USED_BY) == USED_BY_PODS:
        remove = f"edgek exec {where} -- rm FILE"
        discard = "to discard all that it wrote outside its volumes"
        return f"remove that pod's files with `{remove}`, or {discard}: {command('delete', pod)}"
    if facts.get(USED_BY) == USED_BY_CLAIM:
        du, remove = f"edgek volume du {where}", f"edgek volume rm {where}:PATH"
        return f"find its files with `{du}`, and run `{remove}`"
    if facts.get(USED_BY) == USED_BY_IMAGES:
        return "remove images with `edgek image rm`; `edgek image ls` shows their sizes"
    find = largest_folders(facts[PATH], _unit(facts))
    return f"remove files from that disk; on that host, `{find}` shows where they are"
