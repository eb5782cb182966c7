"""Applies some or all services of a project, by the rules of Compose's `up`."""

from __future__ import annotations

import sys
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, NamedTuple, cast

from edgek.api import records
from edgek.api.document import Doc
from edgek.cli.compose import progress, services, waiting
from edgek.cli.compose.context import Context
from edgek.cli.compose.images import build, pull
from edgek.cli.compose.starting import grants, leaving, links, own_folder
from edgek.cli.objects import renames
from edgek.cli.objects.rollout import RESTARTED
from edgek.cli.output.formats import warn
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.procedures import point_question
from edgek.procedures.manifests import apply_request, lacking_grants, one_project, projects, pruning
from edgek.procedures.manifests.loaded import Loaded
from edgek.procedures.manifests.prerequisites import lack_lines
from edgek.procedures.up import ports, selection, versions
from edgek.procedures.up.selection import containers_of, key_of
from edgek.projects import stopping
from edgek.projects.compose import changes
from edgek.projects.compose.dependencies import with_dependencies
from edgek.projects.compose.host import unknown_volumes_warning
from edgek.projects.compose.names import dns_name
from edgek.projects.compose.project import Project
from edgek.projects.membership import service_of
from edgek.projects.start_report import Report, Stage

if TYPE_CHECKING:
    from edgek.api.workload import Workload


class ApplyFlags(NamedTuple):
    """The flags of `up` and `create` that decide what is applied."""

    no_deps: bool = False
    no_start: bool = False
    no_recreate: bool = False
    force_recreate: bool = False
    always_recreate_deps: bool = False
    remove_orphans: bool = False
    scale: Mapping[str, int] = {}
    timeout: int | None = None
    pull: str | None = None
    build: bool | None = None
    quiet_pull: bool = False
    quiet_build: bool = False
    agreed: bool = False
    retry: bool = False


