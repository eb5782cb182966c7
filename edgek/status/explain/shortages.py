"""What a person can do about a node that is short of disk space, memory or process IDs."""

from __future__ import annotations

from edgek.api.advice import command, largest_folders, namespace_flag
from edgek.api.kinds.node import (
    LACKS,
    LACKS_INODES,
    PATH,
    USED_BY,
    USED_BY_CLAIM,
    USED_BY_HOST,
    USED_BY_IMAGES,
    USED_BY_PODS,
    USER,
)
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.meta import Condition, ObjectKey
from edgek.cluster.cache.snapshot import Snapshot

FREE_SPACE = "free space on that host, for example with `edgek volume rm` or `edgek volume purge`"


def remedy(condition: Condition, node: str, snapshot: Snapshot) -> str:
    """Return the remedy for DisksHaveRoom or a pressure condition, by what uses most."""
    is_outside = condition.facts.get(USED_BY) == USED_BY_HOST
    if condition.type == "MemoryPressure" and is_outside:
        find = "ps -eo rss,pid,comm --sort=-rss | head"
        return f"stop or limit the program that takes it; on that host, `{find}` shows which"
    if condition.type == "MemoryPressure":
        return "stop, limit or move pods; `edgek top pods -A` shows their use"
    if condition.type == "PIDPressure" and is_outside:
        find = "ps -eLo comm | sort | uniq -c | sort -n | tail"
        return f"stop the program that starts so many; on that host, `{find}` shows which"
    if condition.type == "PIDPressure":
        return "stop the pod or program that starts so many processes"
    if not snapshot.has(RestorePoint):
        return of_disk(condition)
    from edgek.projects.updates.points import retention  # An idle agent does not need its memory.

    return "; ".join((of_disk(condition), *retention.dismissal_advice(node, snapshot)))


def of_disk(condition: Condition) -> str:
    facts = condition.facts
    if PATH not in facts:  # An older member has reported it.
        return FREE_SPACE
    namespace, _, name = facts.get(USER, "").partition("/")
    if facts.get(USED_BY) == USED_BY_PODS:
        pod = ObjectKey("Pod", namespace, name)
        remove = f"edgek exec{namespace_flag(pod)} {name} -- rm FILE"
        discard = "to discard all that it wrote outside its volumes"
        return f"remove that pod's files with `{remove}`, or {discard}: {command('delete', pod)}"
    if facts.get(USED_BY) == USED_BY_CLAIM:
        return of_claim(ObjectKey("PersistentVolumeClaim", namespace, name))
    if facts.get(USED_BY) == USED_BY_IMAGES:
        return "remove images with `edgek image rm`; `edgek image ls` shows their sizes"
    unit = "--inodes" if facts.get(LACKS) == LACKS_INODES else "-h"
    return of_path(facts[PATH], unit)


def of_path(path: str, unit: str = "-h") -> str:
    """Return how to free space on the disk of a host's path. `unit` is an option of du."""
    find = largest_folders(path, unit)
    return f"remove files from that disk; on that host, `{find}` shows where they are"


def of_claim(claim: ObjectKey) -> str:
    """Return how to free space in a claim."""
    where = f"{namespace_flag(claim)} {claim.name}"
    return f"find its files with `edgek volume du{where}`, and run `edgek volume rm{where}:PATH`"
