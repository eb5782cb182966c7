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
from edgek.procedures.adopt.project import images, portainer, source
from edgek.procedures.adopt.project.plan import ProjectPlan, as_failure
from edgek.procedures.adopt.traefik import replacement
from edgek.procedures.docker.docker import Container
from edgek.procedures.docker.record import IN_DOCKER, Record
from edgek.procedures.manifests.compose import local_node
from edgek.projects.compose.differences import underscore_warnings
from edgek.projects.compose.draft import dns_name


def make(
    every: Sequence[Container],
    project: str,
    name: str,
    without: Collection[str],
    records: Mapping[str, Record],
    group: Collection[str],
    console: Console,
) -> ProjectPlan:
    """Return the plan for taking over one of Docker's projects.

    `name` is the project's in edgek, and `group` has those that move with it. Raises Failure if it
    cannot be adopted."""
    found = [each for each in every if each.project == project]
    try:
        stack = portainer.find(found, every, name)
    except Invalid as invalid:
        raise as_failure(invalid) from None
    found = stack.containers if stack else found
    old = records.get(project)
    newest = max(found, key=lambda container: container.doc["Created"])
    record = _new_record(found, newest, name, old)
    running = set(record.running)
    replaced = replacement.services(found)
    omitted = {*without, *replaced}
    try:
        if replaced and running <= omitted:
            loaded = replacement.without_services(record, name)
        else:
            loaded = source.read(newest, found, running, stack, name, omitted)
    except Invalid as invalid:
        raise as_failure(invalid) from None
    plan = ProjectPlan(record, found, loaded)
    with plan.checking():
        _check_namespace(record, old, records)
    plan.problems += _conflicts(plan, every)
    _note_left_out(plan)
    plan.notes += stack.notes() if plan.source.stack and stack else ()
    with plan.checking():
        replacement.add_to(plan, every, records, group, without)
    with plan.checking():
        kept = plan.source.containers
        plan.images = images.choose(plan.source.project, kept, every, console)
        plan.host_notes += registries.notes(plan.images.values())
        docs = grants.find(plan)
        underscored = (c.service for c in kept if c.name == f"{c.project}_{c.service}_1")
        plan.notes += map(str, underscore_warnings(plan.source.project, underscored))
        volumes.find(plan, docs)
        plan.doubts += trust.doubts(plan.source.project, docs, found, every)
    if plan.problems:
        origin = [portainer.WHERE_TO_EDIT] if stack else []
        raise Failure("\n".join([*dict.fromkeys(map(str, plan.problems)), *origin]))
    for service, doc in plan.source.project.doc["services"].items():
        record.needs[service] = {k: on["condition"] for k, on in doc.get("depends_on", {}).items()}
    record.claims = {claim: [v.service, v.target] for claim, v in plan.volumes.items()}
    if differences := plan.source.differences:
        lines = "".join(f"\n  {line}" for line in differences)
        hint = "Pass a variable of your shell as `sudo NAME=VALUE edgek adopt`."
        plan.doubts.append(
            f"The files do not match what runs, and edgek goes by them:{lines}\n{hint}"
        )
    return plan


def _new_record(
    found: Sequence[Container], newest: Container, name: str, old: Record | None
) -> Record:
    """Return the record of how Docker runs a project's containers, or did before it was stopped."""
    record = Record(newest.project, dns_name(name), found[0].folder)
    record.policies = {each.id: each.policy for each in found}
    record.folders = {each.service: each.folders for each in found}
    running = {each.service for each in found if each.is_running}
    if old and old.state != IN_DOCKER:  # An interrupted attempt has stopped them.
        record.policies |= {id: old.policies[id] for id in record.policies if id in old.policies}
        running |= {*old.running}
        links.refuse_new(old, found)
    record.links = links.present(found)
    record.running = sorted(running)
    record.token = os.urandom(8).hex()
    record.options = list(newest.file_options())
    return record


def _check_namespace(record: Record, old: Record | None, records: Mapping[str, Record]) -> None:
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
    names = {name for each in kept for name in each.volume_names}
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
    for service in {each.service for each in kept} - {*plan.record.running}:
        plan.notes.append(f"{service} runs once more, as it does with `docker compose up`.")
