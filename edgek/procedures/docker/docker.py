"""Reads and controls Docker's containers with the `docker` command."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path

from edgek.api.document import Doc
from edgek.client.failure import Failure
from edgek.util.classes import frozen

SOCKET = "/var/run/docker.sock"
LABEL = "com.docker.compose."
RENAMED = "-before-edgek"  # It ends the names of an adopted project's containers.
PORTAINER_DATA = Path("/data")  # where its container has its volume
HEALTH_S = 120.0  # After this time, a container's dependants are started all the same.
Needs = Mapping[str, Mapping[str, str]]  # for each service, the condition of each that it awaits


@frozen
class Container:
    doc: Doc  # of `docker inspect`

    def label(self, key: str) -> str:
        """Return the value of the label `com.docker.compose.KEY`, or ""."""
        return str((self.doc["Config"]["Labels"] or {}).get(LABEL + key, ""))

    @property
    def id(self) -> str:
        return str(self.doc["Id"])

    @property
    def listed_name(self) -> str:
        """The name by which Docker knows the container now."""
        return str(self.doc["Name"]).lstrip("/")

    @property
    def name(self) -> str:
        """The name that its owner gave the container."""
        return self.listed_name.removesuffix(RENAMED)

    @property
    def is_retired(self) -> bool:
        """Whether the container is stopped and renamed, as `retire` leaves it."""
        return not self.is_running and self.listed_name != self.name

    @property
    def project(self) -> str:
        """The name of the container's Compose project, or "".

        A container of `docker compose run` is no part of its project."""
        return "" if self.label("oneoff") == "True" else self.label("project")

    @property
    def service(self) -> str:
        """The name of the container's Compose service, or ""."""
        return self.label("service")

    @property
    def folder(self) -> str:
        """The working directory of the container's Compose project, or ""."""
        return self.label("project.working_dir")

    @property
    def stack_directory(self) -> Path | None:
        """/data/compose/NUMBER, if Portainer has started the container."""
        inside = re.match(rf"{re.escape(str(PORTAINER_DATA))}/compose/\d+(?=/|$)", self.folder)
        return Path(inside[0]) if inside else None

    @property
    def is_running(self) -> bool:
        return bool(self.doc["State"]["Running"])

    @property
    def health(self) -> str:
        """The status of the health check, "" without a check, or "restarting"."""
        state = self.doc["State"]
        return "restarting" if state["Restarting"] else state.get("Health", {}).get("Status", "")

    @property
    def policy(self) -> str:
        """The restart policy, as `docker update --restart` takes it."""
        policy = self.doc["HostConfig"]["RestartPolicy"]
        retries = policy["MaximumRetryCount"]
        name: str = policy["Name"] or "no"
        return f"{name}:{retries}" if retries else name

    @property
    def folders(self) -> list[str]:
        """The host paths of the container's bind mounts, sorted."""
        return sorted(mount["Source"] for mount in self.mounts("bind").values())

    @property
    def networks(self) -> set[str]:
        """The networks in which containers know each other by name."""
        return {*self.doc["NetworkSettings"]["Networks"]} - {"bridge", "host", "none"}

    @property
    def volume_names(self) -> set[str]:
        return {mount["Name"] for mount in self.mounts("volume").values()}

    @property
    def variables(self) -> dict[str, str]:
        return dict(entry.partition("=")[::2] for entry in self.doc["Config"].get("Env") or ())

    @property
    def bindings(self) -> list[tuple[str, Doc]]:
        """Each published port, as NUMBER/PROTOCOL, with each of its places on the host."""
        published = self.doc["HostConfig"]["PortBindings"] or {}
        return [(port, binding) for port in published for binding in published[port] or ()]

    def file_options(self) -> Iterator[str]:
        """Yield the options with which `docker compose` finds the project's files."""
        for flag, label in (("-f", "config_files"), ("--env-file", "environment_file")):
            yield from (word for path in self.paths(f"project.{label}") for word in (flag, path))

    def paths(self, key: str) -> list[str]:
        """Return the paths that a Compose label lists, joined to the project's folder."""
        return [os.path.join(self.folder, path) for path in self.label(key).split(",") if path]

    def mounts(self, kind: str) -> dict[str, Doc]:
        """Return the mounts of the kind "bind" or "volume", by their path in the container."""
        of_kind = (mount for mount in self.doc["Mounts"] if mount["Type"] == kind)
        return {os.path.normpath(mount["Destination"]): mount for mount in of_kind}


