"""The steps of `edgek node add --replace`. Each is skipped if an earlier run has done it.

The homes are prepared before the new host joins, so that no pod finds a folder without its grant.
The old member is removed before that too, so that the steps are the same under any name.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, nullcontext, redirect_stdout
from typing import NamedTuple
from urllib.parse import quote

import click

from edgek.api.document import Doc
from edgek.api.kinds.persistentvolume import LOST, RESTORED_WITHOUT_DATA
from edgek.cli import options
from edgek.cli.console import Terminal
from edgek.cli.output import reports as cluster
from edgek.cli.projects import common, move
from edgek.client import kinds
from edgek.client.failure import Failure, printable
from edgek.client.http import Client
from edgek.client.watching import Deadline
from edgek.procedures.failover import procedure
from edgek.procedures.homes import home
from edgek.procedures.hosts import node_add
from edgek.procedures.hosts.builds import Builds
from edgek.procedures.hosts.ssh import Cluster, Host, step
from edgek.procedures.replace import backups, planning
from edgek.procedures.replace import handover as notes
from edgek.procedures.replace.handover import Handover
from edgek.procedures.replace.planning import Plan
from edgek.procedures.restore import bring_back

WAIT_S = 60.0  # for a removed member's objects to go, and for a new one's first report
POLL_S = 0.3
_MERGE = "application/merge-patch+json"
_AWAY = ("dead", "unheard")


class Flags(NamedTuple):
    """What the command line says."""

    old: str
    name: str
    join: list[str]  # for `edgek join`
    yes: bool
    dry_run: bool
    form: str


def replace(destination: str, builds: Builds, flags: Flags) -> None:
    """Carry out the whole command. Raises Failure."""
    with nullcontext() if flags.form == "text" else redirect_stdout(sys.stderr):
        result = _Replacement(flags).run(destination, builds)
    if flags.form != "text":
        cluster.show(result, flags.form)


class _Replacement:
    """One run of the command. It reads the members and an earlier run's note once, at its start."""

    def __init__(self, flags: Flags) -> None:
        self._flags = flags
        self._old = flags.old
        self._client = Client()
        self._members = {m["name"]: m for m in cluster.get(self._client, "membership")["members"]}
        self._note = kinds.find("ConfigMap").path("kube-system", notes.name_for(flags.old))
        self._earlier = self._read_note()
        self._with_losses = set[str]()  # the projects that go on from an older copy

    def run(self, destination: str, builds: Builds) -> Doc:
        """Take all steps, and return the result for `-o json`."""
        old, commands = self._old, Cluster(self._client, Terminal())
        with ExitStack() as stack:
            host = Host(stack, destination, Terminal())
            found = host.ask("init")
            self._client.close()  # The agent drops a connection that is idle for long.
            is_member = any(m["nodeID"] == found.get("nodeID") for m in self._members.values())
            name = found["node"] if is_member else ""
            has_followed = is_member and (name == old or old not in self._members)
            if has_followed and self._earlier is not None:
                handover = self._earlier
                step(
                    Terminal(),
                    f"{host.name} has joined as {name}, and the steps after that are left",
                )
            elif has_followed and (name == old or not self._has_left_something()):
                step(
                    Terminal(), f"{host.name} is the member {name}, and there is nothing to replace"
                )
                return {"node": name, "replaces": old, "projects": []}
            else:
                self._check_old(host, name)
                name = name or self._name_of(host, self._install(commands, host, found, builds))
                handover = self._make_way(home.Target(name, host))
            if self._flags.dry_run:
                common.say(["Nothing was changed (dry run)."])
                return self._document(name, handover)
            if not is_member:
                node_add.join(commands, host, [f"--name={name}", *self._flags.join])
        node_add.wait_until_ready(commands, name, Terminal())
        self._client.close()
        self._take_over(name, handover)
        return self._document(name, handover)

    def _make_way(self, target: home.Target) -> Handover:
        """Show the plan, ask, and take the steps before the join."""
        step(Terminal(), f"Planning how {target.node} replaces {self._old}")
        plan = planning.make(self._client, target, self._old, self._earlier)
        common.say(plan.lines)
        if not self._flags.dry_run:
            self._confirm()
            self._prepare_homes(target, plan)
            self._remove_old(plan)
            for volume in plan.lost_folders if target.node == self._old else ():
                self._keep_from_starting_empty(volume)
        return plan.handover

    def _document(self, name: str, handover: Handover) -> Doc:
        projects = [{"project": key, "path": path} for key, path in handover.homes.items()]
        fields = {"labels": handover.labels, "taints": handover.taints, "projects": projects}
        return {"node": name, "replaces": self._old, "keptVolumes": handover.volumes, **fields}

    # --- before any change -----------------------------------------------------------------------

    def _has_left_something(self) -> bool:
        left = planning.left_by(self._client, self._old)
        return bool(left["projects"] or left["pins"] or any(v["isBound"] for v in left["volumes"]))

    def _check_old(self, host: Host, member_name: str) -> None:
        """Raise Failure unless the old host is dead, and the new one has no data of its own."""
        old = self._old
        member = self._members.get(old)
        if member is None and self._earlier is None and not self._has_left_something():
            raise Failure(f"there is no node {old}", "`edgek members` lists them")
        if member is not None and member["witness"]:
            raise Failure(f"{old} is a witness", "see `edgek help failures` for setting one up")
        if member is not None and member["state"] not in _AWAY:
            projects = planning.left_by(self._client, old)["projects"]
            steps = [
                f"edgek node add {host.name} --name NEW",
                *(f"edgek project move {project} NEW --ssh {host.name}" for project in projects),
                f"edgek drain {old} --move-volumes",
                f"edgek node remove {old}",
            ]
            hint = "\n    ".join(["a move loses nothing, so choose a name NEW and run:", *steps])
            raise Failure(f"nothing was changed: {old} still answers", hint)
        if member_name and self._earlier is None:
            volumes = planning.left_by(self._client, member_name)["volumes"]
            if any(volume["isFolder"] for volume in volumes):
                raise Failure(
                    f"{host.name} is the member {member_name}, and has folders of its own",
                    f"run `edgek node failover {old}`, and then `edgek project move`",
                )

    def _install(self, commands: Cluster, host: Host, found: Doc, builds: Builds) -> Doc:
        """Install edgek, which must look at the host's disks for the plan."""
        if self._flags.dry_run and not found:
            hint = f"run the command without --dry-run: it installs edgek on {host.name}, and asks"
            raise Failure(f"a plan needs edgek on {host.name}, to look at its disks", hint)
        if not self._flags.dry_run:
            found = node_add.install_if_needed(commands, host, found, builds)
        node_add.check_ports(host)
        self._client.close()
        return found

    def _name_of(self, host: Host, found: Doc) -> str:
        name: str = self._flags.name or found["node"]
        if name != self._old and self._members.get(name, {}).get("state", "unheard") != "unheard":
            message = f"{host.name} cannot join as {name}, because a member has that name"
            raise Failure(message, f"add --name {self._old}, or another name")
        return name

    def _confirm(self) -> None:
        """Have the person say that the old host is off. Raises Failure otherwise."""
        if self._flags.yes:
            return
        if not options.on_terminal(sys.stdin):
            hint = f"make sure that {self._old} is switched off, and say so with --yes"
            raise Failure("the cluster was not changed: there is no terminal to ask", hint)
        if not click.confirm(printable(f"Is {self._old} switched off for good?"), err=True):
            raise Failure("the cluster was not changed")
        self._client.close()

    # --- before the join -------------------------------------------------------------------------

    def _prepare_homes(self, target: home.Target, plan: Plan) -> None:
        common.say(home.set_aside(target, plan.stale))
        self._write_note(plan.handover)
        for each in plan.homes:
            step(Terminal(), f"Preparing {each.path} for {each.project}")
            common.say(home.prepare(target, each))
        self._client.close()

    def _remove_old(self, plan: Plan) -> None:
        """Fail over, remove the old member, and wait until its name is free."""
        client, old = self._client, self._old
        if plan.fails_over:
            step(Terminal(), f"Going on without {old}")
            result = procedure.carry_out(client, old, Deadline(0), plan.keep)
            for item in result["projects"]:
                if item["problem"]:
                    message = procedure.problem_line(item)
                    raise Failure(message, "correct this, and run the command again")
                if item["state"] != "Stays" and not item["final"]:
                    self._with_losses.add(item["project"])
        if old in self._members:
            step(Terminal(), f"Removing {old}")
            cluster.post(client, f"removals/{quote(old, safe='')}", {"force": True})
        deadline = Deadline(WAIT_S)
        while any(self._get(kinds.find(kind).path("", old)) for kind in ("Member", "Node")):
            if not deadline.left_s:
                hint = "see `edgek status`, and run the command again"
                raise Failure(f"the removal of {old} has not finished", hint)
            time.sleep(POLL_S)

    def _keep_from_starting_empty(self, volume: str) -> None:
        """Have the new host report a folder as lost, even if an empty directory has its path."""
        patch = {"metadata": {"annotations": {RESTORED_WITHOUT_DATA: LOST}}}
        path = kinds.find("PersistentVolume").path("", volume)
        self._client.request("PATCH", path, json.dumps(patch).encode(), kind=_MERGE)

    # --- after the join --------------------------------------------------------------------------

    def _take_over(self, name: str, handover: Handover) -> None:
        """Give the new member what the old one had. Raises Failure if a part is left."""
        client, old = self._client, self._old
        step(Terminal(), f"Handing over to {name}")
        self._mark_node(name, handover)
        if name != old:
            body = {"node": name, "volumes": handover.volumes, "snapshots": handover.snapshots}
            cluster.post(client, planning.route(old), body)
        if handover.homes or handover.lost:
            self._await_disks(name, handover)
        problems = list(self._bring_projects(name, handover))
        if name != old:  # A move has seen to the pins of its own project.
            cluster.post(client, planning.route(old), {"node": name, "pins": True})
        self._hand_over_vote(name, handover.voters)
        for project in sorted(self._with_losses):
            dismiss = f"edgek project dismiss {project}"
            common.say([f"To accept the loss of later writes, run: {dismiss}"])
        if problems:
            message = "\n".join([f"{name} has replaced {old}, but not everything runs:", *problems])
            raise Failure(message, "correct this, and run the command again")
        client.request("DELETE", self._note)
        common.say([f"node {name} has replaced {old}"])

    def _mark_node(self, name: str, handover: Handover) -> None:
        path = kinds.find("Node").path("", name)
        own = self._client.get(path).get("spec", {}).get("taints") or []
        present = {(taint["key"], taint["effect"]) for taint in own}
        taints = [t for t in handover.taints if (t["key"], t["effect"]) not in present]
        patch: Doc = {"metadata": {"labels": handover.labels}}
        patch |= {"spec": {"taints": own + taints}} if taints else {}
        self._client.request("PATCH", path, json.dumps(patch).encode(), kind=_MERGE)

    def _await_disks(self, name: str, handover: Handover) -> None:
        """Wait until the node has reported its room, which it does some time after it is ready. A
        restore from a backup also needs its word on which volumes it has, and which it lacks."""
        lost = {volume["name"] for volume in self._still_lost(handover)}
        is_usable = dict.fromkeys(handover.volumes if lost else (), True)
        is_usable |= dict.fromkeys(lost if name == self._old else (), False)
        deadline = Deadline(WAIT_S)
        while deadline.left_s:  # Afterwards, the next step says what is wrong.
            status = self._client.get(kinds.find("Node").path("", name)).get("status", {})
            found = {each["name"]: not each.get("problem") for each in status.get("volumes", ())}
            if status.get("storage") and is_usable.items() <= found.items():
                return
            time.sleep(POLL_S)

    def _still_lost(self, handover: Handover) -> list[Doc]:
        volumes = planning.left_by(self._client, self._old)["volumes"]
        bound = (volume for volume in volumes if volume["isBound"])
        return [v for v in bound if v["name"] in handover.lost.get(v["project"], ())]

    def _bring_projects(self, name: str, handover: Handover) -> Iterator[str]:
        """Bring each project to its home. Yield a problem for each that fails.

        The restores come first, because those projects are down and the others run already."""
        failed = set[str]()
        for action, projects in ((self._restore, handover.lost), (self._move, handover.homes)):
            for project in sorted(projects.keys() - failed):
                try:
                    action(project, name, handover)
                except Failure as failure:
                    if failure.code != 1:  # It was interrupted.
                        raise
                    failed.add(project)
                    yield f"{project}: {failure}"

    def _restore(self, project: str, name: str, handover: Handover) -> None:
        lost = [v["claim"] for v in self._still_lost(handover) if v["project"] == project]
        if lost:
            backups.restore(self._client, project, lost, name, handover.homes.get(project, ""))
            self._with_losses.add(project)
            self._await_switch(project, handover)

    def _move(self, project: str, name: str, handover: Handover) -> None:
        """Advise no removal of a folder from an earlier failover, which may have lost writes."""
        step(Terminal(), f"Bringing {project} to {handover.homes[project]}")
        plan = move.plan(self._client, project, name, handover.homes[project])
        result = move.carry_out(self._client, plan)
        left = {(claim["node"], claim["oldFolder"]) for claim in result["claims"]}
        old = [each for each in result["oldFolders"] if (each["node"], each["path"]) in left]
        common.say(move.result_lines({**result, "oldFolders": old}))
        move.require_ready(result)

    def _await_switch(self, project: str, handover: Handover) -> None:
        """Wait until this agent has heard of a restore, and the data is in place."""
        deadline = Deadline(WAIT_S)
        while deadline.left_s and any(v["project"] == project for v in self._still_lost(handover)):
            time.sleep(POLL_S)
        bring_back.await_data(self._client, project, Deadline(0))

    def _hand_over_vote(self, name: str, voters: list[str]) -> None:
        members = {member["name"] for member in cluster.get(self._client, "membership")["members"]}
        wanted = sorted({name} | members.intersection(voters))
        if voters and cluster.get(self._client, "voters")["voters"] != wanted:
            step(Terminal(), f"Giving {name} the vote, which takes as long as a lease")
            cluster.post(self._client, "voters", {"voters": wanted})

    # --- the note for later runs -----------------------------------------------------------------

    def _get(self, path: str) -> Doc | None:
        try:
            return self._client.get(path)
        except Failure as failure:
            if failure.reason != "NotFound":
                raise
            return None

    def _read_note(self) -> Handover | None:
        note = self._get(self._note)
        return notes.decode(note) if note else None

    def _write_note(self, handover: Handover) -> None:
        folder = self._note.rpartition("/")[0]
        note = notes.encode(self._old, handover)
        method, path = ("PUT", self._note) if self._earlier else ("POST", folder)
        self._client.request(method, path, json.dumps(note).encode())
