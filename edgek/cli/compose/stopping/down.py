"""`edgek compose down` and `rm`: remove services, and on request their volumes and images."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlencode

import click

from edgek.cli.compose import flags, progress, services
from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.services import Service
from edgek.cli.compose.stopping import lifecycle, volumes
from edgek.cli.console import Terminal
from edgek.cli.objects import ending
from edgek.cli.objects.delete import delete_all, warn_of_pull
from edgek.cli.output.formats import warn
from edgek.client import kinds, pods
from edgek.client.failure import Failure
from edgek.client.watching import Deadline
from edgek.procedures.manifests import one_project, origin, projects, trust
from edgek.projects.compose.names import dns_name
from edgek.projects.membership import ONE_OFF, SERVICE, USED_BY_PODS, service_of
from edgek.projects.stopping import depends_on_any

if TYPE_CHECKING:
    from edgek.projects.compose.project import Project

_GIT_SOURCE = "edgek.dev/created-by-gitsource"  # as in `api/kinds/gitsource.py`


@click.command()
@services.arguments
@click.option(
    "-v",
    "--volumes",
    "--volume",
    "with_volumes",
    is_flag=True,
    help="Put the volumes into the trash. Folders and external volumes stay.",
)
@click.option("--remove-orphans", is_flag=True, help="Also remove services that the file lacks.")
@click.option(
    "--rmi",
    type=click.Choice(["local", "all"]),
    help="Remove the images too: those of services without `image`, or all.",
)
@lifecycle.timeout_option
@click.pass_obj
def down(context: ComposeContext, /, **given: Any) -> None:
    """Stop and remove services, and wait until their files are closed.

    A named service goes with those that depend on it. Data and restore points stay.

    The containers of `run` end too. Without a readable file, or with -p and no -f, all services go.
    If a host is unreachable, the command fails, and its containers stop when it is back.

    -v also takes the volumes' snapshots and replicas, so restore points lose those volumes. It
    spares the volumes of orphans and of a named service's dependents. --rmi removes pulled images
    only on this host.
    """
    take_down(context, **given)


def take_down(
    context: ComposeContext,
    names: Sequence[str] = (),
    *,
    with_volumes: bool = False,
    remove_orphans: bool = False,
    rmi: str | None = None,
    timeout: int | None = None,
) -> None:
    present = services.listed(context)
    project = _load(context, names)
    going = _chosen(context, names, present, project)
    # The dependents of a named service keep their volumes, and so do orphans.
    owners = [s for s in going if not names or s.container in map(dns_name, names)]
    if project and (remove_orphans or context.is_on("COMPOSE_REMOVE_ORPHANS")):
        defined = set(map(dns_name, project.defined))
        going += [s for s in present if s.container not in defined and s not in going]
    staying = [service for service in present if service not in going]
    claims = volumes.removable(context, project, owners, whole=not names) if with_volumes else []
    claims = volumes.unused(claims, staying)
    delete_all(context.client, claims, dry_run=True)
    if claims and not _has_own_files(context, project, present):
        claims = volumes.chosen_without_files(context, claims)
    volumes.confirm_loss_of_results(context, claims)
    _remove(context, going, staying, timeout, with_one_offs=True)
    volumes.trash(context, claims)
    if rmi:
        images = {service.name: _image_of(service) for service in going}
        if project and not _is_only_named(context):
            images |= _images_of_absent(context, project, names, present)
        _remove_images(context, images, only_local=rmi == "local")
    if not (present or claims or project):
        warn(f'the project "{context.name}" has no services to remove')
    if staying and not names:
        warn(
            f"{context.name} still has {', '.join(service.name for service in staying)}; to remove "
            "everything, run `edgek compose --profile '*' down --remove-orphans`"
        )
    if not (staying or context.dry_run or context.is_quiet) and Terminal().is_live:
        _mention_grant(context)


def remove_services(context: ComposeContext) -> None:
    """Remove all of a project's services, whatever its files say. Raises Failure."""
    _remove(context, services.listed(context), (), None, with_one_offs=True)


