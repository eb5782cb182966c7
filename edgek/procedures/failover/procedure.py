"""Plans a failover and carries it out. After an interruption, both can be repeated."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from typing import NamedTuple

from edgek.api.answers.failovers import Failover
from edgek.api.answers.moves import AddressChange
from edgek.client import failovers
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.watching import Deadline
from edgek.procedures.failover import homes, report, switching
from edgek.procedures.failover.homes import Home


class Plan(NamedTuple):
    """What `run` will do. A person must have seen `lines`, and said that the host is off."""

    document: Failover
    homes: dict[str, Home]  # by project

    def lines(self) -> Iterator[str]:
        return report.plan_lines(self.document)


def plan(
    stack: ExitStack, client: Client, node: str, console: Console, *, dry_run: bool = False
) -> Plan:
    """Log in to the projects' new hosts until `stack` ends. Raises Failure, and changes nothing."""
    document = (
        failovers.plan(client, node) if dry_run else failovers.plan_asking(client, node, console)
    )
    planned = homes.plan(stack, client, document, console)
    for item in document["projects"]:
        if home := planned.get(item["project"]):
            item["lines"] += home.lines()
            item["home"] = home.root.document() if home.root else None
    return Plan(document, planned)


def require_switched_off(node: str, console: Console, *, yes: bool) -> None:
    """Have the person say that the host is off. Raises Failure otherwise."""
    if yes:
        return
    if not console.can_ask:
        hint = f"make sure that {node} is switched off, and say so with --yes"
        raise Failure("nothing was changed: there is no terminal to ask", hint)
    console.note(f"If {node} is only cut off, it goes on running whatever it has.")
    if not console.confirm(f"Is {node} switched off?"):
        raise Failure("nothing was changed")


def run(client: Client, plan: Plan, console: Console, deadline: Deadline) -> Failover:
    """Raises Failure if it stops waiting. `report.require_done` judges the result."""
    prepared = homes.prepare(client, plan.homes)
    node = plan.document["node"]
    result = switching.switch(client, node, console, deadline, homes=tuple(prepared))
    for item in result["projects"]:
        if item["project"] in prepared and item["state"] != "Stays" and not item["command"]:
            item["home"], item["notes"] = prepared[item["project"]]
    homes.move_in(client, plan.homes, result["projects"], console, deadline)
    result["addresses"] = _changed_addresses(plan.document, result)
    return result


def _changed_addresses(planned: Failover, result: Failover) -> list[AddressChange]:
    """Only the plan knows the former host of a service that the failover has pinned anew."""
    stayed = {item["project"] for item in result["projects"] if item["state"] == "Stays"}
    foreseen = (each for each in planned.get("addresses", ()) if each["project"] not in stayed)
    every = (*foreseen, *result.get("addresses", ()))
    return list({(each["project"], each["service"]): each for each in every}.values())