class ServiceApply:
    """One apply of the named services. Its methods raise Failure."""

    def __init__(
        self,
        context: Context,
        names: Sequence[str],
        flags: ApplyFlags,
        data_for: Sequence[str] = (),
    ) -> None:
        """Read the project, and choose its services. Without any name, all are chosen.

        The services in `data_for` get what they mount, but no workload."""
        self._context = context
        self._flags = flags
        self._data_for = data_for
        self._choice = context.choice([*names, *data_for])._replace(no_deps=flags.no_deps)
        self.project: Project = one_project.load(self._choice)
        if dns_name(self.project.name) != context.namespace:
            message = f"the project's name may be {context.name} or {self.project.name}"
            raise Failure(message, "choose one with -p")
        active = self.project.doc["services"]
        self.named = list(names if names or data_for else active)
        self.names = self.named if flags.no_deps else with_dependencies(active, self.named)
        self.kept_earlier: list[str] = []  # the containers whose earlier image the person chose
        self._before: dict[str, Report] = {}  # by container
        self._names_in_file: dict[str, str] = {}  # likewise, if there are orphans
        for name in flags.scale:
            if name not in active:
                raise Failure(f"no such service: {name}")

    def apply(self) -> list[str]:
        """Apply the services, and return those that were running and stay as they are."""
        context = self._context
        own_folder.require(context, self.project)
        links.offer(context, self.project)
        if not self._data_for:
            context.reader.unpulled_images = set()
        stated = self._prepare_host()
        reports = waiting.current(context)
        self._before = {name: report for report in reports for name in report.containers}
        if not context.dry_run:
            self._require_images()
        present = list(projects.present(context.client, context.namespace))
        loaded = projects.without_namespaces(context.client, self._choose(stated))
        validate = partial(one_project.validate, self._choice, stated)
        request = apply_request.Request(context.client, context.reader, loaded, validate)
        request.flags["takeImages"] = not self._data_for
        if self._data_for:
            request.flags["firstImages"] = _images_in(stated)
        stored = {key_of(doc): doc for doc in present}
        for doc in filter(containers_of, request.docs):
            self._adjust(doc, stored.get(key_of(doc)))
        preview = self._agree_on_versions(request)
        previews = preview["items"]
        projects.check_hosts(context.namespace, previews)
        ports.require_free(context.client, context.namespace, previews)
        projects.warn_of_other_sources(
            context.client, context.reader.console, context.namespace, previews
        )
        leftovers = self._leftovers(present, stated, previews)
        left = leaving.confirm_mounts(context, request.docs, agreed=self._flags.agreed)
        points = preview.get("nextPoints", ())
        point_question.before_apply(
            context.client, points, context.reader.console, dry_run=context.dry_run
        )
        changed = {name for it in previews if _recreates(it) for name in containers_of(it["after"])}
        ended_jobs = self._ended_jobs(previews)
        if not context.dry_run:
            self._stop_before_apply(leftovers, changed)
            self._prune(ended_jobs, previews)
        outcomes = request.send(dryRun=context.dry_run)["items"]
        self._prune(leftovers, previews)
        if not context.dry_run:
            context.reader.trust.remember()
            for claim in left:
                leaving.note(context, claim, is_final=True)
            self._start_unchanged(changed, present)
            sys.stderr.writelines(f"{it}\n" for it in renames.after(context.client, outcomes))
        lacks = request.with_grants(preview.get("lacks", []))
        lacks = [lack for lack in lacks if lack["command"] not in context.shown_grants]
        lacks = [lack for lack in lacks if not lacking_grants.is_for_file(lack)]
        sys.stderr.writelines(f"{line}\n" for line in lack_lines(lacks))
        return self._report(changed)

    @property
    def follows_rollback(self) -> bool:
        """Whether a service was rolled back when the apply began."""
        return any(report.undone for report in self._before.values())

    def _agree_on_versions(self, request: apply_request.Request) -> Doc:
        """Ask about undone images and a rewind, and return the preview of what was agreed."""
        context = self._context
        flags = self._flags
        console = context.reader.console
        request.flags["retry"] = flags.retry
        preview = request.preview()
        if context.dry_run:
            return preview
        asks = console.can_ask and console.is_live and not flags.agreed
        undone = preview.get("undoneImages", [])
        volumes = selection.named_volumes(request.docs)
        is_empty = partial(versions.has_empty_data, context.client, context.namespace)
        empty = [it for it in undone if not self._runs(it["container"]) and is_empty(it, volumes)]
        if versions.wants_retry(console, undone, empty, asks=asks and not self._data_for):
            request.flags["retry"] = True
            preview = request.preview()
        elif asks:
            self.kept_earlier = [it["container"] for it in undone]
        if not flags.agreed:
            rewinds = preview.get("rewinds", [])
            versions.confirm_rewinds(console, rewinds, asks=asks, retry=flags.retry)
        return preview

    def _runs(self, container: str) -> bool:
        """Return whether a service was running when the command began."""
        before = self._before.get(container)
        return before is not None and before.start.stage in (Stage.STARTED, Stage.HEALTHY)

    def _prepare_host(self) -> list[Loaded]:
        """Provide the services' images and grants, and return all objects of the project."""
        context = self._context
        flags = self._flags
        names = [*self.names, *self._data_for]
        if not context.dry_run:
            build.provide_images(
                context,
                self.project,
                names,
                pull=flags.pull,
                build=flags.build,
                quiet_pull=flags.quiet_pull,
                quiet_build=flags.quiet_build,
            )
        unneeded = selection.unneeded_images(self.project.doc["services"], names)
        context.reader.unneeded_images.update(unneeded)
        translate = partial(one_project.stated, self._choice, self.project, dry_run=context.dry_run)
        stated = translate()
        docs = [it.doc for it in self._choose(stated)]
        return translate() if grants.offer(context, docs, agreed=flags.agreed) else stated

    def _require_images(self) -> None:
        """Raise Failure if a service that is down or stopped cannot get its image.

        A running one keeps its pod until the new image is there. This one would begin an update
        that cannot start."""
        host = self._context.reader.hosts[self._context.namespace]
        for name in self.names:
            before = self._before.get(dns_name(name))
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

    def _choose(self, stated: Sequence[Loaded]) -> list[Loaded]:
        """Return the objects to apply."""
        chosen = _in_objects(self.names)
        if self._flags.no_recreate:
            chosen -= self._before.keys()
        keys = selection.needed_by([it.doc for it in stated], chosen, _in_objects(self._data_for))
        return [it for it in stated if key_of(it.doc) in keys]

    def _adjust(self, workload: Doc, stored: Doc | None) -> None:
        """Write the flags' number of replicas, restart and stop into a workload."""
        spec = workload["spec"]
        is_job = workload["kind"] == "Job"
        replicas = self._scale_of(workload, spec.get("replicas", 1))
        if not is_job:
            spec["replicas"] = replicas
        if stored and not is_job and containers_of(workload) & self._forced():
            annotations = spec["template"]["metadata"].setdefault("annotations", {})
            annotations[RESTARTED] = datetime.now(UTC).isoformat()
        stays_stopped = self._flags.no_start and (stored is None or stopping.is_stopped(stored))
        if stays_stopped or not replicas:
            spec |= {"suspend": True} if is_job else {"replicas": 0}
        if stays_stopped:
            workload["metadata"].setdefault("annotations", {})[stopping.STOPPED] = str(replicas)

    def _scale_of(self, workload: Doc, default: int) -> int:
        """Return the number of replicas that --scale gives a workload, or else the default."""
        for name, replicas in self._flags.scale.items():
            if dns_name(name) not in containers_of(workload):
                continue
            if dns_name(name) != service_of(workload):
                hint = "scale the service in its `network_mode`"
                raise Failure(f"{name} cannot be scaled alone", hint)
            if workload["kind"] == "Job" and replicas > 1:
                raise Failure(f"{name} runs to completion", "give it `scale` in the file")
            return replicas
        return default

    def _forced(self) -> set[str]:
        """Return the containers to recreate even if nothing of them has changed."""
        forced = set(self.named) if self._flags.force_recreate else set()
        if self._flags.always_recreate_deps:
            forced |= set(self.names) - set(self.named)
        return _in_objects(forced)

    def _is_orphan(self, doc: Doc) -> bool:
        """Return whether an object belongs to a service that no profile of the file has."""
        return service_of(doc) not in {"", *_in_objects(self.project.defined)}

    def _orphan_name(self, doc: Doc) -> str:
        """Return the name that an object's service had in the file."""
        return self._names_in_file.get(service_of(doc), service_of(doc))

    def _leftovers(
        self, present: Sequence[Doc], stated: Sequence[Loaded], previews: Sequence[Doc]
    ) -> list[Doc]:
        """Return the objects to delete: what the applied services no longer have, and orphans if
        that is asked for. Shared objects go only if no service is left that may use them."""
        context = self._context
        in_file = {key_of(it.doc) for it in stated}
        old = [doc for doc in present if key_of(doc) not in in_file]
        old = [doc for doc in old if "deletionTimestamp" not in doc["metadata"]]
        orphans = list(filter(self._is_orphan, old))
        if orphans:
            self._names_in_file = {it.container: it.name for it in services.listed(context)}
        prunable = {name for it in previews for name in containers_of(it["after"])}
        if self._flags.remove_orphans or context.is_on("COMPOSE_REMOVE_ORPHANS"):
            prunable |= set(map(service_of, orphans))
        elif orphans:
            self._check_orphans(orphans, previews)
        if self._before.keys() <= prunable:
            prunable.add("")
        return [doc for doc in old if service_of(doc) in prunable]

    def _check_orphans(self, orphans: Sequence[Doc], previews: Sequence[Doc]) -> None:
        """Warn of the orphans that stay, and refuse to start a renamed service beside one."""
        created = [it["after"] for it in previews if not it["before"]]
        if danger := changes.second_writer(orphans, created):
            raise Failure(danger.message, "if you have renamed it, add --remove-orphans")
        if not self._context.is_on("COMPOSE_IGNORE_ORPHANS"):
            names = ", ".join(sorted(set(map(self._orphan_name, orphans))))
            warn(f"found orphan services, which --remove-orphans would remove: {names}")

    def _ended_jobs(self, previews: Sequence[Doc]) -> list[Doc]:
        """Return the Jobs to run again. Those of an open or undone update belong to that update,
        and one that begins now runs its own migrations."""
        has_update = any(report.phase or report.undone for report in self._before.values())
        if has_update or self._flags.no_start:
            return []
        updated = [it["after"] for it in previews if _takes_image(it)]
        jobs = (it["before"] for it in previews if it["kind"] == "Job" and it["before"])
        ended = filter(stopping.has_ended, jobs)
        return [job for job in ended if not any(selection.migrates(job, it) for it in updated)]

    def _stop_before_apply(self, leftovers: Sequence[Doc], changed: Collection[str]) -> None:
        """Stop the orphans that are removed, since a new service may get their data or ports.

        A service that has failed in a pod that runs on is stopped too, so that it starts again. The
        pods that will be replaced get the grace period of --timeout."""
        flags = self._flags
        timeout = flags.timeout
        to_stop = {service_of(doc) for doc in leftovers if self._is_orphan(doc)}
        for report in () if flags.no_start or flags.no_recreate else self._before.values():
            has_failed = report.start.is_final and report.start.stage == Stage.UNHEALTHY
            pod_runs = len(report.containers) > 1 and not report.idle_pods
            if has_failed and pod_runs and report.start.container in _in_objects(self.names):
                to_stop.add(report.name)
        if not to_stop and timeout is None:
            return
        from edgek.cli.compose.stopping import lifecycle

        listed = services.listed(self._context)
        if stopped := [it for it in listed if service_of(it.workload) in to_stop]:
            lifecycle.stop_services(self._context, stopped, timeout)
        replaced = [pod for it in listed if it.container in changed for pod in it.pods]
        lifecycle.allow_time(self._context, replaced, timeout)

    def _prune(self, docs: Sequence[Doc], previews: Sequence[Doc]) -> None:
        """Delete the objects, but for those that something still needs."""
        context = self._context
        leftovers = [pruning.Leftover(doc, frozenset()) for doc in docs]
        for leftover in pruning.judged(context.client, leftovers, previews):
            (line,) = pruning.prune(context.client, [leftover], dry_run=context.dry_run)
            if leftover.kept or leftover.shared:
                warn(line)
            elif containers_of(leftover.doc) and self._is_orphan(leftover.doc):
                progress.report(context, self._orphan_name(leftover.doc), "Removed")

    def _start_unchanged(self, changed: Collection[str], present: Sequence[Doc]) -> None:
        """Replace the pods that have exited or could not start, and start or scale the services
        that --no-recreate has kept out of the apply."""
        if self._flags.no_start:
            return
        context = self._context
        unchanged = _in_objects(self.names).intersection(self._before).difference(changed)
        reports = (self._before[name] for name in unchanged)
        for pod in {pod for it in reports if it.kind != "Job" for pod in it.idle_pods}:
            waiting.change_pod(context, pod, "DELETE")
        for workload in present if self._flags.no_recreate else ():
            if containers_of(workload) & unchanged:
                self._resume(workload)

    def _resume(self, workload: Doc) -> None:
        """Give a workload the replicas of --scale, or those that it had before a stop."""
        last = workload["spec"].get("replicas") or stopping.replicas_before_stop(workload)
        replicas = self._scale_of(workload, last)
        if replicas != workload["spec"].get("replicas", 0):
            patch = stopping.scaling_patch(workload, replicas, note=None)
            path = kinds.find(workload["kind"]).path(self._context.namespace, key_of(workload)[1])
            self._context.client.patch(path, patch)

    def _report(self, changed: Collection[str]) -> list[str]:
        """Print what has become of each service, and return those that just keep running."""
        running = []
        for name in self.names:
            before = self._before.get(dns_name(name))
            if before is None:
                progress.report(self._context, name, "Created")
            elif dns_name(name) in changed:
                progress.report(self._context, name, "Recreate")
            elif self._runs(dns_name(name)):
                progress.report(self._context, name, "Running")
                running.append(name)
        return running


