"""The steps of `edgek node upgrade`. No host is changed before all have been reached."""

from __future__ import annotations

import sys
import time
from contextlib import ExitStack
from typing import Any

import click

from edgek.cli.output.causes import Entry, cause_lines, named
from edgek.client.failure import Failure
from edgek.procedures.hosts.builds import Builds, number
from edgek.procedures.hosts.ssh import Cluster, Host, reach, step

POLL_S, BEGIN_S = 2.0, 15.0
Accepted = set[tuple[str, str]]  # state and object


def upgrade(
    destinations: tuple[str, ...], builds: Builds, unsettled: bool, timeout_s: float
) -> None:
    cluster, version = Cluster(), builds.version
    membership = cluster.ask("members")
    here = membership["me"] if cluster.is_here else ""
    behind = []
    for member in sorted(membership["members"], key=lambda member: member["name"] == here):
        if number(member["version"]) < number(version):
            behind.append(member)
        else:
            step(f"{member['name']} has edgek {member['version']}, and stays as it is")
    if not behind:
        step("For another version, run its file, or name that with --file")
        return
    accepted = _accept(cluster, unsettled)
    with ExitStack() as stack:
        given = {}
        for destination in destinations:
            host = Host(stack, destination)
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
                hosts[name] = _reach(stack, member, name == here)
        for host in hosts.values():
            builds.find(host)
        for name, host in hosts.items():
            builds.install(host)
            step(f"Waiting until the cluster has settled with {name} at {version}")
            if causes := _wait(cluster, accepted, timeout_s or float("inf"), name, version):
                message = "\n  ".join(
                    [f"stopped after {name}: the cluster has not settled", *causes]
                )
                raise Failure(message, "correct this, and run the command again")
    if left:
        raise Failure("\n  ".join([f"every member has edgek {version}, except these:", *left]))
    step(f"Every member has edgek {version} or newer")


def _reach(stack: ExitStack, member: dict[str, Any], is_here: bool) -> Host:
    host = reach(stack, member, (None,) if is_here else (member["name"], member["address"]))
    if host is not None:
        return host
    raise Failure(
        f"cannot reach the member {member['name']} with ssh, so no host was changed",
        f"say how you log in to it, as in: edgek node upgrade pi@{member['address']}",
    )


def _accept(cluster: Cluster, unsettled: bool) -> Accepted:
    """The causes that may be there after each host, because they are there now."""
    step("Checking that the cluster is Settled")
    if not unsettled and not _wait(cluster, set(), BEGIN_S):
        return set()
    causes = _causes(cluster)
    click.echo("".join(f"{line}\n" for line in cause_lines(causes)), nl=False)
    if not (unsettled or (sys.stdin.isatty() and click.confirm("Upgrade all the same?"))):
        hint = "correct this first, or accept it with --allow-unsettled"
        raise Failure("the cluster is not Settled, so no host was changed", hint)
    return {(state, named(cause)) for cause in causes for state in (cause["state"], "Settling")}


def _causes(cluster: Cluster) -> list[Entry]:
    status = cluster.ask("status")  # An older agent finds no causes.
    return [c for c in status.get("causes", status["unsettled"]) if c["state"] != "Warning"]


def _wait(
    cluster: Cluster, accepted: Accepted, seconds: float, name: str = "", version: str = ""
) -> list[str]:
    """Wait for the member to run `version` and for new causes to end. Return what is left."""
    deadline = time.monotonic() + seconds
    while True:
        lines = [
            f"{name} is {member['state']}, with edgek {member['version']}"
            for member in cluster.ask("members")["members"]
            if member["name"] == name and (member["state"], member["version"]) != ("alive", version)
        ]
        lines += cause_lines(
            [c for c in _causes(cluster) if (c["state"], named(c)) not in accepted]
        )
        if not lines or time.monotonic() >= deadline:
            return lines
        time.sleep(POLL_S)
