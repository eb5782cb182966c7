"""Logs in to the new host, finds how far an earlier run has come, and installs edgek there.

This comes before the plan, for which edgek must look at the host's disks. It changes no member.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import ExitStack
from typing import Literal, NamedTuple

from edgek.api.document import Doc
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import cluster, failovers
from edgek.procedures.hosts import node_add
from edgek.procedures.hosts.builds import Builds
from edgek.procedures.hosts.ssh import ClusterQueries, Host, step
from edgek.procedures.replace import handover
from edgek.procedures.replace.handover import Handover


class NewHostOptions(NamedTuple):
    destination: str  # [USER@]HOST
    builds: Builds
    old: str
    name: str  # Without one, the host keeps its own.
    join_flags: list[str]  # for `edgek join`
    dry_run: bool
    yes: bool = False  # No question is asked.
    points: Mapping[str, str] = {}  # the copies to take, by project


class NewHost(NamedTuple):
    """The members and an earlier run's note are read only once, when this is made."""

    options: NewHostOptions
    host: Host
    commands: ClusterQueries
    name: str
    stage: Literal["New", "Joined", "Done"]  # "Joined" leaves only the steps after the join.
    is_member: bool
    is_old_a_member: bool
    earlier: Handover | None


def reach(stack: ExitStack, client: Client, options: NewHostOptions, console: Console) -> NewHost:
    """The login lasts until `stack` ends. Raises Failure if the host cannot replace the old one."""
    old = options.old
    members = {member["name"]: member for member in cluster.get(client, "membership")["members"]}
    earlier = handover.read(client, old)
    commands = ClusterQueries(client, console)
    host = Host(stack, options.destination, console)
    found = host.ask("init")
    is_member = any(member["nodeID"] == found.get("nodeID") for member in members.values())
    name = found["node"] if is_member else ""
    new = NewHost(options, host, commands, name, "New", is_member, old in members, earlier)
    has_followed = is_member and (name == old or old not in members)
    if has_followed and earlier is not None:
        step(console, f"{host.name} has joined as {name}, and the steps after that are left")
        return new._replace(stage="Joined")
    if has_followed and (name == old or not _has_left_something(client, old)):
        step(console, f"{host.name} is the member {name}, and there is nothing to replace")
        return new._replace(stage="Done")
    _require_dead(client, new, members.get(old))
    if is_member:
        if earlier is None:
            _refuse_own_folders(client, new)
        return new
    found = _install(new, found)
    name = options.name or found["node"]
    if name != old and members.get(name, {}).get("state", "unheard") != "unheard":
        message = f"{host.name} cannot join as {name}, because a member has that name"
        raise Failure(message, f"add --name {old}, or another name")
    flags = node_add.past_points(host, options.join_flags, console, dry_run=options.dry_run)
    return new._replace(name=name, options=options._replace(join_flags=flags))


def _has_left_something(client: Client, old: str) -> bool:
    left = failovers.inventory(client, old)
    return bool(left["projects"] or left["pins"] or any(v["isBound"] for v in left["volumes"]))


def _require_dead(client: Client, new: NewHost, member: Doc | None) -> None:
    """Raise Failure unless the old host is dead or removed. `member` is that host's."""
    old, login = new.options.old, new.host.name
    if member is None:
        if new.earlier is None and not _has_left_something(client, old):
            raise Failure(f"there is no node {old}", "`edgek members` lists them")
    elif member["witness"]:
        raise Failure(f"{old} is a witness", "see `edgek help clusters` for setting one up")
    elif member["state"] not in ("dead", "unheard"):
        projects = failovers.inventory(client, old)["projects"]
        steps = [
            f"edgek node add {login} --name NEW",
            *(f"edgek project move {project} NEW --ssh {login}" for project in projects),
            f"edgek drain {old} --move-volumes",
            f"edgek node remove {old}",
        ]
        hint = "\n    ".join(["a move loses nothing, so choose a name NEW and run:", *steps])
        raise Failure(f"nothing was changed: {old} still answers", hint)


def _refuse_own_folders(client: Client, new: NewHost) -> None:
    if any(volume["isFolder"] for volume in failovers.inventory(client, new.name)["volumes"]):
        raise Failure(
            f"{new.host.name} is the member {new.name}, and has folders of its own",
            f"run `edgek node failover {new.options.old}`, and then `edgek project move`",
        )


def _install(new: NewHost, found: Doc) -> Doc:
    """`found` and the result are what the host's `edgek init` says before and afterwards."""
    host = new.host
    if not new.options.dry_run:
        found = node_add.install_if_needed(new.commands, host, found, new.options.builds)
    elif not found:
        hint = f"run the command without --dry-run: it installs edgek on {host.name}, and asks"
        raise Failure(f"a plan needs edgek on {host.name}, to look at its disks", hint)
    node_add.check_ports(host)
    return found
