"""Plans which objects `up` applies, deletes, stops and starts. It changes nothing."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, NamedTuple, cast

from edgek.api import records
from edgek.api.document import Doc, annotations_of
from edgek.client.failure import Failure
from edgek.procedures.manifests import apply_request, one_project, projects
from edgek.procedures.manifests.loaded import Loaded
from edgek.procedures.up import ports, selection
from edgek.procedures.up.command import Command
from edgek.procedures.up.selection import containers_of, key_of
from edgek.projects import stopping
from edgek.projects.compose.data import changes
from edgek.projects.compose.dependencies import with_dependencies
from edgek.projects.compose.names import dns_name
from edgek.projects.compose.project import Project
from edgek.projects.membership import service_of
from edgek.projects.start_report import Stage, StartReport

if TYPE_CHECKING:
    from edgek.api.workload import Workload

RESTARTED = "kubectl.kubernetes.io/restartedAt"  # as in `api/stored/digests.py`


class Scaling(NamedTuple):
    workload: Doc
    replicas: int


class UpPlan(NamedTuple):
    """The steps of one apply, in their order."""

    stated: Sequence[Loaded]  # all objects of the project, also those that are not applied
    request: apply_request.ApplyRequest
    preview: Doc  # the agent's answer to a dry run of the request
    to_stop: Collection[str]  # services: removed orphans, and those that failed in a running pod
    changed: Collection[str]  # the containers that the apply replaces
    ended_jobs: Sequence[Doc]  # deleted before the apply, so that they run again
    leftovers: Sequence[Doc]  # deleted after it
    idle_pods: Collection[str]  # They have exited or could not start, and start anew.
    scalings: Sequence[Scaling]  # of the services that --no-recreate keeps out of the apply
    orphans: Sequence[Doc]  # the objects of services that the file no longer has


class Planner:
    """Plans one apply of the named services. Its methods raise Failure."""

    def __init__(
        self,
        up: Command,
        choice: one_project.ProjectChoice,
        names: Sequence[str],
        data_for: Sequence[str],
    ) -> None:
        """Read the project, and choose its services. Without any name, all are chosen.

        The services in `data_for` get what they mount, but no workload."""
        self._up = up
        self._flags = up.flags
        self._choice = choice
        self.data_for = data_for
        self.project: Project = one_project.load(choice)
        if dns_name(self.project.name) != up.namespace:
            message = f"the project's name may be {up.name} or {self.project.name}"
            raise Failure(message, "choose one with -p")
        active = self.project.doc["services"]
        self.named = list(names if names or data_for else active)
        self.names = self.named if up.flags.no_deps else with_dependencies(active, self.named)
        self.before: dict[str, StartReport] = {}  # by container, as the command found it
        for name in up.flags.scale:
            if name not in active:
                raise Failure(f"no such service: {name}")

    def note_reports(self, reports: Sequence[StartReport]) -> None:
        """Take the agent's reports on the project's workloads. Call it before `plan`."""
        self.before = {name: report for report in reports for name in report.containers}

    def runs(self, container: str) -> bool:
        """Return whether a service was running when the command began."""
        before = self.before.get(container)
        return before is not None and before.start.stage in (Stage.STARTED, Stage.HEALTHY)

    def translate(self) -> list[Loaded]:
        """Return all objects of the project."""
        names = [*self.names, *self.data_for]
        unneeded = selection.unneeded_images(self.project.doc["services"], names)
        self._up.reader.unneeded_images.update(unneeded)
        return one_project.stated(self._choice, self.project, dry_run=self._up.dry_run)

    def starting(self, stated: Sequence[Loaded]) -> set[str]:
        """Return the containers that the command applies or starts, with those in their pods."""
        wanted = _in_objects([*self.names, *self.data_for])
        pods = (containers_of(it.doc) for it in stated)
        return {name for containers in pods if containers & wanted for name in containers}

    def _kept(self) -> set[str]:
        """Return the containers that start as they are, whatever the file says."""
        return set(self.before) if self._flags.no_recreate else set()

    def choose(self, stated: Sequence[Loaded]) -> list[Loaded]:
        """Return the objects to apply."""
        chosen = _in_objects(self.names) - self._kept()
        keys = selection.needed_by([it.doc for it in stated], chosen, _in_objects(self.data_for))
        return [it for it in stated if key_of(it.doc) in keys]

    def plan(self, stated: Sequence[Loaded], *, retry: bool) -> UpPlan:
        """Have the agent preview the apply, check the result, and return the steps."""
        up = self._up
        present = list(projects.present(up.client, up.namespace))
        request = self._request(stated, present)
        request.flags["retry"] = retry
        preview = request.preview()
        previews = preview["items"]
        projects.check_hosts(up.namespace, previews)
        ports.require_free(up.client, up.namespace, previews)
        in_file = {key_of(it.doc) for it in stated}
        old = [doc for doc in present if key_of(doc) not in in_file]
        old = [doc for doc in old if "deletionTimestamp" not in doc["metadata"]]
        defined = {"", *_in_objects(self.project.defined)}
        orphans = [doc for doc in old if service_of(doc) not in defined]
        removed = set(map(service_of, orphans)) if self._flags.remove_orphans else set()
        if not removed:
            _refuse_second_writer(orphans, previews)
        changed = {name for it in previews if _recreates(it) for name in containers_of(it["after"])}
        unchanged = _in_objects(self.names).intersection(self.before).difference(changed)
        if self._flags.no_start:
            unchanged = set()
        reports = [self.before[name] for name in unchanged]
        return UpPlan(
            stated=stated,
            request=request,
            preview=preview,
            to_stop=removed | self._failed_in_running_pods(),
            changed=changed,
            ended_jobs=self._ended_jobs(previews),
            leftovers=self._leftovers(old, previews, removed),
            idle_pods={pod for it in reports if it.kind != "Job" for pod in it.idle_pods},
            scalings=list(self._scalings(present, unchanged & self._kept())),
            orphans=orphans,
        )

    def _request(
        self, stated: Sequence[Loaded], present: Sequence[Doc]
    ) -> apply_request.ApplyRequest:
        up = self._up
        loaded = projects.without_namespaces(up.client, self.choose(stated))
        validate = partial(one_project.validate, self._choice, stated)
        request = apply_request.ApplyRequest(up.client, up.reader, loaded, validate)
        request.flags["takeImages"] = not self.data_for
        if self.data_for:
            request.flags["firstImages"] = _images_in(stated)
        stored = {key_of(doc): doc for doc in present}
        for doc in filter(containers_of, request.docs):
            self._adjust(doc, stored.get(key_of(doc)))
        return request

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

    def _leftovers(
        self, old: Sequence[Doc], previews: Sequence[Doc], removed: Collection[str]
    ) -> list[Doc]:
        """Return those of the `old` objects that belong to the applied or `removed` services.
        Shared objects go only if no service is left that may use them."""
        prunable = {name for it in previews for name in containers_of(it["after"])} | {*removed}
        if self.before.keys() <= prunable:
            prunable.add("")
        return [doc for doc in old if service_of(doc) in prunable]

    def _ended_jobs(self, previews: Sequence[Doc]) -> list[Doc]:
        """Return the Jobs to run again. Those of an open or undone update belong to that update,
        and one that begins now runs its own migrations."""
        has_update = any(report.phase or report.undone for report in self.before.values())
        if has_update or self._flags.no_start:
            return []
        updated = [it["after"] for it in previews if _takes_image(it)]
        jobs = (it["before"] for it in previews if it["kind"] == "Job" and it["before"])
        ended = filter(stopping.has_ended, jobs)
        return [job for job in ended if not any(selection.migrates(job, it) for it in updated)]

    def _failed_in_running_pods(self) -> set[str]:
        """Return the workloads to stop, so that a failed service in their pod starts again."""
        if self._flags.no_start or self._flags.no_recreate:
            return set()
        failed = set()
        for report in self.before.values():
            has_failed = report.start.is_final and report.start.stage == Stage.UNHEALTHY
            pod_runs = len(report.containers) > 1 and not report.idle_pods
            if has_failed and pod_runs and report.start.container in _in_objects(self.names):
                failed.add(report.name)
        return failed

    def _scalings(self, present: Sequence[Doc], containers: set[str]) -> Iterator[Scaling]:
        """Give these the replicas of --scale, or those that they had before a stop."""
        for workload in present:
            if containers_of(workload) & containers:
                last = workload["spec"].get("replicas") or stopping.replicas_before_stop(workload)
                replicas = self._scale_of(workload, last)
                if replicas != workload["spec"].get("replicas", 0):
                    yield Scaling(workload, replicas)


def _refuse_second_writer(orphans: Sequence[Doc], previews: Sequence[Doc]) -> None:
    """Raise Failure if a renamed service would start beside an orphan that stays."""
    created = [it["after"] for it in previews if not it["before"]]
    if danger := changes.second_writer(orphans, created):
        raise Failure(danger.message, "if you have renamed it, add --remove-orphans")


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
    annotations = annotations_of(workload)
    return {key: text for key, text in annotations.items() if key.startswith(records.PREFIX)}
