"""Carries out the plans of a group of projects. Each step can be repeated."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from copy import deepcopy

from edgek.api.document import Doc
from edgek.client.console import Console
from edgek.client.failure import UNREACHABLE, Failure
from edgek.client.http import Client
from edgek.client.routes.volumes import FilesAddress
from edgek.client.settling import UNSETTLED_EXIT, wait_settled
from edgek.host.install import units
from edgek.procedures.adopt.common import cluster, messages
from edgek.procedures.adopt.needs import volumes
from edgek.procedures.adopt.project import images
from edgek.procedures.adopt.project.plan import ProjectPlan
from edgek.procedures.docker import docker
from edgek.procedures.docker.record import ADOPTING, TOKEN, AdoptionRecord
from edgek.projects.compose import own_files
from edgek.sources.tree import Tree
from edgek.storage.archive import Copied

PATIENCE_S = 30  # in all, with an Unsettled project: a service may fail until its database is up
STEADY_S = 3.0  # A service without a health check is ready even if it is about to fail.
FirstCopies = Mapping[FilesAddress, Copied | None]


def prepare(plan: ProjectPlan, state: str, console: Console) -> list[Doc]:
    """Set up what needs no downtime: images and claims. Return the objects to apply."""
    record = plan.record
    record.images = images.copy(plan.images, record, console)
    record.save(state)  # It makes the namespace the project's.
    docs = plan.objects(cluster.host(record.namespace))
    cluster.apply(docs, dryRun=True)
    mounted = {v.get("persistentVolumeClaim", {}).get("claimName") for v in _pod_volumes(docs)}
    if unused := plan.volumes.keys() - mounted:
        raise Failure(f"no service would mount the claim {min(unused)}", "run this command again")
    claims = [deepcopy(d) for d in docs if d["kind"] == "PersistentVolumeClaim"]
    for claim in claims:  # If this command dies, no other starts the project on a part of its data.
        claim["metadata"].setdefault("annotations", {})[TOKEN] = "copying"
    cluster.apply([docs[0], *(d for d in claims if d["metadata"]["name"] in plan.volumes)])
    if record.is_moving:  # That apply has replaced the Namespace's annotations.
        cluster.show_state(record, console)
    return docs


def _pod_volumes(docs: list[Doc]) -> Iterator[Doc]:
    """Yield the volumes in the pod templates of these objects."""
    return (volume for _, pod in cluster.containers_of(docs) for volume in pod.get("volumes", ()))


def require_unchanged(plan: ProjectPlan) -> None:
    """Raise Failure if Docker has other containers for a project than those in its plan."""
    if {each.id for each in docker.of_project(plan.record.project)} != plan.record.policies.keys():
        raise Failure("its containers have changed since the plan", "run this command again")


def copy_first(plans: Sequence[ProjectPlan], console: Console) -> FirstCopies:
    """Copy the volumes of projects that Docker still runs, so that little is left for the stop."""
    copies = {}
    for plan in plans:
        for claim, volume in plan.volumes.items():
            text = f"making a first copy of {volume.name[:40]} in the claim {claim}"
            messages.say(console, plan.record.project, text)
            place = FilesAddress("claim", plan.record.namespace, claim, "")
            copies[place] = volumes.copy_first(volume, place, console)
    return copies


def switch(
    plans: Sequence[ProjectPlan],
    docs: Mapping[str, list[Doc]],
    copies: FirstCopies,
    console: Console,
) -> None:
    """Stop all these projects in Docker, and then start them in edgek. `docs` is by project."""
    for plan in plans:
        plan.record.started = {}
        plan.record.save(ADOPTING)
        cluster.show_state(plan.record, console)
        units.watch_docker()
        if plan.record.running:
            messages.say(console, plan.record.project, "stopping it in Docker")
    with ThreadPoolExecutor(len(plans) or 1) as pool:
        list(pool.map(lambda plan: docker.retire(plan.found, plan.record.needs), plans))
    for plan in plans:
        _take_data(plan, copies, console)
    # A proxy comes last, since some end at once if a name does not resolve.
    for plan in sorted(plans, key=_publishes):
        record = plan.record
        messages.say(console, record.project, "starting it in edgek")
        objects = docs[record.project]
        objects[0]["metadata"]["annotations"] = {TOKEN: record.token}
        cluster.apply(objects, own_files.collect(plan.source.project, Tree()))


def _publishes(plan: ProjectPlan) -> bool:
    """Return whether one of a project's containers publishes a port."""
    return any(each.doc["HostConfig"]["PortBindings"] for each in plan.found)


def _take_data(plan: ProjectPlan, copies: FirstCopies, console: Console) -> None:
    """Copy the volumes of a project that Docker has stopped, and record that this is done."""
    record = plan.record
    record.started = _require_stopped(record)
    for claim, volume in plan.volumes.items():
        messages.say(
            console, record.project, f"copying the volume {volume.name[:40]} into the claim {claim}"
        )
        place = FilesAddress("claim", record.namespace, claim, "")
        volumes.copy(volume, place, copies.get(place), console)
    if plan.volumes and _require_stopped(record) != record.started:
        raise Failure(f"something has started {record.project} in Docker again")
    record.save(ADOPTING)


def _require_stopped(record: AdoptionRecord) -> dict[str, str]:
    """Return when each container last started. Raises Failure if any runs or was replaced."""
    containers = docker.of_project(record.project)
    ids = {container.id for container in containers}
    if any(container.is_running for container in containers) or ids != record.policies.keys():
        raise Failure(f"something else starts or replaces the containers of {record.project}")
    return {container.id: container.doc["State"]["StartedAt"] for container in containers}


def await_ready(
    records: Sequence[AdoptionRecord], timeout_s: float, console: Console
) -> tuple[float, list[str]]:
    """Wait until the projects stay ready without restarts. Return the moment since which they are
    ready, and their warnings. Raises Failure."""
    keys = {
        (doc["kind"], record.namespace, doc["metadata"]["name"])
        for record in records
        for doc in cluster.workloads(record.namespace)
    }
    deadline = time.monotonic() + timeout_s
    unsettled_s = 0
    ready_at = 0.0
    last_restarts = None
    while True:
        left_s = max(deadline - time.monotonic(), STEADY_S) if timeout_s else 0
        try:
            with closing(Client()) as client:
                warnings = wait_settled(client, console, left_s, keys, fail_fast=True)
        except Failure as failure:
            last_restarts = None
            unsettled_s += 1
            is_transient = failure.code == UNSETTLED_EXIT or failure.reason in UNREACHABLE
            if not is_transient or unsettled_s > PATIENCE_S or left_s == STEADY_S:
                raise Failure(failure.message) from None  # Its hint is of no use without the pods.
            time.sleep(1)
            continue
        restarts = [_restart_counts(record.namespace) for record in records]
        if restarts == last_restarts:
            return ready_at, warnings
        last_restarts = restarts
        ready_at = time.monotonic()
        time.sleep(STEADY_S)


def _restart_counts(namespace: str) -> dict[str, list[int]]:
    """Return the restart counts of the containers of each pod in the namespace."""
    return {
        name: [status["restartCount"] for status in pod["status"].get("containerStatuses", ())]
        for name, pod in cluster.every("Pod", namespace).items()
    }