def _in_objects(names: Collection[str]) -> set[str]:
    """Return the names that these services have in objects."""
    return set(map(dns_name, names))


def _images_in(stated: Sequence[Loaded]) -> list[str]:
    """Return the names of the images of the workloads among these objects."""
    specs = (it.doc["spec"]["template"]["spec"] for it in stated if containers_of(it.doc))
    return sorted({container["image"] for spec in specs for container in spec["containers"]})


def _recreates(preview: Doc) -> bool:
    """Return whether the previewed object is a workload that gets other containers."""
    before = preview["before"]
    after = preview["after"]
    if not containers_of(after) or preview["outcome"] == "unchanged":
        return False
    if before is None or _takes_image(preview):
        return True
    is_edited = before["spec"]["template"] != after["spec"]["template"]
    return is_edited and not _runs_already(before, after)


def _runs_already(before: Doc, after: Doc) -> bool:
    """Return whether an edit asks for the template that runs, as it may after an undo."""
    from edgek.api.codec import structure_lenient
    from edgek.api.stored.update_record import as_run, wanted

    old = cast("Workload", structure_lenient(before))
    new = cast("Workload", structure_lenient(after))
    return as_run(old).template() == wanted(new)


def _takes_image(preview: Doc) -> bool:
    """Return whether the previewed object is a Deployment that takes a pulled or built image."""
    if preview["kind"] != "Deployment" or preview["before"] is None:
        return False
    return _records(preview["before"]) != _records(preview["after"])


def _records(workload: Doc) -> dict[str, str]:
    """Return the annotations that the agent keeps on a workload."""
    annotations = workload["metadata"].get("annotations") or {}
    return {key: text for key, text in annotations.items() if key.startswith(records.PREFIX)}
