"""The steps after the join, which give the new member what the old one had."""

from __future__ import annotations

from functools import partial

from edgek.api.answers.failovers import LeftVolume
from edgek.api.document import Doc
from edgek.client import following, kinds
from edgek.client.console import Console, say_lines
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import cluster, failovers
from edgek.client.watching import Deadline
from edgek.procedures import readiness
from edgek.procedures.hosts.ssh import step
from edgek.procedures.move import planning, report, running
from edgek.procedures.replace import backups
from edgek.procedures.replace.handover import note_without_copy, path_for
from edgek.procedures.replace.planning import ReplacementPlan

WAIT_S = 60.0  # for the new member's first report, and for this agent to hear of a restore


class Succession:
    def __init__(self, client: Client, plan: ReplacementPlan, console: Console) -> None:
        self._client, self._console, self._handover = client, console, plan.handover
        self._old, self._name = plan.new.options.old, plan.new.name
        self._node = kinds.find("Node").path("", self._name)
        self._refusals, self._late = plan.refusals, plan.late
        self._restored = set[str]()  # the projects that go on from a backup

    def take_over(self, with_losses: set[str]) -> None:
        """Raises Failure if a part is left. `with_losses` has the projects that go on from an older
        replica."""
        client, old, name, handover = self._client, self._old, self._name, self._handover
        step(self._console, f"Handing over to {name}")
        self._mark_node()
        if name != old:
            failovers.hand_over_data(client, old, name, handover.volumes, handover.snapshots)
        if handover.homes or handover.lost:
            self._await_disks()
        failures = self._bring_projects()
        if name != old:  # A move has seen to the pins of its own project.
            failovers.hand_over_pins(client, old, name)
        self._hand_over_vote()
        for project in sorted(with_losses | self._restored):
            dismiss = f"edgek project dismiss {project}"
            self._console.say(f"To accept the loss of later writes, run: {dismiss}")
        self._finish(failures)

    def _finish(self, failures: dict[str, Failure]) -> None:
        """Keep the note only if a repetition has something left to do. Raises Failure if any
        project has failed, but leaves it to the caller to raise the plan's refusals."""
        client, old, name = self._client, self._old, self._name
        lacking = {p: f.claims for p, f in failures.items() if isinstance(f, backups.NoCopy)}
        is_finished = all(p in lacking and p not in self._handover.homes for p in failures)
        is_finished = is_finished and not self._refusals
        if is_finished:
            client.request("DELETE", path_for(old))
        else:
            lost = (v for v in self._still_lost() if v["claim"] in lacking.get(v["project"], ()))
            note_without_copy(client, old, [volume["name"] for volume in lost])
        if failures:
            problems = (f"{project}: {failure}" for project, failure in failures.items())
            message = "\n".join([f"{name} has replaced {old}, but not everything runs:", *problems])
            raise Failure(message, "" if is_finished else "correct this, and run the command again")
        self._console.say(f"node {name} has replaced {old}")

    def _mark_node(self) -> None:
        own = self._client.get(self._node).get("spec", {}).get("taints") or []
        present = {(taint["key"], taint["effect"]) for taint in own}
        taints = [t for t in self._handover.taints if (t["key"], t["effect"]) not in present]
        labels, annotations = self._handover.labels, self._handover.annotations
        patch: Doc = {"metadata": {"labels": labels, "annotations": annotations}}
        patch |= {"spec": {"taints": own + taints}} if taints else {}
        self._client.patch(self._node, patch)

    def _await_disks(self) -> None:
        """Wait until the node has reported its room, which it does some time after it is ready. A
        restore from a backup also needs its word on which volumes it has, and which it lacks.

        After the deadline, the next step says what is wrong."""
        lost = {volume["name"] for volume in self._still_lost()}
        is_usable = dict.fromkeys(self._handover.volumes if lost else (), True)
        is_usable |= dict.fromkeys(lost if self._name == self._old else (), False)
        for node in following.poll(partial(self._client.get, self._node), Deadline(WAIT_S)):
            status = node.get("status", {})
            found = {each["name"]: not each.get("problem") for each in status.get("volumes", ())}
            if status.get("storage") and is_usable.items() <= found.items():
                return

    def _still_lost(self) -> list[LeftVolume]:
        left = failovers.inventory(self._client, self._old)["volumes"]
        bound = (volume for volume in left if volume["isBound"])
        return [v for v in bound if v["name"] in self._handover.lost.get(v["project"], ())]

    def _bring_projects(self) -> dict[str, Failure]:
        """Bring each project to its home. Return the failures, by project.

        The restores come first, because those projects are down and the others run already."""
        handover, failed = self._handover, dict[str, Failure]()
        for action, projects in ((self._restore, handover.lost), (self._move, handover.homes)):
            for project in sorted(projects.keys() - failed.keys() - self._refusals.keys()):
                try:
                    action(project)
                except Failure as failure:
                    if failure.code != 1:  # It was interrupted.
                        raise
                    failed[project] = failure
        return failed

    def _restore(self, project: str) -> None:
        """Restore the lost claims, and wait until this agent has heard of that and the data is in
        place."""

        def lost_claims() -> list[str]:
            return [v["claim"] for v in self._still_lost() if v["project"] == project]

        if lost := lost_claims():
            path = self._handover.homes.get(project, "")
            chosen = self._handover.backups.get(project, "")
            if late := self._late.get(project):
                chosen = late.backup()
            good = project in self._handover.from_good
            where = self._name, path, self._console
            backups.restore(self._client, project, lost, *where, only_good=good, chosen=chosen)
            self._restored.add(project)
            for lost in following.poll(lost_claims, Deadline(WAIT_S)):
                if not lost:
                    break
        if project in self._restored or project in self._late:
            readiness.await_data(self._client, project)

    def _move(self, project: str) -> None:
        """Advise no removal of a folder from an earlier failover, which may have lost writes."""
        options = planning.MoveOptions(project, self._name, self._handover.homes[project])
        step(self._console, f"Bringing {project} to {options.path}")
        plan = planning.plan_on(self._client, options, None)
        result = running.run(self._client, plan, self._console)
        left = {(claim["node"], claim["oldFolder"]) for claim in result["claims"]}
        old = [each for each in result["oldFolders"] if (each["node"], each["path"]) in left]
        say_lines(self._console, report.result_lines({**result, "oldFolders": old}))
        running.require_ready(result)

    def _hand_over_vote(self) -> None:
        client, voters = self._client, self._handover.voters
        members = {member["name"] for member in cluster.get(client, "membership")["members"]}
        wanted = sorted({self._name} | members.intersection(voters))
        if voters and cluster.get(client, "voters")["voters"] != wanted:
            step(self._console, f"Giving {self._name} the vote, which takes as long as a lease")
            cluster.post(client, "voters", {"voters": wanted})
