"""Works out what the take-over of one project needs, without changing anything."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping, Sequence

from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.errors import Invalid
from edgek.procedures.adopt.checks import links, trust
from edgek.procedures.adopt.common import cluster
from edgek.procedures.adopt.needs import grants, registries, volumes
from edgek.procedures.adopt.project import down, images, portainer, source
from edgek.procedures.adopt.project.plan import ProjectPlan, VolumeMount, as_failure
from edgek.procedures.adopt.traefik import replacement
from edgek.procedures.docker.docker import Container
from edgek.procedures.docker.record import IN_DOCKER, AdoptionRecord
from edgek.procedures.manifests.compose import local_node
from edgek.projects.compose.data import in_docker
from edgek.projects.compose.draft import dns_name
from edgek.projects.compose.services.differences import underscore_warnings


def make(
    every: Sequence[Container],
    project: str,
    name: str,
    without: Collection[str],
    records: Mapping[str, AdoptionRecord],
    group: Collection[str],
    console: Console,
    folder: str = "",
) -> ProjectPlan:
    """Return the plan for taking over one of Docker's projects.

    `name` is the project's in edgek, and `group` has those that move with it. A project without
    containers is read from `folder`. Raises Failure if it cannot be adopted."""
    old = records.get(project)
    try:
        if folder:
            plan = _of_files(every, project, folder, name, without)
        else:
            plan = _of_containers(every, project, name, without, old)
    except Invalid as invalid:
        raise as_failure(invalid) from None
    record = plan.record
    record.token = os.urandom(8).hex()
    with plan.checking():
        _check_namespace(record, old, records)
    plan.problems += _conflicts(plan, every)
    _note_left_out(plan)
    plan.notes += plan.source.stack.notes() if plan.source.stack else ()
    with plan.checking():
        replacement.add_to(plan, every, records, group, without)
    with plan.checking():
        _add_needs(plan, every, console)
    if plan.problems:
        is_stack = any(each.stack_directory for each in every if each.project == project)
        origin = [portainer.WHERE_TO_EDIT] if is_stack else []
        raise Failure("\n".join([*dict.fromkeys(map(str, plan.problems)), *origin]))
    for service, doc in plan.source.project.doc["services"].items():
        record.needs[service] = {k: on["condition"] for k, on in doc.get("depends_on", {}).items()}
    record.claims = {claim: [v.service, v.target] for claim, v in plan.volumes.items()}
    if folder:
        record.volumes = {claim: volume.name for claim, volume in plan.volumes.items()}
    if differences := plan.source.differences:
        lines = "".join(f"\n  {line}" for line in differences)
        hint = "Pass a variable of your shell as `sudo NAME=VALUE edgek adopt`."
        plan.doubts.append(
            f"The files do not match what runs, and edgek goes by them:{lines}\n{hint}"
        )
    return plan


def _of_containers(
    every: Sequence[Container],
    project: str,
    name: str,
    without: Collection[str],
    old: AdoptionRecord | None,
) -> ProjectPlan:
    """Begin the plan of a project that has containers. Raises Invalid or Failure."""
    found = [each for each in every if each.project == project]
    stack = portainer.find(found, every, name)
    found = stack.containers if stack else found
    newest = max(found, key=lambda container: container.doc["Created"])
    record = _new_record(found, newest, name, old)
    wanted = set(record.running) or {each.service for each in found}
    replaced = replacement.services(found)
    omitted = {*without, *replaced}
    if replaced and wanted <= omitted:
        loaded = replacement.without_services(record, name)
    else:
        loaded = source.read(newest, found, wanted, stack, name, omitted)
    mounts = [
        VolumeMount(each.service, target, mount["Name"])
        for each in loaded.containers
        for target, mount in each.mounts("volume").items()
    ]
    return ProjectPlan(record, found, loaded, mounts)


def _of_files(
    every: Sequence[Container], project: str, folder: str, name: str, without: Collection[str]
) -> ProjectPlan:
    """Begin the plan of a project that has no containers. Raises Invalid or Failure."""
    loaded = down.read(folder, name, without)
    record = AdoptionRecord(project, dns_name(name), folder)
    plan = ProjectPlan(record, [], loaded, list(down.volume_mounts(loaded.project, project)))
    volumes_of_files = loaded.project.doc["volumes"].items()
    declared = {key: it for key, it in volumes_of_files if in_docker.is_directory(it)}
    if declared and not plan.mounts:
        names = (in_docker.volume_name(project, key, declared[key]) for key in declared)
        plan.doubts.append(
            f"Docker has none of the volumes {', '.join(names)}, so they start empty.\n"
            "If it ran under another name, write `sudo COMPOSE_PROJECT_NAME=NAME edgek adopt`."
        )
    services = loaded.project.doc["services"]
    written = {path for key in services for path, may in plan.binds(key).items() if may}
    for path in sorted(path for path in written if not os.path.exists(path)):
        plan.doubts.append(f"{path} does not exist, so it starts empty.")
    shared = down.networks(loaded.project)
    if near := [each.name for each in every if each.is_running and shared & each.networks]:
        plan.notes.append(f"It will not reach {', '.join(near)} by name until that is adopted too.")
    return plan


def _add_needs(plan: ProjectPlan, every: Sequence[Container], console: Console) -> None:
    """Add the project's images, grants and volumes to its plan. Raises Invalid or Failure."""
    project = plan.source.project
    kept = plan.source.containers
    described = images.run_by(kept) if plan.found else down.images_of(project, plan.record.project)
    plan.images = images.choose(project, described, every, console)
    plan.host_notes += registries.notes(plan.images.values())
    docs = grants.find(plan)
    underscored = (c.service for c in kept if c.name == f"{c.project}_{c.service}_1")
    plan.notes += map(str, underscore_warnings(project, underscored))
    volumes.find(plan, docs)
    writes = [path for key in plan.images for path, may in plan.binds(key).items() if may]
    plan.doubts += trust.doubts(project, docs, plan.found, every, () if plan.found else writes)


