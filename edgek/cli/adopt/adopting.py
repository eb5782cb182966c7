"""One run of `edgek adopt`. All projects go through each phase before the next one begins.

1. The plan changes nothing.
2. While Docker still serves: grants, images, claims and trials.
3. One group after another gets a first copy of its volumes, is stopped in Docker and is started in
   edgek, or goes back as a whole.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial

from attrs import Factory, define

from edgek.api.document import Doc
from edgek.cli.adopt import (
    cluster,
    console,
    go_back,
    grants,
    groups,
    plan,
    planning,
    portainer,
    registries,
    returning,
    take_over,
)
from edgek.cli.adopt.checks import findings, mentions, trial, visitor
from edgek.cli.adopt.checks.visitor import Check, Visitor
from edgek.cli.adopt.plan import Plan
from edgek.cli.adopt.traefik import replacement
from edgek.client.failure import Failure
from edgek.errors import EdgekError
from edgek.host.install import packages
from edgek.host.install.system import STATE
from edgek.procedures.docker import docker
from edgek.procedures.docker.docker import Container
from edgek.procedures.docker.record import ADOPTED, ADOPTING, IN_DOCKER, Record
from edgek.projects.compose.draft import dns_name
from edgek.util.humanize import binary_size


@define
class Adoption:
    containers: Sequence[Container]
    records: Mapping[str, Record]  # as the command found them
    timeout_s: float
    names: Mapping[str, str]  # what the person calls a project in edgek
    without: Collection[str]
    asks: bool = True  # about each registry login
    movable: list[list[str]] = Factory(list)  # the groups that nothing refuses
    plans: dict[str, Plan] = Factory(dict)  # of the projects whose data is still Docker's
    docs: dict[str, list[Doc]] = Factory(dict)  # their objects, once they are prepared
    twice: set[str] = Factory(set)  # the adopted projects that Docker runs too
    unretired: dict[str, list[Container]] = Factory(dict)  # of adopted projects, in Docker
    jobs: list[mentions.Job] = Factory(list)  # the host's cron lines and units that use Docker
    failed: set[str] = Factory(set)

    def plan_all(self, projects: Sequence[str], *, alone: bool) -> None:
        """Print the plan of every project and every refusal, and keep the groups that can move."""
        self.jobs = mentions.jobs()
        tied = groups.ties(self.containers)
        others = {each.project for each in self.containers if each.project and each.is_running}
        others -= portainer.managing_projects(self.containers)
        unfinished = {name for name, saved in self.records.items() if saved.state == ADOPTING}
        if all(self._record(project, ADOPTED) for project in projects):
            others.clear()  # To stop what Docker runs of these, no neighbour has to move.
        others |= unfinished
        for chosen in groups.choose(projects, () if alone else others, tied):
            group = []
            for project in chosen:
                with console.reporting(self.failed, project):
                    if not self._plan(project, chosen):
                        continue
                group.append(project)
            if group and not console.is_held_back(group, self.failed, *self._flags()):
                self.movable.append(group)
                for line in groups.describe(group, self._staying(group), tied):
                    console.write(line)
        plans = self._plans_of(*self.movable)
        for note in dict.fromkeys(note for each in plans for note in each.host_notes):
            console.write(f"Note: {note}\n")
        if plans and packages.locate(packages.CRUN) is None:
            install = packages.install_command([packages.CRUN])
            console.write(f"Note: {packages.CRUN_REASON} Run: {install}\n")

    def question(self, projects: Sequence[str]) -> str:
        """Return what a terminal is asked before `carry_out`."""
        is_move = self.plans or any(self.records[each].state != ADOPTED for each in projects)
        action = "Take over" if is_move else "Stop and rename Docker's containers of"
        return f"{action} {', '.join(projects)}?"

    def _flags(self) -> list[str]:
        """Return the options that another command needs to adopt the projects in the same way."""
        return [word for service in self.without for word in ("--without", service)]

    def _plan(self, project: str, group: Sequence[str]) -> bool:
        """Print what adopting a project takes in its present state. Return whether that is any."""
        saved = self.records.get(project)
        if saved and saved.state not in (IN_DOCKER, ADOPTING, ADOPTED):
            hint = f"to finish that: {console.command('--undo', project)}"
            raise Failure("it is on its way back to Docker", hint)
        if not saved or not go_back.edgek_has_data(saved):
            self.plans[project] = self._make_plan(project, group)
            console.write("\n".join(plan.lines(self.plans[project])))
            return True
        if unretired := [each for each in self._containers_of(project) if not each.is_retired]:
            self.unretired[project] = unretired
        if running := [each for each in unretired if each.is_running]:
            names = ", ".join(container.listed_name for container in running)
            console.write(
                f"{project} is adopted, but Docker runs {names} too. That can ruin its data.\n"
                "  They will be stopped. What they wrote to Docker's volumes stays there.\n"
            )
            self.twice.add(project)
        elif saved.state == ADOPTING:
            console.write(f"{project} was started in edgek, and is not known to be ready.\n")
        elif unretired:
            console.write(
                f"{project} is already adopted, but Docker's containers have their old names.\n"
                "  They will be renamed, so that no job starts them by those.\n"
            )
        else:
            console.write(f"{project} is already adopted.\n")
        for note in self._job_notes(project):
            console.write(f"  Note: {console.indented(note)}\n")
        return bool(unretired) or saved.state == ADOPTING

    def _containers_of(self, project: str) -> list[Container]:
        """Return a project's containers in Docker, as the command found them."""
        return [each for each in self.containers if each.project == project]

    def _job_notes(self, project: str) -> list[str]:
        """Return a note on the cron lines and units that drive a project through Docker, if any."""
        return mentions.notes(self._containers_of(project), self.jobs)

    def _make_plan(self, project: str, group: Sequence[str]) -> Plan:
        """Return the plan to adopt a project. A repeated attempt keeps the name chosen before."""
        if not self._containers_of(project):
            raise Failure("Docker no longer has its containers", "run `docker compose up -d`")
        saved = self.records.get(project)
        name = self.names.get(project, project)
        is_renamed = saved and saved.state != IN_DOCKER and saved.namespace != dns_name(project)
        if saved and is_renamed and project not in self.names:
            name = saved.namespace
        planned = {other: its.record for other, its in self.plans.items()}
        records = {**self.records, **planned}
        made = planning.make(self.containers, project, name, self.without, records, group)
        made.notes += findings.notes(made.source.containers) + self._job_notes(project)
        need = plan.room_needed(made, *self.plans.values())
        free = shutil.disk_usage(STATE).free
        if need > free:
            subject = "With the projects above, it" if self.plans else "It"
            sizes = f"{binary_size(need)}, but {STATE} has {binary_size(free)}"
            made.doubts.append(f"{subject} needs {sizes}.")
        return made

    def _staying(self, group: Sequence[str]) -> list[Container]:
        """Return the containers that Docker goes on running in the networks of a group."""
        moving = [project for project in group if project not in self.unretired]
        neighbours = groups.neighbours(moving, self.containers)
        return [each for each in neighbours if each.is_running and each.project not in group]

    def _plans_of(self, *of_groups: Sequence[str]) -> list[Plan]:
        """Return the plans of the projects in these groups."""
        return [self.plans[p] for group in of_groups for p in group if p in self.plans]

    def name_trials(self) -> None:
        """Say which trials a dry run has not made."""
        if plans := self._plans_of(*self.movable):
            console.write(trial.not_made(plans))

    def carry_out(self) -> None:
        """Do all that needs no downtime for all projects, and then move each group."""
        for project, found in self.unretired.items():  # This cannot wait, or depend on the others.
            with console.reporting(self.failed, project):
                _retire_again(self.records[project], found)
        self._for_each(lambda each: console.accept(each.record.project, each.doubts))
        self._for_each(_write_stack)
        given, said = set[str](), set[str]()
        planned = self._plans_of(*self.movable)
        try:
            self._for_each(lambda each: grants.give(each, given, said, _say(each)))
            self._for_each(self._carry_registries)
            self._for_each(self._prepare)
            self._try()
            for group in self.movable:
                with console.reporting(self.failed, *group):
                    self._move(group)
        finally:
            for made in planned:
                self._clear_up(made)

    def _clear_up(self, made: Plan) -> None:
        """Delete a project's claims and close the firewall again, if it has not moved."""
        from edgek.cli.adopt import firewall  # It loads only on Linux.

        project = made.record.project
        if made.record.state != IN_DOCKER:
            return
        if made.volumes and project in self.docs:
            go_back.release(made.record, _say(made))  # A first copy is no data to start on.
        if made.opens_ufw:
            firewall.take_back(project, _say(made))

    def remedy(self) -> str:
        """Say how the projects that have failed half-way run again, if there are any."""
        stopped = [p for p in sorted(self.failed) if self._record(p, ADOPTING)]
        undo = console.command("--undo", *stopped)
        return f"{', '.join(stopped)} may be stopped; to go back: {undo}" if stopped else ""

    def _for_each(self, step: Callable[[Plan], None]) -> None:
        """Take a step for each plan, and drop the groups in which it fails for a project."""
        for each in self._plans_of(*self.movable):
            with console.reporting(self.failed, each.record.project):
                step(each)
        self.movable = [
            group
            for group in self.movable
            if not console.is_held_back(group, self.failed, *self._flags())
        ]

    def _prepare(self, made: Plan) -> None:
        """Copy a project's images, and make its claims and its objects."""
        project = made.record.project
        state = self.records[project].state if project in self.records else IN_DOCKER
        self.docs[project] = take_over.prepare(made, state, _say(made))

    def _carry_registries(self, made: Plan) -> None:
        """Give edgek the settings and logins with which Docker pulls a project's images."""
        registries.carry_over(
            made.images.values(), made.record.namespace, _say(made), asks=self.asks
        )

    def _try(self) -> None:
        """Make the trials, and drop the groups that fail one. A stopped group does not wait."""
        serving = [group for group in self.movable if not self._is_resumed(group)]
        problems = trial.run(self._plans_of(*serving))

        def refuse(made: Plan) -> None:
            if found := problems.get(made.record.project):
                raise Failure("\n".join(map(str, found)))

        self._for_each(refuse)

    def _is_resumed(self, group: Sequence[str]) -> bool:
        """Return whether an earlier command was interrupted while it moved the group."""
        return any(self.records[p].is_moving for p in group if p in self.records)

    def _record(self, project: str, *states: str) -> Record | None:
        """Return a project's newest record, if it has one of these states."""
        is_prepared = project in self.docs
        saved = self.plans[project].record if is_prepared else self.records.get(project)
        return saved if saved and saved.state in states else None

    def _move(self, group: Sequence[str]) -> None:
        """Move a group from Docker to edgek, and back again if it does not serve as before."""
        plans = self._plans_of(group)
        found = (self._record(project, IN_DOCKER, ADOPTING) for project in group)
        records = [saved for saved in found if saved]
        if not records:
            return
        copies = {} if self._is_resumed(group) else take_over.copy_first(plans)
        for each in plans:
            take_over.require_unchanged(each)
        watching = Visitor(self._checks(group, records), saw_start=not self._is_resumed(group))
        with watching.visiting():
            try:
                take_over.switch(plans, self.docs, copies)
                ready_at, warnings = take_over.await_ready(records, self.timeout_s)
                warnings += watching.await_answers(self.timeout_s)
            except BaseException as error:  # Ctrl-C or a bug must not leave the projects stopped.
                if not self._needs_consent(group, records):
                    self._go_back(records, watching, error)
                raise
        for saved in records:
            saved.save(ADOPTED)
            cluster.show_state(saved)
        self._report(records, warnings)
        console.write(watching.report(ready_at))
        console.write(
            f"Docker's containers now end in {docker.RENAMED}. "
            "Do not start them with `docker compose`, a unit or a cron job any more."
        )
        console.write(f"To go back: {console.command('--undo', *(r.project for r in records))}\n")

    def _checks(self, group: Sequence[str], records: Sequence[Record]) -> list[Check]:
        """Return what the group's routes answered before it was stopped, and keep that."""
        files = [saved.answers_file for saved in records]
        if self._is_resumed(group):
            return visitor.load(files)
        plans = self._plans_of(group)
        # What edgek replaces, and does not merely leave out, must go on answering.
        left_out = [c for p in plans for c in p.found if c.service in self.without]
        left_out = [c for c in left_out if not replacement.services([c])]
        moving = [c for p in plans for c in p.found if c.is_running and c not in left_out]
        labelled = replacement.label_routes(moving)
        checks = visitor.survey(moving, self._staying(group), labelled, gone=left_out)
        checks = replacement.comparable(checks, moving)
        visitor.store(files, checks)
        return checks

    def _needs_consent(self, group: Sequence[str], records: Sequence[Record]) -> bool:
        """Return whether going back is for a person to decide. It is if newer data of Docker's
        would be set aside, or if `--undo` would not go on unasked for a project that an earlier
        command has started: that may have had updates and restore points since."""
        if self.twice.intersection(group):
            return True
        earlier = (saved for saved in records if saved.project not in self.plans)
        try:
            return any(doubt for saved in earlier for doubt in go_back.doubts(saved))
        except Failure:
            return True

    def _go_back(self, records: Sequence[Record], watching: Visitor, error: BaseException) -> None:
        """Say why a group is not adopted, and give it back to Docker."""
        begun = [saved for saved in records if saved.state == ADOPTING]
        if begun:
            console.say(", ".join(saved.project for saved in begun), str(error) or "interrupted")
            returning.give_back(begun, watching, self.timeout_s)
            if isinstance(error, Failure | EdgekError | OSError):
                raise Failure("not adopted, for the reason above") from None

    def _report(self, records: Sequence[Record], warnings: Sequence[str]) -> None:
        """Print that the projects are adopted, and how each is applied from now on."""
        for saved in records:
            console.say(saved.project, "adopted")
            made = self.plans.get(saved.project)
            if made and made.source.containers:
                console.write(f"  After a change to its files, run: {made.source.command}")
            for note in self._job_notes(saved.project):
                console.write(f"  {console.indented(note)}")
        made_plans = self._plans_of([saved.project for saved in records])
        reminders = {text: None for each in made_plans for text in each.carried.reminders}
        for warning in (*warnings, *map(console.indented, reminders)):
            console.write(warning)


def _say(made: Plan) -> console.Say:
    """Return a function that prints a message about a plan's project."""
    return partial(console.say, made.record.project)


def _write_stack(made: Plan) -> None:
    """Create the project's folder, if it is a stack of Portainer's."""
    if made.source.stack:
        console.say(made.record.project, f"writing its files to {made.record.folder}")
        made.source.stack.write()


def _retire_again(saved: Record, found: Sequence[Container]) -> None:
    """Stop and rename Docker's containers of a project whose data edgek has."""
    saved.policies |= {each.id: each.policy for each in found if each.policy != "no"}
    saved.save(saved.state)
    docker.retire(found, saved.needs)
    console.say(saved.project, "adopted" if saved.state == ADOPTED else "stopped in Docker")
    if any(each.is_running for each in found):
        history = f"edgek project history {saved.namespace}"
        console.write(
            "  Docker's containers are stopped. Two programs may have written to the same folder, "
            f"so check its data; `{history}` lists the points to go back to."
        )
