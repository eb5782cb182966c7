"""`edgek compose build`: builds with the caller's own Podman or Docker, and imports the images.

The values of `args` reach the builder in its environment, so that `ps` does not show them. Only
those that would steer the builder itself, such as PATH or DOCKER_HOST, go on its command line.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import click

from edgek.cli.compose import flags, progress, services
from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.images import build_proxy, cache_labels
from edgek.cli.compose.images import pull as pulling
from edgek.cli.output.formats import warn
from edgek.client.failure import Failure, tolerating

if TYPE_CHECKING:
    from edgek.projects.compose.project import Project

_BY_HAND = "build the image yourself, and run `edgek image push NAME`"
_USED_KEYS = ("context", "dockerfile", "dockerfile_inline", "args", "target", "labels", "tags")
_SWITCH_KEYS = ("no_cache", "pull")
_IGNORED_KEYS = ("cache_from", "cache_to", "platforms", "provenance", "sbom", "isolation")
_REMOTE = re.compile(r"(https?|git|ssh)://|git@")
# In the builder's environment, these names would decide what it runs or loads on the host.
_STEERS_BUILDER = re.compile(
    r"(LD_|DYLD_|GLIBC_|DOCKER|BUILDX|BUILDKIT|BUILDAH|_|CONTAINER|PODMAN|CONMON|CNI_|NETAVARK"
    r"|STORAGE_|REGISTR|XDG_|DBUS_|SSH_|GIT_|GNUPG|SSL_|OPENSSL|BASH|PYTHON|PERL|EXPERIMENTAL_).*"
    r"|.*PATH|HOME|USER|TMPDIR|ENV|SHELL|SHELLOPTS|PS4|NODE_OPTIONS"
)
_SECRET_ENDINGS = ("TOKEN", "PASSWORD", "_PASS", "SECRET", "KEY")


class Settings(NamedTuple):
    """What the command line says about a build."""

    no_cache: bool = False
    pull: bool = False
    quiet: bool = False
    arguments: Sequence[str] = ()  # NAME=VALUE, or NAME for a variable of the environment
    is_aside: bool = False  # The output goes to standard error, as that of `run` may be piped.


class _Sources(NamedTuple):
    context: str
    dockerfile: str  # "-" stands for `text`.
    text: str
    ignore_file: str = ""


@click.command()
@services.arguments
@click.option("--no-cache", is_flag=True, help="Use no layer of an earlier build.")
@click.option("--pull", is_flag=True, help="Pull newer base images.")
@click.option("--build-arg", "arguments", multiple=True, metavar="NAME[=VALUE]", help="Set an ARG.")
@click.option("-q", "--quiet", is_flag=True, help="Print the build's output only if it fails.")
@click.option("--with-dependencies", is_flag=True, help="Also build what the services depend on.")
@flags.harmless("--parallel")
@flags.harmless("--compress")
@flags.harmless("--force-rm")
@flags.harmless("--no-rm")
@flags.harmless("--progress", takes_value=True)
@flags.harmless("--provenance", takes_value=True)
@flags.harmless("--sbom", takes_value=True)
@flags.harmless("-m", "--memory", takes_value=True)
@flags.refused("--ssh", hint=_BY_HAND, takes_value=True)
@flags.refused("--builder", hint=_BY_HAND, takes_value=True)
@flags.refused("--push", hint="run `podman push` or `docker push` after the build")
@flags.refused("--print", hint="`edgek compose config` shows each service's `build`")
@flags.refused("--check", hint="run `docker build --check` in the context")
@flags.trust_files
@click.pass_obj
def build(
    context: ComposeContext,
    names: tuple[str, ...],
    no_cache: bool,
    pull: bool,
    arguments: tuple[str, ...],
    quiet: bool,
    with_dependencies: bool,
) -> None:
    """Build the services' images with your own Docker or Podman, and import them.

    Nothing that runs changes. The next `up` takes a changed image as an update.

    It needs an administrator, and builds for this machine's processor. Without `image`, the name is
    PROJECT-SERVICE.

    `build` may have context, dockerfile, dockerfile_inline, args, target, labels, tags, no_cache
    and pull. Caches, platforms and attestations are ignored, and other keys are refused. If the
    context is a URL, add --no-cache after you change an argument, since Podman would miss that.
    """
    context.is_quiet = context.is_quiet or quiet
    project = context.load(names)
    chosen = pulling.selected(project, names, with_dependencies=with_dependencies)
    if buildable := [name for name in chosen if name in project.built]:
        build_services(context, project, buildable, Settings(no_cache, pull, quiet, arguments))
    else:
        click.echo("Warning: no service has `build`, so nothing was built", err=True)


def provide_images(
    context: ComposeContext,
    project: Project,
    names: Sequence[str],
    *,
    pull: str | None = None,
    build: bool | None = None,
    quiet_pull: bool = False,
    quiet_build: bool = False,
) -> None:
    """Pull and build what `up`, `create` or `run` needs for these services. Raises Failure.

    `pull` replaces each `pull_policy`. `build` is True for --build, and False for --no-build. A
    missing image that cannot be built is pulled later."""
    active = project.doc["services"]
    chosen = pulling.selected(project, names, with_dependencies=False)
    built_images = {active[name]["image"] for name in chosen if name in project.built}
    due = []
    for name in chosen:
        policy = active[name].get("pull_policy")
        if pull not in (None, "policy") and policy not in pulling.NOT_PULLED:
            policy = pull
        if name in project.built and build is not False:
            is_forced = build or policy == "build"
            if is_forced or not _has_image(context, project, name, policy, quiet=quiet_pull):
                due.append(name)
        elif active[name]["image"] in built_images and build is not False:
            continue
        elif policy == "always":
            pulling.fetch(context, project, name, always=True, quiet=quiet_pull)
        elif policy in pulling.NOT_PULLED and not pulling.is_present(context, project, name):
            verb = "build" if name in project.built else "pull"
            hint = f"{verb} it first, or import it with `edgek image push`"
            raise Failure(f"{name}: no such image: {active[name]['image']}", hint)
    if due:
        build_services(context, project, due, Settings(quiet=quiet_build, is_aside=True))


def _has_image(
    context: ComposeContext, project: Project, name: str, policy: str | None, *, quiet: bool
) -> bool:
    """Return whether a service with `build` has its image, after a pull if its policy allows."""
    is_present = pulling.is_present(context, project, name)
    if policy in pulling.NOT_PULLED or (is_present and policy != "always"):
        return is_present
    with tolerating(pulling.FAILED):
        pulling.fetch(context, project, name, always=policy == "always", quiet=quiet)
        return True
    return is_present


def build_services(
    context: ComposeContext, project: Project, names: Sequence[str], settings: Settings
) -> None:
    """Build the services' images, and import them once all are built. Raises Failure."""
    from edgek.cli.host.image import push_from

    sources = {name: _sources(context, project, name) for name in names}
    images = dict.fromkeys(image for name in names for image in _tags_of(project, name))
    for name in names:
        if project.builds[name].get("platforms"):
            warn(
                f"build {name}: `platforms` has no effect, and the image is for this machine's "
                f"processor; for another, {_BY_HAND.replace('NAME', _image_of(project, name))}"
            )
    if context.dry_run:
        for name in names:
            progress.report(context, name, "Built")
        return
    tool = _builder()
    proxy = build_proxy.find(tool, context.client)
    context.client.request("POST", f"{pulling.PATH}/history?namespace={context.namespace}")
    for name in names:
        progress.report(context, name, "Building")
        _run_builder(tool, project, name, sources[name], settings, proxy)
    for image in images:
        progress.report(context, image, "Importing", kind="Image")
        push_from(tool, image)
    for name in names:
        progress.report(context, name, "Built")
    context.reader.forget_host()


