"""`edgek compose pull`: fetches the file's images, which the next `up` or `run` then takes."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import TYPE_CHECKING
from urllib.parse import urlencode

import click

from edgek.api.document import Doc
from edgek.cli.compose import flags, progress, services
from edgek.cli.compose.context import ComposeContext
from edgek.client import kinds
from edgek.client.failure import Failure, printable, tolerating
from edgek.projects.compose import dependencies
from edgek.projects.compose.names import dns_name

if TYPE_CHECKING:
    from edgek.projects.compose.project import Project

PATH = "/apis/edgek.dev/v1/updates"
FAILED = "PullFailed"  # the reason of a Failure when a host could not get an image
NOT_PULLED = ("never", "build")  # values of `pull_policy`
_STATES = {
    "Present": "Skipped: the image is already present",
    "Imported": "Skipped: the image was built or imported; `edgek image rm` lets it be pulled",
}


@click.command()
@services.arguments
@click.option("-q", "--quiet", is_flag=True, help="Print no progress.")
@click.option("--ignore-pull-failures", is_flag=True, help="Exit with 0 even if a pull fails.")
@click.option("--ignore-buildable", is_flag=True, help="Skip the services that have `build`.")
@click.option("--include-deps", is_flag=True, help="Also pull the services that they depend on.")
@click.option("--policy", type=click.Choice(("missing", "always")), help="Replace `pull_policy`.")
@flags.harmless("--parallel")
@flags.harmless("--no-parallel")
@flags.trust_files
@click.pass_obj
def pull(
    context: ComposeContext,
    names: tuple[str, ...],
    quiet: bool,
    ignore_pull_failures: bool,
    ignore_buildable: bool,
    include_deps: bool,
    policy: str | None,
) -> None:
    """Fetch the services' images on the hosts that will run them.

    Nothing that runs changes. The next `up` takes the images as an update, which gets a restore
    point and is undone if it fails.

    A pull counts only for this project, and skips built and imported images. In place of `docker
    login`, it uses the logins that `edgek help images` describes.
    """
    context.is_quiet = context.is_quiet or quiet
    project = context.load(names)
    fetched = set[str]()
    problems = []
    for name in selected(project, names, with_dependencies=include_deps):
        service = project.doc["services"][name]
        own_policy = service.get("pull_policy")
        if own_policy in NOT_PULLED or (ignore_buildable and name in project.built):
            progress.report(context, name, "Skipped")
        elif service["image"] in fetched:
            progress.report(context, name, "Skipped: its image comes with another service")
        else:
            fetched.add(service["image"])
            always = _asks_registry(service["image"], policy or own_policy)
            try:
                fetch(context, project, name, always=always)
            except Failure as failure:
                if failure.reason != FAILED:
                    raise
                problems.append(str(failure))
    if problems and not ignore_pull_failures:
        raise Failure("\n".join(problems))
    for problem in problems:
        click.echo(printable(f"Warning: {problem}"), err=True)


def selected(project: Project, names: Sequence[str], *, with_dependencies: bool) -> list[str]:
    """Return the named services, or all active ones. Each comes after those that it depends on."""
    active = project.doc["services"]
    ordered = dependencies.with_dependencies(active, names or active)
    return [name for name in ordered if with_dependencies or not names or name in names]


def fetch(
    context: ComposeContext, project: Project, name: str, *, always: bool, quiet: bool = False
) -> None:
    """Pull a service's image. Without `always`, one that is present will do. Raises Failure."""
    if not quiet:
        progress.report(context, name, "Pulling")
    if context.dry_run:
        return
    if always:
        _create_namespace(context)
    policy = "Always" if always else "IfNotPresent"
    state: str = _ask_agent(context, project, name, policy)["state"]
    if not quiet:
        progress.report(context, name, _STATES.get(state, state))


def require(context: ComposeContext, project: Project, name: str) -> None:
    """Fetch a service's image if it is missing. Raises Failure.

    If the user may not pull, it is left to the pod."""
    try:
        fetch(context, project, name, always=False, quiet=True)
    except Failure as failure:
        if failure.reason == FAILED:
            raise


def is_present(context: ComposeContext, project: Project, name: str) -> bool:
    """Return whether the service can get its image without a registry. Raises Failure."""
    return bool(_ask_agent(context, project, name, "Never")["state"] != "Missing")


def pin_images(context: ComposeContext, workload: str, pod: Doc) -> None:
    """Make a one-off pod's document run the images that `up` would give the workload."""
    from edgek.api.stored.digests import STAMP

    stamps = []
    for container in (*pod["spec"].get("initContainers", ()), *pod["spec"]["containers"]):
        query = {"namespace": context.namespace, "service": workload, "image": container["image"]}
        answer = context.client.get(f"{PATH}/next?{urlencode(query)}")
        container["image"] = answer["image"]
        if answer["digest"]:
            stamps.append(f"{answer['image']}={answer['digest']}")
    if stamps:
        pod["metadata"].setdefault("annotations", {})[STAMP] = " ".join(stamps)


def _asks_registry(image: str, policy: str | None) -> bool:
    """Return whether `pull` looks for a newer image than a present one. For `latest` it does."""
    tag = image.rpartition("/")[2].partition(":")[2]
    return policy not in ("missing", "if_not_present") or tag in ("", "latest")


def _ask_agent(context: ComposeContext, project: Project, name: str, policy: str) -> Doc:
    """Have the service's host get its image by this imagePullPolicy, and return the answer."""
    service = project.doc["services"][name]
    settings = {**project.doc.get("x-edgek", {}), **service.get("x-edgek", {})}
    query = {
        "namespace": context.namespace,
        "service": dns_name(name),
        "image": service["image"],
        "policy": policy,
        "node": settings.get("nodeName", ""),
    }
    answer = context.client.request("POST", f"{PATH}/pull?{urlencode(query)}").json()
    if "problem" in answer:
        hint = f"to build it, run `edgek compose build {name}`" if name in project.built else ""
        where = f" on host {answer['node']}" if "node" in answer else ""  # It is another host.
        message = f"pull {service['image']} for {name}{where}: {answer['problem']}"
        raise Failure(message, hint, reason=FAILED)
    return answer


def _create_namespace(context: ComposeContext) -> None:
    """Create the Namespace of a project that has never been up, since it remembers the pulls.

    It does not get the project's label, which would tell `up` that the project has been applied."""
    metadata = {"name": context.namespace}
    body = json.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
    with tolerating("AlreadyExists", "Forbidden"):
        context.client.request("POST", kinds.find("Namespace").path(""), body.encode())
