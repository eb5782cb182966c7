"""Deletes what a project has once its services are gone. Each step can be repeated."""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.meta import ObjectKey
from edgek.api.relations.pruning import PROJECT
from edgek.api.stored import project_record
from edgek.client import following, kinds
from edgek.client.console import Console
from edgek.client.failure import tolerating
from edgek.client.http import Client
from edgek.client.watching import Deadline
from edgek.procedures.kit import site
from edgek.procedures.remove.planning import RemovalPlan
from edgek.projects.project import compose_name

STEP_S = 120.0


def run(client: Client, plan: RemovalPlan, console: Console) -> None:
    """Raises Failure."""
    name = plan.project

    def delete(keys: Iterable[ObjectKey]) -> None:
        _delete_and_wait(client, name, list(keys), console)

    _store_decisions(client, plan)
    going = [obj.key for obj in plan.going]
    # The snapshots of a deleted claim go to the trash, and those of a deleted point do not.
    delete(key for key in going if key.kind == PersistentVolumeClaim.KIND)
    delete(volume.key for volume in plan.volumes)
    delete(key for key in going if key.kind == RestorePoint.KIND)
    delete(going)
    delete([project_record.key_of(name)])
    if plan.keeps_namespace:
        return
    namespace = ObjectKey("Namespace", "", name)
    if all(map(site.is_reachable, site.hosts(client))):
        delete([namespace])
    else:
        _delete(client, namespace)
        console.note(f"The name {name} can be used again when every host is back.")


def _store_decisions(client: Client, plan: RemovalPlan) -> None:
    """Mark which data stays, because a second run may lack the objects that tell it."""
    for obj in filter(compose_name, plan.staying):
        client.patch(_path(obj.key), {"metadata": {"labels": {PROJECT: None}}})
    for volume in plan.volumes:
        is_trashed = plan.is_trashed(volume)
        if is_trashed != volume.is_deleted_with_claim():
            spec = {"persistentVolumeReclaimPolicy": "Delete" if is_trashed else "Retain"}
            with tolerating("NotFound"):
                client.patch(_path(volume.key), {"spec": spec})


def _delete_and_wait(client: Client, project: str, keys: list[ObjectKey], console: Console) -> None:
    for key in keys:
        _delete(client, key)

    def left() -> list[ObjectKey]:
        return [key for key in keys if client.exists(_path(key))]

    def pending(left: list[ObjectKey]) -> list[str]:
        return [f"{project}: removing its data and history"] if left else []

    hint = f"to finish the removal, run: edgek project remove {project}"
    following.follow(left, pending, console, hint, Deadline(STEP_S))


def _delete(client: Client, key: ObjectKey) -> None:
    with tolerating("NotFound"):
        client.request("DELETE", _path(key)).body()


def _path(key: ObjectKey) -> str:
    return kinds.find(key.kind).path(key.namespace, key.name)