def _sources(context: ComposeContext, project: Project, name: str) -> _Sources:
    """Return a service's Dockerfile and context.

    Where pods can write the project's files, the person must agree to what lies outside."""
    from edgek.projects.compose.needs import READ, HostNeed

    keys = project.builds[name]
    for key in keys:
        if key not in (*_USED_KEYS, *_SWITCH_KEYS, *_IGNORED_KEYS) and not key.startswith("x-"):
            hint = _BY_HAND.replace("NAME", _image_of(project, name))
            raise Failure(f"build {name}: `{key}` in `build` is not supported", hint)
    consent = context.reader.trust.of_project(context.choice().folder)
    source = str(keys.get("context") or ".")
    dockerfile = "-" if "dockerfile_inline" in keys else str(keys.get("dockerfile") or "Dockerfile")
    if _REMOTE.match(source):
        consent.guard.require([HostNeed(READ, f"{source} ({dockerfile})")])
    else:
        source = consent.guard.check_read(project.path(os.path.expanduser(source)))
        if not os.path.isdir(source):
            raise Failure(f"build {name}: the context {source} is no folder", "correct `build`")
        if "dockerfile_inline" not in keys:
            dockerfile = consent.guard.check_read(os.path.join(source, dockerfile))
    consent.settle()
    return _Sources(source, dockerfile, str(keys.get("dockerfile_inline", "")))


