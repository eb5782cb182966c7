"""The steps of `edgek node add`. Each is skipped if an earlier run has done it."""

from __future__ import annotations

import re
from contextlib import ExitStack
from typing import Any

from edgek.api.levels import PREVIOUS_RELEASE
from edgek.client import caller
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.host.facts.findings import CLUSTER_PORTS
from edgek.procedures.hosts import lost_points, older_members
from edgek.procedures.hosts.builds import Builds
from edgek.procedures.hosts.older_members import number
from edgek.procedures.hosts.ssh import EDGEK, ClusterQueries, Host, step

_PORTS = (
    "TCP 7373, and TCP and UDP 7946, must be open between the hosts; `sudo edgek doctor` on each "
    "prints the commands for its firewall"
)


def add(destination: str, builds: Builds, name: str, flags: list[str], console: Console) -> str:
    """Return the node's name once it is ready. `flags` are for `edgek join`."""
    cluster = ClusterQueries(Client(), console)
    membership = cluster.ask("members")
    members = membership["members"]
    if older_members.is_this_version_or_newer(builds.version):
        older_members.refuse(membership | {"me": ""})  # To the new host, all are other members.
    with ExitStack() as stack:
        host = Host(stack, destination, console)
        found = install_if_needed(cluster, host, host.ask("init"), builds)
        if any(member["nodeID"] == found["nodeID"] for member in members):
            step(console, f"{host.name} is already a member")
            name = found["node"]
        else:
            name = name or found["node"]
            # One that was never heard of may be this host, whose join was interrupted.
            if any(member["name"] == name and member["state"] != "unheard" for member in members):
                raise Failure(
                    f"{host.name} cannot join as {name}, because a member has that name",
                    f"add --name NAME; or, if it replaces that member, add --replace {name}",
                )
            check_ports(host)
            join(cluster, host, [f"--name={name}", *past_points(host, flags, console)])
    wait_until_ready(cluster, name, console)
    return name


def install_if_needed(cluster: ClusterQueries, host: Host, found: Any, builds: Builds) -> Any:
    """Install or upgrade edgek on a host that is no member. `found` and the result are what its
    `edgek init` says before and afterwards."""
    if older_members.is_too_old(builds.version):
        raise Failure(
            f"{host.name} was not changed, because edgek {builds.version} is too old to join",
            f"use the file of {PREVIOUS_RELEASE} or a newer one",
        )
    ours = cluster.ask("init")["cluster"]
    if found and found["cluster"] != ours and found["members"] > 1:
        message = f"{host.name} is a member of another cluster, and was not changed"
        raise Failure(message, "remove it there, and run on it: sudo edgek uninstall --purge")
    if not found or (found["cluster"] != ours and _older(found["version"], builds.version)):
        return _install(host, builds)
    return found


def wait_until_ready(cluster: ClusterQueries, name: str, console: Console) -> None:
    if not any(m["name"] == name and m["witness"] for m in cluster.ask("members")["members"]):
        step(console, f"Waiting until node {name} is ready")
        for state in ("create", "condition=Ready"):
            if cluster.run("wait", f"--for={state}", f"node/{name}", "--timeout=90s").returncode:
                raise Failure(f"{name} has joined, but is not ready", _PORTS)


def _older(version: str, than: str) -> bool:
    return number(version) < number(than)


def _install(host: Host, builds: Builds) -> Any:
    there = re.search(r"^edgek (\S+)$", host.output(EDGEK, "--version"), re.MULTILINE)
    if not there or not _older(builds.version, there[1]):  # A newer one stays.
        builds.find(host)
        lacking = f"The system packages that edgek needs and {host.name} lacks"
        step(host.console, f"{lacking} will be installed")
        builds.install(host, "--packages")
    if not (found := host.ask("init")):
        raise Failure(f"no agent answers on {host.name}", "run there: sudo edgek install")
    return found


def check_ports(host: Host) -> None:
    """Raise Failure if a port is taken. A lone host runs without it, but a member would not."""
    for finding in host.ask("doctor").get("findings", ()):
        if finding.get("setting") in CLUSTER_PORTS:
            raise Failure(f"edgek is installed on {host.name}, but cannot join", finding["message"])


def past_points(
    host: Host, flags: list[str], console: Console, *, dry_run: bool = False
) -> list[str]:
    """Return the flags with the answer to the question that `edgek join` has about restore points,
    since it gets no terminal. Raises Undecided."""
    if "--import" not in flags:
        return flags
    prefix = f"{lost_points.FLAG}="
    stated = [flag.removeprefix(prefix) for flag in flags if flag.startswith(prefix)]
    points = host.ask("get", "restorepoints", "--all-namespaces").get("items", ())
    projects = lost_points.require_accepted(
        points, stated, caller.current.again, console, yes=caller.current.has_yes(), dry_run=dry_run
    )
    return [*flags, *(prefix + project for project in projects if project not in stated)]


def join(cluster: ClusterQueries, host: Host, flags: list[str]) -> None:
    step(host.console, f"Joining {host.name} to the cluster")
    token, joined = cluster.ask("token", "create", "--ttl=10m"), False
    try:
        joined = host.show(EDGEK, "join", "-", *flags, data=token["token"].encode())
    finally:
        if not joined:
            cluster.run("token", "revoke", token["id"])
    if not joined:
        hint = f"correct what it says above, and run the command again. {_PORTS}"
        raise Failure(f"edgek is installed on {host.name}, but the join did not finish", hint)
