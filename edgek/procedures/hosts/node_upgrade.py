"""The steps of `edgek node upgrade`. No host is changed before all have been reached."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from typing import NamedTuple

from edgek.api.document import Doc
from edgek.client import following
from edgek.client.causes import cause_lines
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.watching import Deadline
from edgek.procedures.hosts.builds import Builds, number
from edgek.procedures.hosts.ssh import Cluster, Host, reach, step

POLL_S, BEGIN_S = 2.0, 15.0
Accepted = set[tuple[str, str, str, str]]  # state, kind, namespace and name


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
    for member in sorted(membership["members"], key=lambda member: member["name"] == here):
        if number(member["version"]) < number(version):
            behind.append(member)
        else:
            step(console, f"{member['name']} has edgek {member['version']}, and stays as it is")
    if not behind:
        step(console, "For another version, run its file, or name that with --file")
        return
    accepted = _accept(cluster, options, console)
    with ExitStack() as stack:
        given = {}
        for destination in options.destinations:
            host = Host(stack, destination, console)
            given[id_ := host.ask("init").get("nodeID")] = host
            if all(member["nodeID"] != id_ for member in membership["members"]):
                hint = "repair it with `sudo edgek install`, or leave it out, as for a container"
                raise Failure(f"no member is installed and running on {host.name}", hint)
        hosts, left = {}, []
        for member in behind:
            name = member["name"]
            if member["nodeID"] in given:
                hosts[name] = given[member["nodeID"]]
            elif member["witness"] and name != here:
                left.append(
                    f"{name} is a witness. Load the image of {version} there, and run "
                    "`docker compose up -d`. If it is no container, name its USER@HOST here."
                )
            elif member["state"] in ("dead", "unheard"):
                left.append(f"{name} does not answer. Run this again when it is back.")
            else:
                hosts[name] = _reach(stack, member, name == here, console)
        for host in hosts.values():
            options.builds.find(host)
        for name, host in hosts.items():
            options.builds.install(host)
            step(console, f"Waiting until the cluster has settled with {name} at {version}")
            if causes := _wait(cluster, options, accepted, Deadline(options.timeout_s), name):
                message = "\n  ".join(
                    [f"stopped after {name}: the cluster has not settled", *causes]
                )
                raise Failure(message, "correct this, and run the command again")
    if left:
        raise Failure("\n  ".join([f"every member has edgek {version}, except these:", *left]))
    step(console, f"Every member has edgek {version} or newer")


def _reach(stack: ExitStack, member: Doc, is_here: bool, console: Console) -> Host:
    destinations = (None,) if is_here else (member["name"], member["address"])
    if host := reach(stack, member, destinations, console, console.say):
        return host
    raise Failure(
        f"cannot reach the member {member['name']} with ssh, so no host was changed",
        f"say how you log in to it, as in: edgek node upgrade pi@{member['address']}",
    )


def _accept(cluster: Cluster, options: Options, console: Console) -> Accepted:
    """The causes that may be there after each host, because they are there now."""
    step(console, "Checking that the cluster is Settled")
    is_allowed = options.allow_unsettled
    if not is_allowed and not _wait(cluster, options, set(), Deadline(BEGIN_S)):
        return set()
    causes = _causes(cluster)
    for line in cause_lines(causes):
        console.say(line)
    if not (is_allowed or (console.can_ask and console.confirm("Upgrade all the same?"))):
        hint = "correct this first, or accept it with --allow-unsettled"
        raise Failure("the cluster is not Settled, so no host was changed", hint)
    return {(state, *_subject(cause)) for cause in causes for state in (cause["state"], "Settling")}


def _subject(cause: Doc) -> tuple[str, str, str]:
    return cause["kind"], cause["namespace"], cause["name"]


def _causes(cluster: Cluster) -> list[Doc]:
    status = cluster.ask("status")  # An older agent finds no causes.
    return [c for c in status.get("causes", status["unsettled"]) if c["state"] != "Warning"]


def _wait(
    cluster: Cluster, options: Options, accepted: Accepted, deadline: Deadline, name: str = ""
) -> list[str]:
    """Wait for the member to run the version and for new causes to end. Return what is left."""
    wanted = "alive", options.builds.version

    def left() -> list[str]:
        lines = [
            f"{name} is {member['state']}, with edgek {member['version']}"
            for member in cluster.ask("members")["members"]
            if member["name"] == name and (member["state"], member["version"]) != wanted
        ]
        new = [c for c in _causes(cluster) if (c["state"], *_subject(c)) not in accepted]
        return lines + cause_lines(new)

    for lines in following.poll(left, deadline, every_s=POLL_S):
        if not lines:
            break
    return lines
