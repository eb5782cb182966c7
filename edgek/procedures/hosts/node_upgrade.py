"""The steps of `edgek node upgrade`. No host is changed before all have been reached."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures.hosts import rolling
from edgek.procedures.hosts.builds import Builds, number
from edgek.procedures.hosts.ssh import Cluster, Host, step

POLL_S, BEGIN_S = 2.0, 15.0


class Options(NamedTuple):
    destinations: Sequence[str]  # the logins that differ from a member's name and address
    builds: Builds
    allow_unsettled: bool
    timeout_s: float  # for each host, or 0 for no limit


def upgrade(client: Client, options: Options, console: Console) -> None:
    """Raises Failure unless every member has the version in the end."""
    cluster, version = Cluster(client, console), options.builds.version
    membership = cluster.ask("members")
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
    loop.begin("Upgrade all the same?", allow_unsettled=options.allow_unsettled)
    with ExitStack() as stack:
        logins = rolling.Logins(stack, here, console, "edgek node upgrade")
        for destination in options.destinations:
            logins.add(destination, membership["members"])
        hosts, left = {}, []
        for member in behind:
            name = member["name"]
            if member["witness"] and name != here and name not in logins:
                left.append(
                    f"{name} is a witness. Load the image of {version} there, and run "
                    "`docker compose up -d`. If it is no container, name its USER@HOST here."
                )
            elif rolling.is_silent(member) and name not in logins:
                left.append(f"{name} does not answer. Run this again when it is back.")
            else:
                hosts[name] = logins.require(member)
        for host in hosts.values():
            options.builds.find(host)
        loop.run(hosts, partial(_install, cluster, options.builds))
    if left:
        raise Failure("\n  ".join([f"every member has edgek {version}, except these:", *left]))
    step(console, f"Every member has edgek {version} or newer")


def _install(cluster: Cluster, builds: Builds, name: str, host: Host) -> rolling.Changed:
    def pending() -> list[str]:
        return [
            f"{name} is {member['state']}, with edgek {member['version']}"
            for member in cluster.ask("members")["members"]
            if member["name"] == name
            and (member["state"], member["version"]) != ("alive", builds.version)
        ]

    builds.install(host)
    return rolling.Changed(f"{name} at {builds.version}", pending)
