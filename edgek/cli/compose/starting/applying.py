"""Carries out the plan of `procedures/up` for some or all services, and reports each step."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from contextlib import suppress

from edgek.api.document import Doc
from edgek.cli.compose import progress, services, waiting
from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.images import build, pull
from edgek.cli.objects import renames
from edgek.cli.output.formats import warn
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.procedures.manifests import lacking_grants, pruning
from edgek.procedures.manifests.prerequisites import lack_lines
from edgek.procedures.up import own_folder, procedure
from edgek.procedures.up.command import Command, Flags
from edgek.procedures.up.planning import Planner, UpPlan
from edgek.procedures.up.selection import containers_of, key_of
from edgek.projects import stopping
from edgek.projects.compose.host import unknown_volumes_warning
from edgek.projects.compose.names import dns_name
from edgek.projects.membership import service_of
from edgek.projects.start_report import Stage


class ServiceApply:
    """One apply of the named services. Its methods raise Failure."""

    def __init__(
        self,
        context: ComposeContext,
        names: Sequence[str],
        flags: Flags,
        data_for: Sequence[str] = (),
    ) -> None:
        """The arguments are as for `Planner`."""
        choice = context.choice([*names, *data_for])._replace(no_deps=flags.no_deps)
        self._context = context
        self._flags = flags = flags._replace(
            remove_orphans=flags.remove_orphans or context.is_on("COMPOSE_REMOVE_ORPHANS")
        )
        self.command = Command(
            client=context.client,
            reader=context.reader,
            name=context.name,
            namespace=context.namespace,
            directory=context.directory,
            flags=flags,
            dry_run=context.dry_run,
        )
        self._planner = Planner(self.command, choice, names, data_for)
        self.project = self._planner.project
        self.named = self._planner.named
        self.names = self._planner.names
        self.kept_earlier: Sequence[str] = ()  # the containers whose earlier image was chosen
        self._orphan_names: dict[str, str] = {}  # as in the file, by their names in objects

    def apply(self) -> list[str]:
        """Apply the services, and return those that were running and stay as they are."""
        context, planner = self._context, self._planner
        is_named = context.given_name or context.setting("COMPOSE_PROJECT_NAME")
        own_folder.require(self.command, self.project, () if is_named else context.texts)
        procedure.ask_about_docker(self.command, planner)
        if not planner.data_for:
            context.reader.unpulled_images = set()
        if not context.dry_run:
            self._provide_images()
        stated = planner.translate()
        planner.note_reports(waiting.current(context))
        if not context.dry_run:
            self._require_images()
        agreed = procedure.agree(self.command, planner, stated)
        self.kept_earlier = agreed.kept_earlier
        self._run(agreed)
        return self._report(agreed.plan)

    @property
    def follows_rollback(self) -> bool:
        """Whether a service was rolled back when the apply began."""
        return any(report.undone for report in self._planner.before.values())

    def _provide_images(self) -> None:
        """Pull and build. The plan depends on the images, and nothing that runs changes."""
        flags = self._flags
        build.provide_images(
            self._context,
            self.project,
            [*self.names, *self._planner.data_for],
            pull=flags.pull,
            build=flags.build,
            quiet_pull=flags.quiet_pull,
            quiet_build=flags.quiet_build,
        )

    def _require_images(self) -> None:
        """Raise Failure if a service that is down or stopped cannot get its image.

        A running one keeps its pod until the new image is there. This one would begin an update
        that cannot start."""
        host = self.command.host
        for name in self.names:
            before = self._planner.before.get(dns_name(name))
            is_down = before is None or before.start.stage in (Stage.STOPPED, Stage.EXITED)
            image = self.project.doc["services"][name]["image"]
            if is_down and host.volumes_of(image, False) is None:  # It is not on this host.
                pull.require(self._context, self.project, name)
            if image in (self._context.reader.unpulled_images or ()):
                self._warn_of_unknown_volumes(name, image)

    def _warn_of_unknown_volumes(self, name: str, image: str) -> None:
        """Warn of an image that only another host has. One that none has fails the command."""
        with suppress(Failure):
            if not (self._flags.no_start or pull.is_present(self._context, self.project, name)):
                return
        self._context.reader.warn([unknown_volumes_warning(image)])

    def _run(self, agreed: procedure.Agreed) -> None:
        context, plan = self._context, agreed.plan
        self._tell_of_orphans(plan)
        if not context.dry_run:
            self._stop_before_apply(plan)
            self._prune(plan.ended_jobs, plan)
        outcomes = plan.request.send(agreed.measured, dryRun=context.dry_run)["items"]
        self._prune(plan.leftovers, plan)
        if not context.dry_run:
            context.reader.trust.remember()
            agreed.mounts.note_left()
            self._start_unchanged(plan)
            sys.stderr.writelines(f"{it}\n" for it in renames.after(context.client, outcomes))
        lacks = plan.request.with_grants(plan.preview.get("lacks", []))
        lacks = [lack for lack in lacks if lack["command"] not in agreed.shown_grants]
        lacks = [lack for lack in lacks if not lacking_grants.is_for_file(lack)]
        sys.stderr.writelines(f"{line}\n" for line in lack_lines(lacks))

    def _tell_of_orphans(self, plan: UpPlan) -> None:
        """Look up their names in the file, and warn of those that stay."""
        if not plan.orphans:
            return
        in_file = {it.container: it.name for it in services.listed(self._context)}
        orphans = map(service_of, plan.orphans)
        self._orphan_names = {name: in_file.get(name, name) for name in orphans}
        if not (self._flags.remove_orphans or self._context.is_on("COMPOSE_IGNORE_ORPHANS")):
            names = ", ".join(sorted(self._orphan_names.values()))
            warn(f"found orphan services, which --remove-orphans would remove: {names}")

    def _stop_before_apply(self, plan: UpPlan) -> None:
        """Stop what the plan says, and give the pods that will be replaced --timeout to end."""
        timeout = self._flags.timeout
        if not plan.to_stop and timeout is None:
            return
        from edgek.cli.compose.stopping import lifecycle

        listed = services.listed(self._context)
        if stopped := [it for it in listed if service_of(it.workload) in plan.to_stop]:
            lifecycle.stop_services(self._context, stopped, timeout)
        replaced = [pod for it in listed if it.container in plan.changed for pod in it.pods]
        lifecycle.allow_time(self._context, replaced, timeout)

    def _prune(self, docs: Sequence[Doc], plan: UpPlan) -> None:
        """Delete the objects, but for those that something still needs."""
        context = self._context
        leftovers = [pruning.Leftover(doc, frozenset()) for doc in docs]
        for leftover in pruning.judged(context.client, leftovers, plan.preview["items"]):
            (line,) = pruning.prune(context.client, [leftover], dry_run=context.dry_run)
            orphan = self._orphan_names.get(service_of(leftover.doc))
            if leftover.kept or leftover.shared:
                warn(line)
            elif orphan and containers_of(leftover.doc):
                progress.report(context, orphan, "Removed")

    def _start_unchanged(self, plan: UpPlan) -> None:
        context = self._context
        waiting.start_anew(context, plan.idle_pods)
        for workload, replicas in plan.scalings:
            path = kinds.find(workload["kind"]).path(context.namespace, key_of(workload)[1])
            context.client.patch(path, stopping.scaling_patch(workload, replicas, note=None))

    def _report(self, plan: UpPlan) -> list[str]:
        """Print what has become of each service, and return those that just keep running."""
        running = []
        for name in self.names:
            if dns_name(name) not in self._planner.before:
                progress.report(self._context, name, "Created")
            elif dns_name(name) in plan.changed:
                progress.report(self._context, name, "Recreate")
            elif self._planner.runs(dns_name(name)):
                progress.report(self._context, name, "Running")
                running.append(name)
        return running