def _for_podman(sources: _Sources, arguments: Mapping[str, str]) -> _Sources:
    """Return the sources with the labels that Podman's cache needs, if the Dockerfile is here."""
    if sources.dockerfile == "-":
        return sources._replace(text=cache_labels.add(sources.text, arguments))
    if _REMOTE.match(sources.context) or not os.path.isfile(sources.dockerfile):
        return sources
    text = Path(sources.dockerfile).read_text("utf-8-sig", "surrogateescape")
    labelled = cache_labels.add(text, arguments)
    if labelled == text:
        return sources
    beside = (f"{sources.dockerfile}.{ending}" for ending in ("dockerignore", "containerignore"))
    return _Sources(sources.context, "-", labelled, next(filter(os.path.isfile, beside), ""))


def _builder() -> str:
    """Return "docker" if its daemon answers, since the files were written for it, or "podman"."""
    if shutil.which("docker"):
        asked = subprocess.run(["docker", "version"], capture_output=True, check=False)
        if asked.returncode == 0 and b"Podman" not in asked.stdout:
            return "docker"
    if shutil.which("podman"):
        return "podman"
    hint = "install Podman, or build elsewhere and run `edgek image import`"
    raise Failure("build images: found neither Podman nor a running Docker", hint)


def _run_builder(
    tool: str,
    project: Project,
    name: str,
    sources: _Sources,
    settings: Settings,
    proxy: build_proxy.BuildProxy,
) -> None:
    """Build one service's image. The values of its arguments go through the environment."""
    keys = project.builds[name]
    argv = [tool, "build", *(f"--tag={tag}" for tag in _tags_of(project, name)), *proxy.flags]
    arguments = _arguments(keys.get("args", {}), settings.arguments)
    if tool == "podman":
        sources = _for_podman(sources, arguments)
        argv.append("--format=docker")  # The OCI format drops HEALTHCHECK and SHELL.
    if sources.ignore_file:
        argv.append(f"--ignorefile={sources.ignore_file}")
    if settings.no_cache or keys.get("no_cache") in (True, "true"):
        argv.append("--no-cache")
    if settings.pull or keys.get("pull") in (True, "true"):
        argv.append("--pull-always" if tool == "podman" else "--pull")
    if keys.get("target"):
        argv.append(f"--target={keys['target']}")
    argv += (f"--label={key}={value or ''}" for key, value in keys.get("labels", {}).items())
    environment = {**os.environ, **proxy.variables}
    for key, value in arguments.items():
        if _STEERS_BUILDER.fullmatch(key) and not key.endswith(_SECRET_ENDINGS):
            argv.append(f"--build-arg={key}={value}")
        else:
            argv.append(f"--build-arg={key}")
            environment[key] = value
    shown = sys.stderr if settings.is_aside else None
    done = subprocess.run(
        [*argv, f"--file={sources.dockerfile}", sources.context],
        input=sources.text.encode(errors="surrogateescape"),
        env=environment,
        stdout=subprocess.PIPE if settings.quiet else shown,
        stderr=subprocess.STDOUT if settings.quiet else None,
        check=False,
    )
    if done.returncode:
        click.echo(done.stdout or b"", nl=False, err=True)
        raise Failure(f"build {name}: `{tool} build` failed, and no image was imported", proxy.hint)


def _arguments(of_file: Mapping[str, object], given: Sequence[str]) -> dict[str, str]:
    """Return the build arguments that have a value. Those of the command line win."""
    values = {key: str(value) for key, value in of_file.items() if value is not None}
    for argument in given:
        key, equals, value = argument.partition("=")
        if equals:
            values[key] = value
        elif key in os.environ:
            values[key] = os.environ[key]
    return values


def _image_of(project: Project, name: str) -> str:
    """Return the full name of a service's image, which is the same with either builder."""
    from edgek.host.runtime.image_names import full

    return full(project.doc["services"][name]["image"])


def _tags_of(project: Project, name: str) -> list[str]:
    """Return the full names that a build gives its image: the service's own, and its `tags`."""
    from edgek.host.runtime.image_names import full

    tags = project.builds[name].get("tags") or []
    if not isinstance(tags, list) or not all(tag and isinstance(tag, str) for tag in tags):
        raise Failure(f"build {name}: `tags` is not a list of image names", "correct `build`")
    return [_image_of(project, name), *map(full, tags)]