def run(*words: str, timeout_s: float | None = None) -> str:
    """Run `docker` with these arguments, and return its output. Raises Failure."""
    try:
        done = subprocess.run(
            ["docker", *words],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=timeout_s,
        )
    except subprocess.TimeoutExpired:
        raise Failure(f"docker {words[0]} did not answer") from None
    if done.returncode:
        raise Failure(f"docker {words[0]} failed: {done.stderr.strip() or done.returncode}")
    return done.stdout


def inspect(kind: str, names: Iterable[str]) -> list[Doc]:
    """Return what `docker KIND inspect` says about each of the named objects."""
    unique = sorted(set(names))
    return list(json.loads(run(kind, "inspect", "--", *unique))) if unique else []


def containers(*options: str, timeout_s: float | None = None) -> list[Container]:
    """Return the containers that `docker ps` lists with these options, sorted by name."""
    ids = run("ps", "--quiet", "--no-trunc", *options, timeout_s=timeout_s).split()
    return sorted(map(Container, inspect("container", ids)), key=lambda container: container.name)


def volume_paths(container: Container) -> Iterator[str]:
    """Yield the host's paths to which a container's volumes are bound."""
    volumes = inspect("volume", container.volume_names)
    return filter(os.path.isabs, ((each["Options"] or {}).get("device", "") for each in volumes))


def of_project(name: str) -> list[Container]:
    """Return a Compose project's containers, including stopped ones."""
    labelled = containers("--all", "--filter", f"label={LABEL}project={name}")
    return [container for container in labelled if container.project]


def of_compose() -> list[Container]:
    """Return the containers of all projects, or none if Docker does not answer."""
    with suppress(Failure, OSError):
        return [c for c in containers("--all", timeout_s=5) if c.project]
    return []


def running_by_project() -> dict[str, list[str]]:
    """Return the names of each project's running containers. Raises Failure.

    It asks only once, so a container that is removed meanwhile does not make it fail."""
    fields = (f'.Label "{LABEL}project"', f'.Label "{LABEL}oneoff"', ".Names")
    form = "[" + ",".join("{{json (" + field + ")}}" for field in fields) + "]"
    found: dict[str, list[str]] = {}
    for project, one_off, name in map(json.loads, run("ps", "--format", form).splitlines()):
        if project and one_off != "True":
            found.setdefault(project, []).append(name)
    return {project: sorted(names) for project, names in found.items()}


def may_ask() -> bool:
    """Return whether this user may use the socket of the system's Docker."""
    return os.access(SOCKET, os.W_OK)


def volume_directories() -> dict[str, str]:
    """Return the directory of each volume, by name. Raises Failure."""
    form = "[{{json .Name}},{{json .Mountpoint}}]"
    return dict(map(json.loads, run("volume", "ls", "--format", form, timeout_s=5).splitlines()))


def in_folder(folder: str, stack_name: str = "") -> list[Container]:
    """Return the containers of the project in a folder, as far as this user can find out.

    A stack of Portainer's is found by its name, since its labels name no folder of the owner's."""
    every = of_compose() if may_ask() else []
    stack = [each for each in every if each.stack_directory and each.project == stack_name]
    real = os.path.realpath(folder)
    return stack or [each for each in every if os.path.realpath(each.folder) == real]


def refuse_second_writer(folder: str, name: str, *, is_new: bool) -> None:
    """Raise Failure if Docker writes to the files of the project in this folder."""
    for container in in_folder(folder, name if is_new else ""):
        if container.is_running and any(mount["RW"] for mount in container.mounts("bind").values()):
            word = name if container.stack_directory else os.path.abspath(folder)
            hint = f"run: sudo edgek adopt {shlex.quote(word)}"
            raise Failure(f"Docker runs {container.listed_name} on the same data", hint)


@cache
def info() -> Doc:
    return dict(json.loads(run("info", "--format", "{{json .}}")))


