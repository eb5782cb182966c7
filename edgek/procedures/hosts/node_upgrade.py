"""The steps of `edgek node upgrade`. No host is changed before all have been reached.

Members that are older than the previous release are stopped or kept out, or else the command
refuses. The cluster cannot settle without them, so they come first, and nothing waits between them.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

from edgek.api.document import Doc
from edgek.api.levels import LEVEL_MIN
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures.hosts import older_members, rolling
from edgek.procedures.hosts.builds import Builds
from edgek.procedures.hosts.older_members import number
from edgek.procedures.hosts.ssh import ClusterQueries, Host, step

POLL_S, BEGIN_S = 2.0, 15.0


class UpgradeOptions(NamedTuple):
    destinations: Sequence[str]  # the logins that differ from a member's name and address
    builds: Builds
    allow_unsettled: bool
    timeout_s: float  # for each host, or 0 for no limit


def upgrade(client: Client, options: UpgradeOptions, console: Console) -> None:
    """Raises Failure unless every member has the version in the end."""
    cluster, version = ClusterQueries(client, console), options.builds.version
    membership = cluster.ask("members")
    if older_members.is_this_version_or_newer(version):
        older_members.refuse(membership)
    here = membership["me"] if cluster.is_here else ""
    behind = []
    for member in rolling.in_order(membership):
        if number(member["version"]) < number(version):
            behind.append(member)
        else:
            step(console, f"{member['name']} has edgek {member['version']}, and stays as it is")
    if not behind:
        step(console, "For another version, run its file, or name that with --file")
        return
    times = rolling.Times(POLL_S, BEGIN_S, options.timeout_s)
    loop = rolling.Rolling(partial(cluster.ask, "status"), times, console)
    first = _outside(behind, membership["me"], version)
    with ExitStack() as stack:
        logins = rolling.Logins(stack, here, console, "edgek node upgrade", stopped_too=True)
        for destination in options.destinations:
            logins.add(destination, membership["members"])
        hosts, left = _reach(behind, first, logins, here, version)
        for host in hosts.values():
            options.builds.find(host)
        first = [name for name in first if name in hosts]
        for name in first:
            options.builds.install(hosts.pop(name))
        if first:
            _await_return(loop, cluster, first, options, console)
        if hosts:
            question = "Upgrade all the same?"
            loop.begin(question, allow_unsettled=options.allow_unsettled, changed=first)
            loop.run(hosts, partial(_install, cluster, options.builds))
    if left:
        raise Failure("\n  ".join([f"every member has edgek {version}, except these:", *left]))
    step(console, f"Every member has edgek {version} or newer")


def _outside(behind: Sequence[Doc], me: str, version: str) -> list[str]:
    """Return the members that are too old for that version, and those that were stopped with them.

    The one that answers this command leads, because the others refuse to install beside it."""
    if not older_members.is_this_version_or_newer(version) or not any(map(_is_too_old, behind)):
        return []
    names = [
        member["name"]
        for member in behind
        if _is_too_old(member) or member["state"] not in older_members.RUNNING_STATES
    ]
    return sorted(names, key=lambda name: name != me)


def _is_too_old(member: Doc) -> bool:
    """A member that was not heard from has no version, but the level that it has recorded."""
    if member["version"]:
        return older_members.is_too_old(member["version"])
    return bool(member.get("featureLevel", 1) < LEVEL_MIN)


def _reach(
    behind: Sequence[Doc], outside: Sequence[str], logins: rolling.Logins, here: str, version: str
) -> tuple[dict[str, Host], list[str]]:
    """Return the logins by the members' names, and a line for each member that is left out."""
    hosts, left = {}, []
    for member in behind:
        name = member["name"]
        if member["witness"] and name != here and name not in logins:
            left.append(
                f"{name} is a witness. Load the image of {version} there, and run "
                "`docker compose up -d`. If it is no container, name its USER@HOST here."
            )
        elif name in logins or not rolling.is_silent(member):
            hosts[name] = logins.require(member)
        elif name in outside and (host := logins.find(member)):
            hosts[name] = host
        else:
            left.append(
                f"{name} does not answer. Run this again when it is back. If only its agent is "
                "stopped, name its USER@HOST here."
            )
    return hosts, left


def _await_return(
    loop: rolling.Rolling,
    cluster: ClusterQueries,
    names: list[str],
    options: UpgradeOptions,
    console: Console,
) -> None:
    version = options.builds.version
    step(console, f"Waiting until the cluster has {', '.join(names)} at {version}")
    if left := loop.wait(partial(_missing, cluster, names, version), options.timeout_s):
        message = "\n  ".join(["not every upgraded host is back in the cluster", *left])
        raise Failure(message, "correct this, and run the command again")


def _install(cluster: ClusterQueries, builds: Builds, name: str, host: Host) -> rolling.Changed:
    builds.install(host)
    pending = partial(_missing, cluster, [name], builds.version)
    return rolling.Changed(f"{name} at {builds.version}", pending)


def _missing(cluster: ClusterQueries, names: Sequence[str], version: str) -> list[str]:
    """Return a line for each of these members that is not alive with that version."""
    return [
        f"{member['name']} is {member['state']}, with edgek {member['version']}"
        for member in cluster.ask("members")["members"]
        if member["name"] in names and (member["state"], member["version"]) != ("alive", version)
    ]