def _mention_grant(context: ComposeContext) -> None:
    """Point to the commands that replace `mv` and `rm -r`, which a grant's mount hinders."""
    name = context.namespace
    granted = [] if context.client.remote else trust.granted_folders()
    folder = origin.recorded(context.client, name).folder if granted else ""
    if folder and any(Path(path).is_relative_to(folder) for path in granted):
        Terminal().note(
            f"{folder} keeps its grant, so `mv` and `rm -r` may find it busy.\n"
            "  `edgek help project` has the commands that move and remove a project."
        )


@click.command()
@services.arguments
@click.option("-f", "--force", is_flag=True, help="Do not ask.")
@click.option("-s", "--stop", is_flag=True, help="Stop the services first.")
@click.option(
    "-v", "--volumes", "with_volumes", is_flag=True, help="Put anonymous volumes into the trash."
)
@flags.harmless("-a", "--all")
@click.pass_obj
def rm(
    context: ComposeContext, names: Sequence[str], force: bool, stop: bool, with_volumes: bool
) -> None:
    """Remove stopped services. `up` creates them again."""
    chosen = services.chosen(context, names)
    going = [service for service in chosen if stop or lifecycle.is_down(service)]
    if not going:
        click.echo("No stopped containers", err=True)
        return
    _require_removable(context, going)
    listed = [service.name for service in going]

    def staying() -> list[Service]:
        return [service for service in services.listed(context) if service.name not in listed]

    claims = volumes.anonymous(context, _load(context, listed), going) if with_volumes else []
    claims = volumes.unused(claims, staying())
    # A declined `rm` ends with 0, so the next step of the printed line would run all the same.
    volumes.confirm_loss_of_results(context, claims, added=() if force else ("--force",))
    if stop:
        lifecycle.stop_services(context, going)
    click.echo(f"Going to remove {', '.join(listed)}")
    if not (force or context.dry_run or Terminal().confirm_as_docker("Are you sure?")):
        return
    others = staying()  # The question may have been open for long.
    _remove(context, going, others, None, with_one_offs=False)
    volumes.trash(context, volumes.unused(claims, others))


def _is_only_named(context: ComposeContext) -> bool:
    """Return whether -p is given without -f, so that the files at hand may be another project's."""
    return bool(context.given_name) and not context.given_files


def _has_own_files(
    context: ComposeContext, project: Project | None, present: Sequence[Service]
) -> bool:
    """Return whether the project's files were read. With -p alone, they must have its services."""
    if project is None:
        return False
    created = {service.container for service in present}
    return not _is_only_named(context) or created.issubset(map(dns_name, project.defined))


def _load(context: ComposeContext, names: Sequence[str]) -> Project | None:
    """Return the parsed project, or None if its files are broken or gone."""
    with suppress(Failure):
        return one_project.load_to_remove(context.choice(names))
    if context.files:
        warn("the project's files cannot be read")
    return None


def _chosen(
    context: ComposeContext, names: Sequence[str], present: list[Service], project: Project | None
) -> list[Service]:
    """Return the named services with their dependents, or the file's active services, or all."""
    if names:
        named = services.chosen(context, names)
        workloads = lifecycle.workloads_of(named)
        for owner in set(map(service_of, workloads)).difference(map(dns_name, names)):
            message = f"a service with `network_mode: service:{owner}` cannot be removed alone"
            raise Failure(message, f"name {owner} too")
        peers = lifecycle.workloads_of(present)
        return [s for s in present if depends_on_any(s.workload, workloads, peers)]
    if project is None or _is_only_named(context):
        return list(present)
    active = set(map(dns_name, project.doc["services"]))
    workloads = lifecycle.workloads_of(s for s in present if s.container in active)
    return [service for service in present if service.workload in workloads]


