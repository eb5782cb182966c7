"""Finds what the removal of a Compose project deletes and keeps, or refuses it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from edgek.api.document import Doc
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.notifier import Notifier
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.pod import Pod
from edgek.api.kinds.restorepoint import ProjectHistory, RestorePoint
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.meta import Object, ObjectKey
from edgek.api.stored import point_requests, project_record, saved_config
from edgek.api.stored.project_record import ProjectRecord
from edgek.client import caller, kinds
from edgek.client.console import Console
from edgek.client.failure import Failure, tolerating
from edgek.client.http import Client
from edgek.client.routes import project_objects, projects
from edgek.controllers.admission.reserved import RECORDS_NAMESPACE, is_ensured
from edgek.controllers.claims.folder_claims import is_made_for_folder
from edgek.controllers.lifecycle.namespace import content_kinds
from edgek.controllers.storage import losses
from edgek.procedures import points, unsent_results
from edgek.procedures.kit import site
from edgek.procedures.remove import external, grants
from edgek.projects.membership import ONE_OFF
from edgek.projects.project import Project, compose_name
from edgek.sources.filedrop import records

# Whoever made these, they mean nothing without the project's services.
_ABOUT_SERVICES = (RestorePoint.KIND, ProjectHistory.KIND, "WorkloadPolicy", "Autoscaler")
_IN_EVERY_NAMESPACE = (("ServiceAccount", "default"), ("ConfigMap", "kube-root-ca.crt"))


@dataclass(frozen=True)
class RemovalPlan:
    project: str
    folder: str  # "" if it is unknown
    going: Sequence[Object]  # of the namespace, without those that go with an owner
    staying: Sequence[Object]  # external volumes, and all else that the Compose file did not make
    knows_external: bool  # The recorded files tell which volumes are external.
    volumes: Sequence[PersistentVolume]  # also those that earlier claims have left
    keeps_namespace: bool
    schedules: Sequence[BackupSchedule]
    grants: Sequence[grants.Unneeded]

    def names(self, *kinds: str) -> list[str]:
        return sorted(obj.key.name for obj in self.going if obj.KIND in kinds)

    def is_trashed(self, volume: PersistentVolume) -> bool:
        """Return whether a volume's files go to the trash. A folder's newest data never does, even
        if a failover has put it into an ordinary volume."""
        uid = volume.claim_uid()
        if any(v.claim_uid() == uid and v.epoch() > volume.epoch() for v in self.volumes):
            return volume.is_provisioned()
        claims = (obj for obj in self.going if isinstance(obj, PersistentVolumeClaim))
        is_of_folder = any(claim.metadata.uid == uid and claim.folder() for claim in claims)
        return volume.is_deleted_with_claim() and not is_of_folder


def make(client: Client, name: str) -> RemovalPlan:
    """Plan the removal, or what an interrupted one has left of it. Raises Failure."""
    project = project_objects.named(client, name)
    snapshot = project.snapshot
    key = ObjectKey("Namespace", "", name)
    namespace = snapshot.find(key)
    record = _recorded_files(client, name)
    external_names, knows_external = external.claims_of(record)
    going, staying = _divide(project, external_names)
    volumes = list(_volumes(project, staying))
    if namespace is None and not volumes:
        raise Failure(f'there is no project "{name}"', "`edgek project list` lists them")
    schedules = snapshot.list(BackupSchedule)
    # These report a namespace that they name as missing.
    is_named = any(name in each.spec.namespaces for each in schedules)
    is_named |= any(name in each.spec.namespaces for each in snapshot.list(Notifier))
    plan = RemovalPlan(
        project=name,
        folder=record.trusted_folder(),
        going=going,
        staying=staying,
        knows_external=knows_external,
        volumes=volumes,
        keeps_namespace=bool(staying) or is_named or is_ensured(key),
        schedules=[each for each in schedules if name in (each.spec.namespaces or (name,))],
        grants=grants.unneeded(client, project, record.trusted_folder()),
    )
    _require_compose(project, plan, has_files=bool(record.options))
    _require_no_source(client, name)
    _require_hosts(client, project, plan)
    if namespace is not None:
        _require_rest(client, namespace, plan)
    return plan


def last_backup(client: Client, plan: RemovalPlan, console: Console) -> str:
    """Return the time of the project's newest whole backup, or "" if none is found."""
    with tolerating("NotFound"):
        others = points.whole_history(client, plan.project, console)["otherItems"]
        own = (it for it in others if it["store"] == "backup" and not it["foreign"])
        return max((it["takenAt"] for it in own if not it["partial"]), default="")
    return ""


def confirm_loss_of_results(
    client: Client, plan: RemovalPlan, console: Console, *, yes: bool, dry_run: bool
) -> None:
    """Raise Undecided if a deleted Job's results would be discarded, unless a person agrees."""

    def command(pods: Sequence[Doc]) -> str:
        names = map(site.name_of, pods)
        delete = caller.current.other("delete", "pod", *names, "-n", plan.project, "--force")
        return f"{delete} && {caller.current.again()}"

    deleted = [obj.key for obj in plan.going]
    if not plan.keeps_namespace:
        deleted.append(ObjectKey("Namespace", "", plan.project))
    unsent_results.confirm_loss(client, console, deleted, command, yes=yes, dry_run=dry_run)


