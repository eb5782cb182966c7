"""Tries in short-lived pods, while Docker still serves, what the services will need of this host.

A service's own image may have no shell, and must not run on the data yet. So the pods have a small
image of this host's programs. One resolves a name. The others have a service's mounts and the
user that its processes have in Docker. They create and remove a file where Docker lets them, and
check that they can read the other mounts.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, suppress
from itertools import product
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlencode

from edgek.api.document import Doc, annotations_of
from edgek.client import kinds
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.following import poll
from edgek.client.http import Client
from edgek.client.watching import Deadline
from edgek.host.install import sample
from edgek.host.install.system import TEST
from edgek.host.mounts.folders import is_personal
from edgek.host.mounts.table import Table
from edgek.procedures.adopt.checks import processes
from edgek.procedures.adopt.checks.processes import User
from edgek.procedures.adopt.common import cluster
from edgek.procedures.adopt.common.cluster import IMAGES
from edgek.procedures.adopt.needs import grants
from edgek.procedures.adopt.project.plan import ProjectPlan
from edgek.procedures.docker.docker import Container
from edgek.procedures.docker.record import TOKEN
from edgek.procedures.manifests.compose import local_node
from edgek.util.mountinfo import entries

NAMESPACE = "edgek-adopt"
IMAGE = "localhost/edgek-adopt-trial:1"
PROGRAMS = ("sh", "rm", "sleep", "getent")
TRIAL_S = 120.0
REMOVE_S = 20.0
REFUSED_S = 10.0  # A pod that has been refused for this long will not start.
_PASSED = "passed"
_RESOLVE = f"""
for attempt in 1 2 3 4 5; do getent ahostsv4 trial >/dev/null && echo {_PASSED} && break; sleep 1
done; exit 0"""
# It prints one line for each mount. A file is not opened, because its program may be watching it.
_WRITE = f"""
for path do
  if [ -d "$path" ]; then said=$( {{ true >"$path/$NAME" && rm "$path/$NAME"; }} 2>&1)
  elif [ -w "$path" ]; then said=; else said="Permission denied"; fi
  echo "${{said:-{_PASSED}}}"
done"""
_READ = f"""
for path do
  if [ -d "$path" ]; then path=$path/.; fi
  if [ -r "$path" ]; then echo {_PASSED}; else echo "Permission denied"; fi
done"""


class _Use(NamedTuple):
    """The mounts that one user of one service writes to, or those that it only reads."""

    project: str
    container: Container
    user: User
    paths: list[str]  # on the host
    writes: bool


def _may_use(user: User, path: str, writes: bool) -> bool:
    """Return whether a user may read or write a path, whatever the folders above it allow."""
    descriptor = os.open(path, os.O_PATH)
    try:
        done = subprocess.run(
            [*TEST, "-w" if writes else "-r", f"/proc/self/fd/{descriptor}"],
            pass_fds=[descriptor],
            user=user.uid,
            group=user.gid,
            extra_groups=user.groups,
        )
    finally:
        os.close(descriptor)
    return done.returncode == 0


def _mounts_below(path: str) -> list[str]:
    """Return the directories with data mounted below a folder. Its grant may not cover them."""
    below = Table(entries()).below(Path(path)) if is_personal(Path(path)) else []
    return [str(m.point) for m in below if m.may_have_data and os.path.isdir(m.point)]


def _uses(plan: ProjectPlan) -> Iterator[_Use]:
    """Yield what to try for a project: each mount, as the first user who may use it."""
    for container, writes in product(plan.source.containers, (True, False)):
        binds = plan.binds(container.service)
        left = sorted(path for path in binds if binds[path] == writes and grants.is_data(path))
        left += sorted({point for path in left for point in _mounts_below(path)} - binds.keys())
        for user in processes.users(container) if left else ():
            if paths := [path for path in left if _may_use(user, path, writes)]:
                yield _Use(plan.record.project, container, user, paths, writes)
            left = [path for path in left if path not in paths]


def _uses_names(plan: ProjectPlan) -> bool:
    """Return whether a project has a container that asks the cluster's name server."""
    modes = (each.doc["HostConfig"]["NetworkMode"] for each in plan.source.containers)
    return any(mode not in ("host", "none") for mode in modes)