def _require_removable(context: ComposeContext, going: Sequence[Service]) -> None:
    """Raise Failure if the services cannot go alone, or if git would bring them back at once."""
    if others := ", ".join(lifecycle.others_in_pods(going)):
        message = f"services that share a network by `network_mode` go together with {others}"
        raise Failure(message, "name them all, and stop them first")
    metas = (service.workload["metadata"] for service in going)
    for name in {meta.get("annotations", {}).get(_GIT_SOURCE) for meta in metas} - {None}:
        spec = {}
        with suppress(Failure):  # It is gone, or the user may not read it.
            spec = context.client.get(kinds.find("GitSource").path("", name))["spec"]
        if spec.get("selfHeal") and not spec.get("suspend"):
            hint = "use `edgek compose stop`, or remove the project from git"
            raise Failure(f"gitsource/{name} would bring {context.name} back at once", hint)


def _remove(
    context: ComposeContext,
    going: Sequence[Service],
    staying: Sequence[Service],
    timeout: int | None,
    *,
    with_one_offs: bool,
) -> None:
    """Delete all of the project that the staying services do not need, except its data.

    That includes what an interrupted command has left. Raises Failure."""
    _require_removable(context, going)
    client = context.client
    namespace = context.namespace
    kept = {service.container for service in staying}
    deleted_pods = pods.labelled(client, namespace, SERVICE)
    deleted_pods = [{"kind": "Pod", **pod} for pod in deleted_pods if service_of(pod) not in kept]
    one_offs = [pod for pod in deleted_pods if ONE_OFF in pod["metadata"]["labels"]]
    if kept or (one_offs and not with_one_offs):
        kept.add("")  # Objects without a service are shared.
    objects = [doc for doc in projects.present(client, namespace) if service_of(doc) not in kept]
    if with_one_offs:
        objects = [*one_offs, *objects]
    else:
        deleted_pods = [pod for pod in deleted_pods if pod not in one_offs]
    delete_all(client, objects, dry_run=True)
    for workload in lifecycle.workloads_of(going):
        with suppress(Failure):  # It is only a warning, and the user may not read histories.
            warn_of_pull(client, workload)
    if not context.dry_run:
        context.reader.trust.remember()  # The workloads will no longer tell what the project had.
        deadline = lifecycle.allow_time(context, deleted_pods, timeout)
        delete_all(client, [doc for doc in objects if doc["kind"] not in USED_BY_PODS])
        try:
            ending.wait_for_deleted(client, namespace, deleted_pods, deadline)
        except Failure as failure:
            failure.hint = f"{failure.hint}; then repeat this command".removeprefix("; then ")
            raise
        delete_all(client, [doc for doc in objects if doc["kind"] in USED_BY_PODS])
        ending.wait_for_data(client, namespace, Deadline(0))
    for service in lifecycle.dependents_first(going):
        progress.report(context, service.name, "Removed")


def _image_of(service: Service) -> str:
    specs = service.workload["spec"]["template"]["spec"]["containers"]
    return str(services.entry(specs, service.container)["image"])


def _images_of_absent(
    context: ComposeContext, project: Project, names: Sequence[str], present: Sequence[Service]
) -> dict[str, str]:
    """Return the file's image for each chosen service that is down already."""
    created = {service.container for service in present}
    return {
        name: service.get("image") or f"{context.name}-{name}"
        for name, service in project.doc["services"].items()
        if dns_name(name) not in created and (not names or name in names)
    }


def _remove_images(context: ComposeContext, images: Mapping[str, str], *, only_local: bool) -> None:
    """Remove the images, which are given by service. One that is in use stays, with a warning."""
    from edgek.cli.host.image import PATH

    chosen = {
        image
        for service, image in images.items()
        if not only_local or dns_name(image) == dns_name(f"{context.name}-{service}")
    }
    for image in sorted(chosen):
        try:
            if not context.dry_run:
                context.client.request("DELETE", f"{PATH}?{urlencode({'name': image})}").body()
        except Failure as failure:
            if failure.reason not in ("Conflict", "Forbidden", "NotFound"):
                raise
            warn(failure.message)
        else:
            progress.report(context, image, "Removed", kind="Image")