def _recorded_files(client: Client, name: str) -> ProjectRecord:
    with tolerating("Forbidden"):
        return projects.recorded_files(client, name)
    hint = "`edgek compose down -v` removes its services and volumes"
    raise _refusal("only a cluster administrator removes a project", hint)


def _divide(project: Project, external_names: set[str]) -> tuple[list[Object], list[Object]]:
    """Return the namespace's objects that go, and those that stay."""
    served = (cls for cls in content_kinds() if kinds.named(cls.KIND))
    objects = [obj for cls in served for obj in project.snapshot.list(cls, project.name)]
    claims = [obj for obj in objects if isinstance(obj, PersistentVolumeClaim)]
    kept = {claim.key.name for claim in claims if not compose_name(claim)} | external_names
    going = list[Object]()
    staying = list[Object]()
    for obj in objects:
        if isinstance(obj, PersistentVolumeClaim):
            (staying if obj.key.name in kept else going).append(obj)
        elif isinstance(obj, VolumeReplica):
            (staying if obj.spec.claim_name in kept else going).append(obj)
        elif obj.KIND in _ABOUT_SERVICES:
            going.append(obj)
        elif not _is_automatic(obj):
            is_own = compose_name(obj) or ONE_OFF in obj.metadata.labels
            (going if is_own or saved_config.is_copy(obj.key) else staying).append(obj)
    return going, staying


def _is_automatic(obj: Object) -> bool:
    """Return whether the agent creates and deletes the object by itself."""
    is_built_in = (obj.KIND, obj.key.name) in _IN_EVERY_NAMESPACE
    return is_built_in or obj.KIND == "Endpoints" or bool(obj.metadata.owner_references)


def _volumes(project: Project, staying: Sequence[Object]) -> Iterator[PersistentVolume]:
    """Yield the volumes that edgek has made for the claims that go or are gone."""
    kept = {obj.key for obj in staying}
    for volume in project.snapshot.list(PersistentVolume):
        claim = volume.claim_key()
        is_made = volume.is_provisioned() or is_made_for_folder(volume)
        if is_made and claim and claim.namespace == project.name and claim not in kept:
            yield volume


def _refusal(why: str, hint: str) -> Failure:
    return Failure(f"nothing was removed: {why}", hint)


def _require_compose(project: Project, plan: RemovalPlan, *, has_files: bool) -> None:
    """Raise Failure if the namespace is no Compose project, or runs something else beside it."""
    name = project.name
    if plan.staying and not (has_files or any(map(compose_name, plan.going))):
        hint = f"to delete all that it has, run: edgek delete namespace {name}"
        if is_ensured(ObjectKey("Namespace", "", name)):
            hint = "`edgek compose ls` lists the Compose projects"
        raise _refusal(f"nothing in the namespace {name} is from a Compose file", hint)
    workloads = {workload.key for workload in project.workloads()}
    for obj in plan.staying:
        if obj.key in workloads or isinstance(obj, Pod):
            other = f"{obj.KIND.lower()}/{obj.key.name}"
            why = f"{name} also has {other}, which is not from its Compose file"
            raise _refusal(why, f"first run: edgek delete {other} -n {name}")


def _require_no_source(client: Client, name: str) -> None:
    """Raise Failure if a manifests folder or git would bring the project back."""
    docs = site.every(client, "ConfigMap", RECORDS_NAMESPACE)
    members = {host["name"] for host in site.hosts(client)}
    for node, applied in filter(None, map(records.parse, docs)):
        if node in ("", *members) and any(key.namespace == name for key in applied.listed):
            source = f"{applied.file} in the manifests folder of {node}" if node else applied.file
            hint = "remove the project there, run `edgek wait --settled`, and repeat this command"
            raise _refusal(f"{source} delivers {name}, and would bring it back", hint)


def _require_hosts(client: Client, project: Project, plan: RemovalPlan) -> None:
    """Raise Failure if a host is away that may have writes which nobody knows of."""
    nodes: set[str | None] = {volume.node() for volume in plan.volumes}
    nodes |= {obj.status.node for obj in plan.going if isinstance(obj, VolumeReplica)}
    nodes |= {pod.spec.node_name for pod in project.snapshot.list(Pod, project.name)}
    for host in site.hosts(client):
        node = host["name"]
        if node in nodes and not site.is_reachable(host):
            hint = f"bring it back or, if it is gone for good, run: edgek node remove {node}"
            raise _refusal(f"{node} has data or services of {project.name}, and is away", hint)


def _require_rest(client: Client, namespace: Object, plan: RemovalPlan) -> None:
    """Raise Failure while the project's data is being changed, or waits for a decision."""
    name = plan.project
    later = "repeat this command when `edgek status` shows that it has ended"
    if project_record.MOVING in namespace.metadata.annotations:
        raise _refusal(f"`edgek adopt` is moving {name}", later)
    activity = projects.readiness(client, name)
    if activity["awaited"]:
        why = f"the data of {name} is being replaced: {activity['awaited']}"
        raise _refusal(why, activity["remedy"] or later)
    for obj in plan.going:
        if isinstance(obj, ProjectHistory) and any(point_requests.open_requests(obj)):
            raise _refusal(f"a snapshot or a restore of {name} is under way", later)
        if isinstance(obj, PersistentVolumeClaim) and losses.pending(obj):
            why = f"{obj.folder() or obj.key.name} lacks writes, which a copy may still have"
            raise _refusal(why, f"to accept their loss, run: edgek project dismiss {name}")