def not_made(plans: Sequence[ProjectPlan]) -> str:
    """Describe the trials that a dry run cannot make."""
    lines = ["A pod resolves a name."] if any(map(_uses_names, plans)) else []
    for use in (use for plan in plans for use in _uses(plan)):
        who = f"{use.project}'s {use.container.service}"
        verb = "writes to" if use.writes else "reads"
        lines.append(f"{who} {verb} {', '.join(use.paths)} as uid {use.user.uid}.")
    head = "These trials need the grants and a pod. Without --dry-run, they precede the first stop:"
    return "\n  ".join([head, *lines]) if lines else "There is nothing to try in a pod."


def run(plans: Sequence[ProjectPlan], console: Console) -> dict[str, list[Failure]]:
    """Make the trials of all plans at once, and return what failed, by project."""
    uses = {f"mounts-{n}": w for n, w in enumerate(w for plan in plans for w in _uses(plan))}
    pods = [_mounting_pod(name, use) for name, use in uses.items()]
    resolving = [plan.record.project for plan in plans if _uses_names(plan)]
    pods += [_pod("names", [_RESOLVE])] if resolving else []
    if not pods:
        return {}
    console.say("Checking names and mounts")
    outputs = _outputs(pods)
    problems: dict[str, list[Failure]] = {}
    for name, use in uses.items():
        problems.setdefault(use.project, []).extend(_problems(use, outputs[name]))
    if resolving and outputs["names"] != [_PASSED]:
        reason = "".join(f": {line}" for line in outputs["names"][:1])
        failure = Failure(f"a pod cannot resolve names{reason}", "see `sudo edgek doctor`")
        for project in resolving:
            problems.setdefault(project, []).append(failure)
    return problems


def _problems(use: _Use, lines: Sequence[str]) -> Iterator[Failure]:
    """Yield a failure for each path that a pod could not use, given what the pod said."""
    who = f"{use.container.service} (uid {use.user.uid})"
    verb = "write to" if use.writes else "read"
    hint = "see `edgek help folders`"
    if use.writes:
        hint = f"if it never writes there, add `:ro` to the mount; otherwise {hint}"
    if len(lines) != len(use.paths):
        yield Failure(f"a pod with the mounts of {who} does not run: {' '.join(lines)}")
        return
    for path, line in zip(use.paths, lines, strict=True):
        if line != _PASSED:
            yield Failure(f"{who} could not {verb} {path}: {line.rpartition(': ')[2]}", hint)


def _pod(name: str, arguments: Sequence[str]) -> Doc:
    """Return a pod that runs a script once on this node."""
    container = {
        "name": "trial",
        "image": IMAGE,
        "imagePullPolicy": "Never",
        "command": ["/bin/sh", "-c", *(word.replace("$", "$$") for word in arguments)],
    }
    spec = {
        "nodeName": local_node(),
        "restartPolicy": "Never",
        "automountServiceAccountToken": False,
        "terminationGracePeriodSeconds": 1,
        "dnsConfig": {"options": [{"name": "timeout", "value": "1"}]},
        "containers": [container],
    }
    return cluster.manifest("Pod", NAMESPACE, name, spec=spec)


def _mounting_pod(name: str, use: _Use) -> Doc:
    """Return the pod that tries the mounts of one user of a service."""
    mounts: list[Doc] = [
        {"name": f"m{n}", "mountPath": f"/mnt/{n}", "readOnly": not use.writes}
        for n in range(len(use.paths))
    ]
    script = _WRITE if use.writes else _READ
    pod = _pod(name, [script, "trial", *(mount["mountPath"] for mount in mounts)])
    spec = pod["spec"]
    spec["volumes"] = [
        {"name": mount["name"], "hostPath": {"path": path}}
        for mount, path in zip(mounts, use.paths, strict=True)
    ]
    user = use.user
    spec["securityContext"] = {
        "runAsUser": user.uid,
        "runAsGroup": user.gid,
        "supplementalGroups": [*user.groups],
    }
    variables = use.container.variables
    env: dict[str, str] = {key: variables[key] for key in ("PUID", "PGID") if key in variables}
    env["NAME"] = f".edgek-trial-{os.urandom(4).hex()}"
    spec["containers"][0]["env"] = [{"name": key, "value": env[key]} for key in env]
    spec["containers"][0]["volumeMounts"] = mounts
    return pod


