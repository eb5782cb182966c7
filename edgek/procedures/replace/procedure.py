"""The steps of `edgek node add --replace`. Each is skipped if an earlier run has done it.

The homes are prepared before the new host joins, so that no pod finds a folder without its grant.
The old member is removed before that too, so that the steps are the same under any name.
"""

from __future__ import annotations

from urllib.parse import quote

from edgek.api.kinds.persistentvolume import LOST, RESTORED_WITHOUT_DATA
from edgek.client import following, kinds
from edgek.client.console import Console, say_lines
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.client.watching import Deadline
from edgek.procedures.failover import report, switching
from edgek.procedures.homes import home
from edgek.procedures.hosts import node_add
from edgek.procedures.hosts.ssh import step
from edgek.procedures.replace import handover
from edgek.procedures.replace.planning import ReplacementPlan
from edgek.procedures.replace.succession import Succession

WAIT_S = 60.0  # for a removed member's objects to go


def run(client: Client, plan: ReplacementPlan, console: Console) -> None:
    """Raises Failure if a part is left. The command can then be repeated."""
    new, old = plan.new, plan.new.options.old
    with_losses = set[str]()
    if new.stage == "New":
        _prepare_homes(client, plan, console)
        if plan.fails_over:
            with_losses = _fail_over(client, plan, console)
        if new.is_old_a_member:
            step(console, f"Removing {old}")
            cluster.post(client, f"removals/{quote(old, safe='')}", {"force": True})
        _await_removal(client, old)
        for volume in plan.lost_folders if new.name == old else ():
            _keep_from_starting_empty(client, volume)
    elif plan.late and plan.fails_over:  # An earlier run has left these projects waiting.
        with_losses = _fail_over(client, plan, console)
    if not new.is_member:
        node_add.join(new.commands, new.host, [f"--name={new.name}", *new.options.join_flags])
    node_add.wait_until_ready(new.commands, new.name, console)
    Succession(client, plan, console).take_over(with_losses)


def _prepare_homes(client: Client, plan: ReplacementPlan, console: Console) -> None:
    new, target = plan.new, home.HomeHost(plan.new.name, plan.new.host)
    say_lines(console, home.set_aside(target, plan.stale))
    handover.write(client, new.options.old, plan.handover, exists=new.earlier is not None)
    for each in plan.homes:
        step(console, f"Preparing {each.path} for {each.project}")
        say_lines(console, home.prepare(target, each))


def _fail_over(client: Client, plan: ReplacementPlan, console: Console) -> set[str]:
    """Return the projects that go on from a replica which lacks their last writes."""
    old = plan.new.options.old
    step(console, f"Going on without {old}")
    # A project that has waited may be tied to the new host by now, and start only after its move.
    state = switching.switch(client, old, console, keep=plan.keep, awaits_start=not plan.late)
    items = state["projects"]
    for item in (item for item in items if item["problem"]):
        raise Failure(report.problem_line(item), "correct this, and run the command again")
    return {item["project"] for item in items if item["state"] != "Stays" and not item["final"]}


def _await_removal(client: Client, old: str) -> None:
    """Wait until the old member's name is free."""
    paths = [kinds.find(kind).path("", old) for kind in ("Member", "Node")]
    if all(following.poll(lambda: any(map(client.exists, paths)), Deadline(WAIT_S))):
        hint = "see `edgek status`, and run the command again"
        raise Failure(f"the removal of {old} has not finished", hint)


def _keep_from_starting_empty(client: Client, volume: str) -> None:
    """Have the new host report a folder as lost, even if an empty directory has its path."""
    patch = {"metadata": {"annotations": {RESTORED_WITHOUT_DATA: LOST}}}
    client.patch(kinds.find("PersistentVolume").path("", volume), patch)