def _new_record(
    found: Sequence[Container], newest: Container, name: str, old: AdoptionRecord | None
) -> AdoptionRecord:
    """Return the record of how Docker runs a project's containers, or did before it was stopped."""
    record = AdoptionRecord(newest.project, dns_name(name), found[0].folder)
    record.policies = {each.id: each.policy for each in found}
    record.folders = {each.service: each.folders for each in found}
    running = {each.service for each in found if each.is_running}
    if old and old.state != IN_DOCKER:  # An interrupted attempt has stopped them.
        record.policies |= {id: old.policies[id] for id in record.policies if id in old.policies}
        running |= {*old.running}
        links.refuse_new(old, found)
    record.links = links.present(found)
    record.running = sorted(running)
    record.options = list(newest.file_options())
    return record


def _check_namespace(
    record: AdoptionRecord, old: AdoptionRecord | None, records: Mapping[str, AdoptionRecord]
) -> None:
    """Raise Failure if the namespace has another project, or an outdated copy of the data."""
    name = record.namespace
    hint = "choose another name with -p NAME"
    is_ours = old is not None and old.namespace == name
    others = (r for r in records.values() if r.project != record.project)
    if cluster.workloads(name) or any(other.namespace == name for other in others):
        raise Failure(f"edgek already has a project {name}", hint)
    claims = {} if is_ours else cluster.every("PersistentVolumeClaim", name)
    if claims:
        raise Failure(f"the namespace {name} already has claims, such as {min(claims)}", hint)
    for held in cluster.host(name).folders.values():
        if (held.node, held.path) != (local_node(), held.folder):
            hint = f"Docker's folder is newer, so run `edgek delete namespace {name}` first"
            raise Failure(f"an earlier copy of {held.folder} is {held.where()}", hint)


def _conflicts(plan: ProjectPlan, every: Sequence[Container]) -> Iterator[Failure]:
    """Yield a failure for each container that is unhealthy, or that another one relies on."""
    kept = plan.source.containers
    project = plan.record.project
    for each in (c for c in kept if c.is_running and c.health in ("unhealthy", "restarting")):
        hint = f"mend it or its `healthcheck`, or add `--without {each.service}`"
        yield Failure(f"{each.service} is {each.health} in Docker, so it would not be ready", hint)
    names = {mount.name for mount in plan.mounts}
    for other in (c for c in every if c.project != project):
        if not other.is_running and other.policy != "always":
            continue
        if shared := names & other.volume_names:
            hint = "stop it for good, or share a folder in place of the volume"
            yield Failure(f"the container {other.name} uses its volume {min(shared)} too", hint)
        joined = other.doc["HostConfig"]["NetworkMode"].removeprefix("container:")
        if other.label("project") == project or any(joined in (c.id, c.name) for c in kept):
            yield Failure(f"the container {other.name} depends on it", "stop that first")


def _note_left_out(plan: ProjectPlan) -> None:
    """Note the services that edgek will not run, and those that it runs once more."""
    kept = plan.source.containers
    for service in plan.source.left_out:
        stops = "is stopped, and" if service in plan.record.running else "does not run, so it"
        plan.notes.append(f"{service} {stops} is left out. Its own volumes are not copied.")
    if not plan.record.running:
        plan.notes.append("It does not run in Docker, and is started in edgek.")
        return
    for service in {each.service for each in kept} - {*plan.record.running}:
        plan.notes.append(f"{service} runs once more, as it does with `docker compose up`.")