def _outputs(pods: Sequence[Doc]) -> dict[str, list[str]]:
    """Run the pods. Return by name the lines that each has printed, or why it did not run."""
    metadata = {"name": NAMESPACE, "annotations": {TOKEN: "trial"}}
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}
    service = cluster.manifest("Service", NAMESPACE, "trial", spec={"ports": [{"port": 80}]})
    _remove()  # An interrupted command may have left them.
    try:
        _import_image()
        cluster.apply([namespace, service, *pods])
        return _await_ends()
    finally:
        with suppress(Failure):  # The next run removes the rest.
            _remove()
            deadline = Deadline(REMOVE_S)
            while not _remove_image() and deadline.left_s:
                time.sleep(0.1)  # No object shows when Podman has removed the containers.


def _import_image() -> None:
    """Make the trials' image of this host's programs, and give it to the agent."""
    paths = {name: shutil.which(name, path="/usr/bin:/bin") for name in PROGRAMS}
    if missing := [name for name, path in paths.items() if path is None]:
        raise Failure(f"the trials need the program {missing[0]}, which this host lacks")
    layer = sample.programs_tar([path for path in paths.values() if path])
    archive = sample.as_image(IMAGE, layer, {"Env": ["PATH=/bin"]})
    with closing(Client()) as client:
        client.upload(f"{IMAGES}?{urlencode({'name': IMAGE})}", iter([archive])).json()


def _await_ends() -> dict[str, list[str]]:
    """Wait until each pod has ended or cannot start, and return its output or the reason."""
    began = time.monotonic()
    outputs: dict[str, list[str]] = {}
    for pods in poll(lambda: cluster.every("Pod", NAMESPACE)):
        waited_s = time.monotonic() - began
        for name in pods.keys() - outputs.keys():
            status = pods[name]["status"]
            refusal = _refusal(status)
            if status.get("phase") == "Succeeded":
                outputs[name] = _log(name)
            elif status.get("phase") == "Failed" or (refusal and waited_s > REFUSED_S):
                outputs[name] = [refusal or " ".join(_log(name))]
            elif waited_s > TRIAL_S:
                outputs[name] = [f"it has not ended within {TRIAL_S:.0f} s"]
        if outputs.keys() >= pods.keys():
            break
    return outputs


def _refusal(status: Mapping[str, Any]) -> str:
    """Return why a pod with this status does not start, or ""."""
    states = (each.get("state") or {} for each in status.get("containerStatuses", ()))
    messages = (about.get("message") for state in states for about in state.values())
    return str(next(filter(None, messages), status.get("message", "")))


def _log(name: str) -> list[str]:
    with closing(Client()) as client:
        log = client.stream(kinds.find("Pod").path(NAMESPACE, name, "log"), "text/plain")
        return b"".join(log.chunks()).decode(errors="replace").splitlines()


def _remove() -> None:
    """Delete the trials' namespace with its pods."""
    if found := cluster.every("Namespace").get(NAMESPACE):
        if annotations_of(found).get(TOKEN) != "trial":
            raise Failure(f"the trials need the namespace {NAMESPACE}, which is in other use")
        cluster.delete([found])

    def is_gone() -> bool:
        return NAMESPACE not in cluster.every("Namespace") and not cluster.every("Pod", NAMESPACE)

    failure = Failure(f"the pods of an earlier trial are still in {NAMESPACE}")
    cluster.wait(is_gone, TRIAL_S, failure)


def _remove_image() -> bool:
    """Return whether the trials' image is gone. Containers use it a little longer than pods."""
    with closing(Client()) as client:
        try:
            client.request("DELETE", f"{IMAGES}?{urlencode({'name': IMAGE})}").body()
        except Failure as failure:
            return failure.reason == "NotFound"
    return True
