"""Carries out the plan of `edgek adopt`. All projects go through a phase before the next begins.

1. While Docker still serves: grants, images, claims and trials.
2. One group after another gets a first copy of its volumes, is stopped in Docker and is started in
   edgek, or goes back as a whole.

If a run after an interruption fails, and going back would raise a doubt, the group stays in edgek.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial

from attrs import Factory, define

from edgek.api.document import Doc
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.errors import EdgekError
from edgek.host.install import units
from edgek.procedures.adopt import undo
from edgek.procedures.adopt.checks import visitor
from edgek.procedures.adopt.checks.visitor import Check, Visitor
from edgek.procedures.adopt.common import cluster, messages
from edgek.procedures.adopt.needs import grants, registries, trial
from edgek.procedures.adopt.plan import AdoptionPlan
from edgek.procedures.adopt.project.plan import ProjectPlan
from edgek.procedures.adopt.steps import go_back, take_over
from edgek.procedures.adopt.traefik import replacement
from edgek.procedures.docker import docker
from edgek.procedures.docker.docker import Container
from edgek.procedures.docker.record import ADOPTED, ADOPTING, IN_DOCKER, AdoptionRecord


def run(plan: AdoptionPlan, console: Console, declined: Collection[str] = ()) -> None:
    """Carry out a plan, except for the projects whose doubts were `declined`.

    Raises Failure at the end if a project was refused or has failed."""
    groups = [group for group in plan.groups if set(declined).isdisjoint(group)]
    adoption = _Adoption(plan, console, groups, {*plan.refused, *declined})
    adoption.carry_out()
    units.watch_docker()
    prepared = {project: plan.projects[project].record for project in adoption.docs}
    raise_failures(adoption.failed, {**plan.records, **prepared})


def raise_failures(failed: Collection[str], records: Mapping[str, AdoptionRecord]) -> None:
    """Raise Failure with the names of the projects that have failed, if there are any. It says how
    those that have failed half-way run again."""
    if failed:
        stopped = [p for p in sorted(failed) if p in records and records[p].state == ADOPTING]
        command = messages.command("--undo", *stopped)
        hint = f"{', '.join(stopped)} may be stopped; to go back: {command}" if stopped else ""
        raise Failure(f"not adopted: {', '.join(sorted(failed))}", hint)


@define
class _Adoption:
    plan: AdoptionPlan
    console: Console
    movable: list[list[str]]  # the groups of which no project has failed
    failed: set[str]
    docs: dict[str, list[Doc]] = Factory(dict)  # the projects' objects, once they are prepared

    def carry_out(self) -> None:
        """Do all that needs no downtime for all projects, and then move each group."""
        # This cannot wait, or depend on the others.
        for project, found in self.plan.unretired.items():
            with messages.reporting(self.console, self.failed, project):
                _retire_again(self.plan.records[project], found, self.console)
        self._for_each(self._write_stack)
        given, said = set[str](), set[str]()
        planned = self.plan.projects_of(*self.movable)
        try:
            self._for_each(lambda each: grants.give(each, given, said, self.console))
            self._for_each(self._carry_registries)
            self._for_each(self._prepare)
            self._try()
            for group in self.movable:
                with messages.reporting(self.console, self.failed, *group):
                    self._move(group)
        finally:
            for made in planned:
                self._clear_up(made)

    def _clear_up(self, made: ProjectPlan) -> None:
        """Delete a project's claims and close the firewall again, if it has not moved."""
        from edgek.procedures.adopt.needs import firewall  # It loads only on Linux.

        project = made.record.project
        if made.record.state != IN_DOCKER:
            return
        if made.volumes and project in self.docs:
            # A first copy is no data to start on.
            go_back.release(made.record, self._say(made))
        if made.opens_ufw:
            firewall.take_back(project, self.console)

    def _for_each(self, step: Callable[[ProjectPlan], None]) -> None:
        """Take a step for each plan, and drop the groups in which it fails for a project."""
        for each in self.plan.projects_of(*self.movable):
            with messages.reporting(self.console, self.failed, each.record.project):
                step(each)
        flags = self.plan.options.flags()
        self.movable = [
            group
            for group in self.movable
            if not messages.is_held_back(self.console, group, self.failed, *flags)
        ]

    def _say(self, made: ProjectPlan) -> messages.Say:
        """Return a function that prints a message about a plan's project."""
        return partial(messages.say, self.console, made.record.project)

    def _write_stack(self, made: ProjectPlan) -> None:
        """Create the project's folder, if it is a stack of Portainer's."""
        if made.source.stack:
            self._say(made)(f"writing its files to {made.record.folder}")
            made.source.stack.write()

    def _prepare(self, made: ProjectPlan) -> None:
        """Copy a project's images, and make its claims and its objects."""
        project = made.record.project
        state = self.plan.records[project].state if project in self.plan.records else IN_DOCKER
        self.docs[project] = take_over.prepare(made, state, self.console)

    def _carry_registries(self, made: ProjectPlan) -> None:
        """Give edgek the settings and logins with which Docker pulls a project's images."""
        agrees = (lambda _: True) if self.plan.options.yes else self.console.confirm
        registries.carry_over(made.images.values(), made.record.namespace, self._say(made), agrees)

    def _try(self) -> None:
        """Make the trials, and drop the groups that fail one. A stopped group does not wait."""
        serving = [group for group in self.movable if not self._is_resumed(group)]
        problems = trial.run(self.plan.projects_of(*serving), self.console)

        def refuse(made: ProjectPlan) -> None:
            if found := problems.get(made.record.project):
                raise Failure("\n".join(map(str, found)))

        self._for_each(refuse)

    def _is_resumed(self, group: Sequence[str]) -> bool:
        """Return whether an earlier command was interrupted while it moved the group."""
        return any(self.plan.records[p].is_moving for p in group if p in self.plan.records)

    def _record(self, project: str) -> AdoptionRecord | None:
        """Return a project's newest record."""
        if project in self.docs:
            return self.plan.projects[project].record
        return self.plan.records.get(project)

    def _move(self, group: Sequence[str]) -> None:
        """Move a group from Docker to edgek, and back again if it does not serve as before."""
        plans = self.plan.projects_of(group)
        found = filter(None, map(self._record, group))
        records = [saved for saved in found if saved.state in (IN_DOCKER, ADOPTING)]
        if not records:
            return
        copies = {} if self._is_resumed(group) else take_over.copy_first(plans, self.console)
        for each in plans:
            take_over.require_unchanged(each)
        watching = Visitor(self._checks(group, records), saw_start=not self._is_resumed(group))
        timeout_s = self.plan.options.timeout_s
        with watching.visiting(), cluster.under_way(records):
            try:
                take_over.switch(plans, self.docs, copies, self.console)
                ready_at, warnings = take_over.await_ready(records, timeout_s, self.console)
                warnings += watching.await_answers(timeout_s, self.console)
            except BaseException as error:  # Ctrl-C or a bug must not leave the projects stopped.
                if not self._needs_consent(group, records):
                    self._go_back(records, watching, error)
                raise
        for saved in records:
            saved.save(ADOPTED)
            cluster.show_state(saved, self.console)
        self._report(records, warnings)
        if any(saved.running for saved in records):
            self.console.say(watching.report(ready_at))
        if any(saved.policies for saved in records):
            self.console.say(f"Docker's containers now end in {docker.RENAMED}.")
        self.console.say(
            "Start nothing of it with `docker compose`, a unit or a cron job any more."
        )
        self.console.say(
            f"To go back: {messages.command('--undo', *(r.project for r in records))}\n"
        )

    def _checks(self, group: Sequence[str], records: Sequence[AdoptionRecord]) -> list[Check]:
        """Return what the group's routes answered before it was stopped, and keep that."""
        files = [saved.answers_file for saved in records]
        if self._is_resumed(group):
            return visitor.load(files)
        plans = self.plan.projects_of(group)
        # What edgek replaces, and does not merely leave out, must go on answering.
        left_out = [c for p in plans for c in p.found if c.service in self.plan.options.without]
        left_out = [c for c in left_out if not replacement.services([c])]
        moving = [c for p in plans for c in p.found if c.is_running and c not in left_out]
        labelled = replacement.label_routes(moving)
        checks = visitor.survey(moving, self.plan.staying(group), labelled, gone=left_out)
        checks = replacement.comparable(checks, moving)
        visitor.store(files, checks)
        return checks

    def _needs_consent(self, group: Sequence[str], records: Sequence[AdoptionRecord]) -> bool:
        """Return whether going back is for a person to decide. It is if newer data of Docker's
        would be set aside, or if `--undo` would not go on unasked for a project that an earlier
        command has started: that may have had updates and restore points since."""
        if self.plan.twice.intersection(group):
            return True
        earlier = (saved for saved in records if saved.project not in self.plan.projects)
        try:
            return any(doubt for saved in earlier for doubt in go_back.doubts(saved))
        except Failure:
            return True

    def _go_back(
        self, records: Sequence[AdoptionRecord], watching: Visitor, error: BaseException
    ) -> None:
        """Say why a group is not adopted, and give it back to Docker."""
        begun = [saved for saved in records if saved.state == ADOPTING]
        if begun:
            projects = ", ".join(saved.project for saved in begun)
            messages.say(self.console, projects, str(error) or "interrupted")
            undo.give_back(begun, watching, self.plan.options.timeout_s, self.console)
            if isinstance(error, Failure | EdgekError | OSError):
                raise Failure("not adopted, for the reason above") from None

    def _report(self, records: Sequence[AdoptionRecord], warnings: Sequence[str]) -> None:
        """Print that the projects are adopted, and how each is applied from now on."""
        for saved in records:
            messages.say(self.console, saved.project, "adopted")
            made = self.plan.projects.get(saved.project)
            if made and made.images:
                self.console.say(f"  After a change to its files, run: {made.source.command}")
            for note in self.plan.job_notes(saved.project):
                self.console.say(f"  {messages.indented(note)}")
        made_plans = self.plan.projects_of([saved.project for saved in records])
        reminders = {text: None for each in made_plans for text in each.carried.reminders}
        for warning in (*warnings, *map(messages.indented, reminders)):
            self.console.say(warning)


def _retire_again(saved: AdoptionRecord, found: Sequence[Container], console: Console) -> None:
    """Stop and rename Docker's containers of a project whose data edgek has."""
    saved.policies |= {each.id: each.policy for each in found if each.policy != "no"}
    saved.save(saved.state)
    docker.retire(found, saved.needs)
    outcome = "adopted" if saved.state == ADOPTED else "stopped in Docker"
    messages.say(console, saved.project, outcome)
    if any(each.is_running for each in found):
        history = f"edgek project history {saved.namespace}"
        console.say(
            "  Docker's containers are stopped. Two programs may have written to the same folder, "
            f"so check its data; `{history}` lists the points to go back to."
        )