def uses_containerd() -> bool:
    """Return whether Docker keeps its images in containerd's store."""
    return ["driver-type", "io.containerd.snapshotter.v1"] in (info().get("DriverStatus") or ())


def check() -> None:
    """Raise Failure unless Docker runs as root on this host, and containers see the host's ids."""
    if shutil.which("docker") is None:
        raise Failure("there is no `docker` command here", "run a project with `edgek apply -f`")
    about = info()
    if errors := about.get("ServerErrors"):
        raise Failure(f"Docker does not answer: {errors[0]}", "sudo systemctl start docker")
    options = " ".join(about.get("SecurityOptions") or ())
    is_mapped = "name=rootless" in options or "name=userns" in options
    if is_mapped or not os.path.isdir(about.get("DockerRootDir", "")):
        hint = "move by hand, as `edgek help adopt` describes"
        raise Failure("this Docker is rootless, remaps users or runs on another machine", hint)


def set_policies(policies: Mapping[str, str]) -> None:
    """Give the container with each id its restart policy."""
    for policy in set(policies.values()):
        run("update", f"--restart={policy}", *(id for id in policies if policies[id] == policy))


def _in_start_order(members: Sequence[Container], needs: Needs) -> Iterator[list[Container]]:
    """Yield the containers in groups, each of which depends only on earlier groups."""
    order = TopologicalSorter(
        {container.service: needs.get(container.service, ()) for container in members}
    )
    order.prepare()
    while services := order.get_ready():
        if group := [container for container in members if container.service in services]:
            yield group
        order.done(*services)


def stop(members: Sequence[Container], needs: Needs) -> None:
    """Stop the containers so that no reboot starts them, each before those that it needs."""
    set_policies({container.id: "no" for container in members})
    for group in reversed(list(_in_start_order(members, needs))):
        run("stop", *(container.id for container in group))


def retire(members: Sequence[Container], needs: Needs) -> None:
    """Stop the containers and rename them, so that a job that has their names starts none."""
    stop(members, needs)
    for container in members:
        if container.listed_name == container.name:
            run("rename", container.id, container.name + RENAMED)


def require_free_names(members: Sequence[Container]) -> None:
    """Raise Failure if another container has the name that one of these is to get back."""
    wanted = {each.name for each in members if each.listed_name != each.name}
    if wanted and (taken := wanted & {*run("ps", "--all", "--format", "{{.Names}}").split()}):
        name = min(taken)
        hint = f"run `docker rename {name} {name}-other`, and then this command again"
        raise Failure(f"another container in Docker has taken the name {name}", hint)


def restore_names(members: Sequence[Container]) -> None:
    """Give the containers the names that they had before `retire`. Raises Failure."""
    require_free_names(members)
    for container in members:
        if container.listed_name != container.name:
            run("rename", container.id, container.name)


def start(members: Sequence[Container], needs: Needs) -> None:
    """Start the containers in the order of their dependencies. Raises Failure at the end if some
    did not start."""
    awaited = {name for on in needs.values() for name in on if on[name] == "service_healthy"}
    problems = []
    for group in _in_start_order(members, needs):
        try:
            run("start", *(container.id for container in group))
        except Failure as failure:
            problems.append(failure.message)
        _await_health_checks([container.id for container in group if container.service in awaited])
    if problems:
        raise Failure("\n".join(problems))


def _await_health_checks(ids: Sequence[str]) -> None:
    """Wait up to HEALTH_S until no running container among these is still starting."""
    deadline = time.monotonic() + HEALTH_S
    while ids and time.monotonic() < deadline:
        time.sleep(0.5)
        latest = map(Container, inspect("container", ids))
        starting = (each for each in latest if each.is_running and each.health == "starting")
        ids = [container.id for container in starting if not _passes_health_check(container)]


def _passes_health_check(container: Container) -> bool:
    """Run a container's health check now. Docker first does so after an interval, often of 30 s."""
    config = container.doc["Config"]
    kind, *words = config["Healthcheck"]["Test"]
    shell = config.get("Shell") or ["/bin/sh", "-c"]
    try:
        run("exec", container.id, *(shell if kind == "CMD-SHELL" else ()), *words, timeout_s=10)
    except Failure:
        return False
    return True
