"""Reads and controls Docker's containers with the `docker` command."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from graphlib import TopologicalSorter

from edgek.classes import frozen
from edgek.cli.failure import Failure
from edgek.document import Doc

LABEL = "com.docker.compose."
HEALTH_S = 120.0  # After this time, a container's dependants are started all the same.
Needs = Mapping[str, Mapping[str, str]]  # for each service, the condition of each that it awaits


@frozen
class Container:
    doc: Doc  # of `docker inspect`

    def label(self, key: str) -> str:
        return str((self.doc["Config"]["Labels"] or {}).get(LABEL + key, ""))

    @property
    def id(self) -> str:
        return str(self.doc["Id"])

    @property
    def name(self) -> str:
        return str(self.doc["Name"]).lstrip("/")

    @property
    def project(self) -> str:
        """A container of `docker compose run` is no part of its project."""
        return "" if self.label("oneoff") == "True" else self.label("project")

    @property
    def service(self) -> str:
        return self.label("service")

    @property
    def folder(self) -> str:
        return self.label("project.working_dir")

    @property
    def is_running(self) -> bool:
        return bool(self.doc["State"]["Running"])

    @property
    def health(self) -> str:
        state = self.doc["State"]
        return "restarting" if state["Restarting"] else state.get("Health", {}).get("Status", "")

    @property
    def policy(self) -> str:
        policy = self.doc["HostConfig"]["RestartPolicy"]
        retries = policy["MaximumRetryCount"]
        return (policy["Name"] or "no") + f":{retries}" * bool(retries)

    @property
    def folders(self) -> list[str]:
        return sorted(mount["Source"] for mount in self.mounts("bind").values())

    @property
    def networks(self) -> set[str]:
        """The networks in which containers know each other by name."""
        return {*self.doc["NetworkSettings"]["Networks"]} - {"bridge", "host", "none"}

    def paths(self, key: str) -> list[str]:
        return [os.path.join(self.folder, each) for each in self.label(key).split(",") if each]

    def mounts(self, kind: str) -> dict[str, Doc]:
        """Return those of the kind "bind" or "volume", by their path in the container."""
        found = (mount for mount in self.doc["Mounts"] if mount["Type"] == kind)
        return {os.path.normpath(mount["Destination"]): mount for mount in found}


def run(*words: str, timeout_s: float | None = None) -> str:
    """Raises Failure."""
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
    unique = sorted(set(names))
    return list(json.loads(run(kind, "inspect", "--", *unique))) if unique else []


def containers(*options: str, timeout_s: float | None = None) -> list[Container]:
    ids = run("ps", "--quiet", "--no-trunc", *options, timeout_s=timeout_s).split()
    return sorted(map(Container, inspect("container", ids)), key=lambda each: each.name)


def of_project(name: str) -> list[Container]:
    found = containers("--all", "--filter", f"label={LABEL}project={name}")
    return [container for container in found if container.project]


def of_compose() -> list[Container]:
    """Return the containers of all projects, or none if Docker does not answer."""
    with suppress(Failure, OSError):
        return [c for c in containers("--all", timeout_s=5) if c.project]
    return []


def refuse_its_data(folder: str, *, is_new: bool) -> None:
    """Raise Failure if Docker writes to the files of the project in this folder, or has volumes of
    it that edgek would replace with empty claims."""
    found = [c for c in of_compose() if os.path.realpath(c.folder) == os.path.realpath(folder)]
    adopt = f"sudo edgek adopt {shlex.quote(os.path.abspath(folder))}"
    for each in found:
        if each.is_running and any(mount["RW"] for mount in each.mounts("bind").values()):
            raise Failure(f"Docker runs {each.name} on the same data", f"run: {adopt}")
    for each in (c for c in found if c.mounts("volume") and is_new):
        hint = (
            f"to keep that data, run `{adopt}` while the project runs in Docker; "
            "to start without it, run `docker compose down` first"
        )
        raise Failure(f"Docker's container {each.name} has volumes, which edgek would lack", hint)


def check() -> None:
    """Raise Failure unless Docker runs as root on this host, and containers see the host's ids."""
    if shutil.which("docker") is None:
        raise Failure("there is no `docker` command here", "run a project with `edgek apply -f`")
    about = json.loads(run("info", "--format", "{{json .}}"))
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


def _in_order(found: Sequence[Container], needs: Needs) -> Iterator[list[Container]]:
    """Yield groups that wait only for earlier ones."""
    order = TopologicalSorter({each.service: needs.get(each.service, ()) for each in found})
    order.prepare()
    while services := order.get_ready():
        if group := [each for each in found if each.service in services]:
            yield group
        order.done(*services)


def stop(found: Sequence[Container], needs: Needs) -> None:
    """Stop the containers so that no reboot starts them, each before those that it needs."""
    set_policies({each.id: "no" for each in found})
    for group in reversed(list(_in_order(found, needs))):
        run("stop", *(each.id for each in group))


def start(found: Sequence[Container], needs: Needs) -> None:
    """Start all that can be started. Raises Failure for the others."""
    awaited = {name for on in needs.values() for name in on if on[name] == "service_healthy"}
    problems = []
    for group in _in_order(found, needs):
        try:
            run("start", *(each.id for each in group))
        except Failure as failure:
            problems.append(failure.message)
        ids, end = [c.id for c in group if c.service in awaited], time.monotonic() + HEALTH_S
        while time.monotonic() < end and any(
            now.is_running and now.health == "starting"
            for now in map(Container, inspect("container", ids))
        ):
            time.sleep(0.2)
    if problems:
        raise Failure("\n".join(problems))
