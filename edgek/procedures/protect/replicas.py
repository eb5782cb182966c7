"""Checks that the other hosts have room for the replicas, and says what will be copied."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from itertools import product
from typing import NamedTuple

from edgek.api.answers.data import DataPlace
from edgek.api.apps import Deployment
from edgek.api.core import Node
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import backups
from edgek.cluster.cache import claims, part_time
from edgek.cluster.cache.index import Index
from edgek.controllers.claims import replicas
from edgek.controllers.claims.space import storage_on
from edgek.procedures import addresses
from edgek.procedures.kit import site
from edgek.procedures.protect import spare_folders
from edgek.projects.project import compose_name
from edgek.projects.recovery.addresses import host_bound_ports
from edgek.storage.layout.on_disk import SPARE_BYTES
from edgek.storage.offsite import states
from edgek.util.humanize import binary_size, counted

_KINDS = (
    "Node",
    "Member",
    "StorageClass",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "VolumeReplica",
    "Pod",
    "Deployment",
    "Service",
)


class ReplicasPlan(NamedTuple):
    lines: Sequence[str] = ()
    on_part_time: bool = False  # The lines warn that part-time hosts keep the replicas.
    spares: Sequence[spare_folders.Spare] = ()


def plan(
    stack: ExitStack, client: Client, places: Sequence[DataPlace], console: Console
) -> ReplicasPlan:
    """Log in to the hosts that get folders until `stack` ends. Raises Failure."""
    snapshot = site.index(client, _KINDS)
    hosts = site.hosts(client)
    reachable = [host["name"] for host in hosts if site.is_reachable(host)]
    if len(reachable) < 2:
        how = "bring the other one back" if hosts[1:] else "add one with `edgek node add USER@HOST`"
        message = "nothing was changed: replicas need a second host"
        raise Failure(message, f"{how}, or leave out --replicas")
    copied = [p for p in places if p["claim"] and p["copyable"] and not p["waived"]]
    due = [place for place in copied if not place["lastReplica"]]
    marked = part_time.hosts(snapshot)
    on_part_time = len(hosts) - len(marked) < 2
    usable = set(reachable) if on_part_time else set(reachable) - marked
    _check_room(due, [node for node in snapshot.list(Node) if node.key.name in usable], snapshot)
    size = binary_size(sum(place["sizeBytes"] or 0 for place in due))
    first = f" The first copies of {counted(len(due), 'volume')} take {size}." if due else ""
    copying = f"Keep a recent copy of every project's data on another host.{first}"
    warning = (
        f"Warning: the copies go to a part-time host ({', '.join(sorted(marked))}). A host that "
        "boots while those are off, as after a power cut, starts no replicated project until they "
        "are on. `compose up` cannot update one either. Backups (--to) have no such cost."
    )
    sizes = {(place["namespace"], place["name"]): place["sizeBytes"] or 0 for place in copied}
    spares = spare_folders.Planner(stack, client, console, snapshot).plan(sizes, usable)
    lines = [copying, *(line for spare in spares for line in spare.lines())]
    lines += _address_lines(snapshot)
    if on_part_time:
        lines.append(warning)
    return ReplicasPlan([*lines, *backup_warnings(client)], on_part_time, spares)


def backup_warnings(client: Client) -> list[str]:
    """Warn of each host that could get a project, but could not back it up."""
    schedules = site.every(client, "BackupSchedule")
    active = (each for each in schedules if not each["spec"].get("suspend"))
    repositories = filter(None, (each.get("status", {}).get("repository") for each in active))
    hosts = [host["name"] for host in site.hosts(client) if site.is_reachable(host)]
    lines = []
    for address, host in product(repositories, hosts):
        with suppress(Failure):  # The replicas do not depend on this answer.
            answer = backups.probe(client, host, address, {})
            is_unreadable = "disk" in answer and not answer["disk"].get("isReadable", True)
            if is_unreadable or answer["state"] == states.NO_PROGRAM:
                lines.append(
                    f"Warning: {host} cannot use the repository {address}, so a project that "
                    "starts on it or fails over to it gets no backups. To learn what it lacks, "
                    f"run: sudo edgek protect --to {shlex.quote(address)}"
                )
    return lines


def _address_lines(snapshot: Index) -> list[str]:
    services = filter(compose_name, snapshot.list(Deployment))
    projects = {each.key.namespace for each in services if host_bound_ports(each, snapshot)}
    if not projects:
        return []
    names = ", ".join(sorted(projects))
    change = f"After a failover, the published ports of {names} are at the other host's address."
    return [change, addresses.ADVICE]


def _check_room(due: Sequence[DataPlace], nodes: Sequence[Node], snapshot: Index) -> None:
    """Give each copy, the largest first, to the other host with the most room. Raises Failure."""
    taken = Counter[tuple[str, str | None]]()
    for place in sorted(due, key=lambda place: -(place["sizeBytes"] or 0)):
        claim = snapshot.get(PersistentVolumeClaim, place["namespace"], place["name"])
        if claim is None or not place["node"]:
            continue
        of_class = replicas.folder_class(claim, snapshot) or claims.class_name(claim, snapshot)
        room = {}
        for node in (node for node in nodes if node.key.name != place["node"]):
            storage = storage_on(node, of_class)
            if storage is not None and storage.free_bytes is not None:
                disk = node.key.name, storage.file_system
                room[disk] = max(0, storage.free_bytes - SPARE_BYTES - taken[disk])
        if not room:
            continue  # The replica's own verdict says why no host can keep it.
        best = max(room, key=room.__getitem__)
        size = place["sizeBytes"] or 0
        if room[best] < size:
            waive = f"edgek data -n {place['namespace']} --waive {place['name']}"
            raise Failure(
                f"nothing was changed: the copy of {place['namespace']}/{place['name']} needs "
                f"{binary_size(size)}, and {best[0]} has {binary_size(room[best])} left for it",
                f"free some space there, or go without that replica: {waive}",
            )
        taken[best] += size
