"""Plans and prepares a project's home on any host: its folder, its recorded files and its grants.

Root's part is `install/project_home.py`, which runs by sudo on this host and by the person's SSH
on another. It does not move data. All that it tells on the way are notes.
"""

from __future__ import annotations

import posixpath
import shlex
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Any, NamedTuple

from edgek.api.document import Doc, annotations_of
from edgek.client import following, kinds
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.client.watching import Deadline
from edgek.util.humanize import binary_size

if TYPE_CHECKING:
    from edgek.api.answers.failovers import Examined
    from edgek.api.grant import Grant
    from edgek.api.stored.project_record import ProjectRecord
    from edgek.host.install.project_home import HomeRequest, Survey
    from edgek.procedures.hosts.ssh import Host

GRANT_S = 30.0  # for the agent to publish a grant
KINDS = ("Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob", "PersistentVolumeClaim")
_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_FIRST_HIGH_PORT = 1024


class HomeHost(NamedTuple):
    """A node and the way to root there. Without a `host`, this process does the work itself."""

    node: str
    host: Host | None


class HomePlan(NamedTuple):
    """What `prepare` will do. A person must have seen `lines`."""

    project: str
    node: str
    path: str  # without links
    lines: list[str]
    command: str  # It applies the project from its new home.
    needs_flags: bool  # That command is more than a plain `edgek compose up -d`.
    root_commands: list[list[str]]  # They give the grants.
    request: HomeRequest
    found: Survey

    def changed_at(self) -> dict[str, float]:
        """Return the data folders that already hold files, and when the newest was written."""
        times = self.found["changedAt"].items()
        return {_joined(self.path, name): at for name, at in times if at is not None}

    def document(self) -> Doc:
        """Return the plan for `-o json`. It has no content of any file."""
        return {
            "project": self.project,
            "node": self.node,
            "path": self.path,
            "owner": self.found["owner"],
            "files": self.found["files"],
            "grants": [f"sudo {shlex.join(words)}" for words in self.root_commands],
            "absent": self.found["absent"],
            "command": self.command,
            "needsFlags": self.needs_flags,
        }


def this_host(stack: ExitStack, node: str, console: Console) -> HomeHost:
    """Return this host as a target, without asking any agent. Raises Failure."""
    from edgek.host.install import project_home
    from edgek.procedures.hosts.ssh import Host

    return HomeHost(node, Host(stack, None, console) if project_home.gives_grants() else None)


def reach(
    stack: ExitStack, client: Client, console: Console, node: str, login: str = ""
) -> HomeHost:
    """Log in to a node until `stack` ends. Raises Failure."""
    from edgek.procedures.hosts import ssh

    membership = cluster.get(client, "membership")
    member = next((each for each in membership["members"] if each["name"] == node), None)
    if member is None or member["witness"]:
        raise Failure(f"there is no node {node}", "`edgek get nodes` lists them")
    if not login and not client.remote and (node == membership["me"] or _is_here(client, node)):
        return this_host(stack, node, console)
    destinations = [login] if login else [node, member["address"]]
    host = ssh.reach(stack, member, destinations, console, console.note)
    if host is None:
        login = f"--ssh pi@{member['address'] or node}"
        hint = f"run this on {node}, which needs no ssh, or say how you log in to it: {login}"
        raise Failure(f"nothing was changed: ssh does not reach the host {node}", hint)
    return HomeHost(node, host)


def _is_here(client: Client, node: str) -> bool:
    """Return whether another node's agent runs on this machine, where edgek is not installed."""
    from edgek.host.install import project_home

    info = client.get(kinds.find("Node").path("", node)).get("status", {}).get("nodeInfo", {})
    is_same = _BOOT_ID.exists() and info.get("bootID") == _BOOT_ID.read_text().strip()
    return is_same and not project_home.gives_grants()


def objects(client: Client, project: str) -> list[Doc]:
    """Return the project's workloads and claims, as `plan` takes them."""
    return [
        {"kind": kind, **doc}
        for kind in KINDS
        for doc in client.get(kinds.find(kind).path(project))["items"]
    ]


def disk_of(client: Client, node: str, folder: str) -> str:
    """Return the mount point that holds a node's folder, as far as its grants tell, or ""."""
    for each in client.get(kinds.find("Node").path(""))["items"]:
        grants = each.get("status", {}).get("grants", ())
        for grant in grants if each["metadata"]["name"] == node else ():
            disk = grant.get("options", {}).get("disk")
            if disk and PurePosixPath(grant["name"]).is_relative_to(folder):
                return str(disk)
    return ""


def relocated(path: str, old_home: str, new_home: str) -> str:
    """Return where a host path lies once the home has moved. One outside the home stays."""
    return _joined(new_home, _relative(path, old_home))


def _relative(path: str, home: str) -> str:
    is_inside = home and PurePosixPath(path).is_relative_to(home)
    return posixpath.relpath(path, home) if is_inside else path


def _joined(home: str, name: str) -> str:
    return posixpath.normpath(posixpath.join(home, name))


def plan(
    target: HomeHost,
    record: ProjectRecord,
    path: str,
    docs: Sequence[Doc],
    *,
    needs_bytes: int = 0,
    former_disk: str = "",
    writes: Callable[[str, str], bool] = lambda name, state: True,
) -> HomePlan:
    """Plan a home at `path`, or without one, at the record's. Raises Failure, and changes nothing.

    `docs` are the project's workloads and claims, with host paths as under the record's folder.
    `former_disk` is the mount point that held that folder, if it is known. `writes` chooses among
    the files, by their names and whether they are "new", the "same" or one that "differs"."""
    from edgek.host.install.project_home import HomeRequest
    from edgek.projects.compose import home_files

    path = path or record.folder
    if not path:
        raise Failure(f"the project {record.project} was not applied from a folder", "name a path")
    given = home_files.at(record, path)
    data, used = _host_paths(docs, record.folder)
    request = HomeRequest(path, given.files, data, used, former_disk, record.by_administrator)
    request = request._replace(owner=record.owner)
    found: Survey = ask(target, "survey", request)
    if found["path"] != path:  # The name of the folder that a link leads to may be another.
        again = partial(plan, needs_bytes=needs_bytes, former_disk=former_disk, writes=writes)
        return again(target, record, found["path"], docs)
    found["files"] = {name: state for name, state in found["files"].items() if writes(name, state)}
    request = request._replace(files={name: given.files[name] for name in found["files"]})
    if found["freeBytes"] < needs_bytes + sum(map(len, given.files.values())):
        raise Failure(
            f"{path} on {target.node} has {binary_size(found['freeBytes'])} free, and "
            f"{record.project} needs {binary_size(needs_bytes)}",
            "make room there, or name a path on another disk",
        )
    commands = list(_root_commands(found, docs, used)) if found["givesGrants"] else []
    lines = [
        *_folder_lines(target.node, found, record.owner),
        *given.notes,
        *grant_lines(found, commands),
    ]
    if not record.by_administrator and {*found["files"].values()} - {"same"}:
        author = f"{record.author or 'somebody'}, who is no administrator"
        lines += [f"These files were applied by {author}. Check them:"]
        lines += home_files.shown(given.files)
    return HomePlan(
        record.project,
        target.node,
        path,
        lines,
        given.command,
        given.needs_flags,
        commands,
        request,
        found,
    )


def plan_from(
    client: Client,
    former_node: str,
    target: HomeHost,
    record: ProjectRecord,
    data_folders: Collection[str],
    path: str = "",
    needs_bytes: int = 0,
) -> HomePlan:
    """Plan the home of a project that comes from another node or disk, as `plan` does.

    Root writes no recorded file in the `data_folders`, since a claim may bring its present version.
    """

    def writes(name: str, _state: str) -> bool:
        return not any(map(PurePosixPath(path or record.folder, name).is_relative_to, data_folders))

    docs, disk = objects(client, record.project), disk_of(client, former_node, record.folder)
    return plan(
        target, record, path, docs, needs_bytes=needs_bytes, former_disk=disk, writes=writes
    )


def examine(target: HomeHost, paths: Sequence[str]) -> dict[str, Examined]:
    """Return what the target has at these paths. Raises Failure."""
    from edgek.host.install.project_home import HomeRequest

    return ask(target, "examine", HomeRequest("", {}, paths)) if paths else {}


def set_aside(target: HomeHost, paths: Sequence[str]) -> list[str]:
    """Rename data folders on the target, and return a line for each. Raises Failure."""
    from edgek.host.install.project_home import HomeRequest

    renamed = ask(target, "set-aside", HomeRequest("", {}, paths)) if paths else {}
    return [f"The former {path} on {target.node} is kept as {to}." for path, to in renamed.items()]


def data_path(doc: Doc) -> str:
    """Return the folder or the file that has a claim's data, or "" for any other object."""
    from edgek.api.kinds.persistentvolume import ONLY
    from edgek.api.kinds.persistentvolumeclaim import FOLDER

    marks = annotations_of(doc)
    return _joined(marks[FOLDER], marks.get(ONLY, "")) if FOLDER in marks else ""


def _host_paths(docs: Sequence[Doc], home: str) -> tuple[list[str], list[str]]:
    """Return the data folders of the claims, and the other host paths that containers mount."""
    from edgek.projects.compose import needs

    data = set(map(data_path, docs)) - {""}
    used = {mount.path for mount in needs.mounts(docs, {})}
    return sorted(_relative(p, home) for p in data), sorted(_relative(p, home) for p in used)


def ask(target: HomeHost, step: str, request: HomeRequest) -> Any:
    """Have root take one step. Raises Failure."""
    from edgek.procedures.homes import as_root

    if target.host is None:
        return as_root.carry_out(step, request)
    return target.host.call("host", "home", step, data=as_root.encode(request))


def _root_commands(found: Survey, docs: Sequence[Doc], used: Sequence[str]) -> Iterator[list[str]]:
    """Yield the commands for the grants that the host lacks."""
    from edgek.api.grant import HOST_NETWORK, LOWEST_PORT
    from edgek.api.podspec.devices import ALWAYS_REFUSED, is_device
    from edgek.projects.compose import needs

    yield from _folder_commands(found)
    granted = found["granted"]
    pods = [needs.pod_of(doc) for doc in docs]
    port = min(_host_network_ports(pods), default=_FIRST_HIGH_PORT)
    lacks_port = port < int(granted.get(HOST_NETWORK, {}).get(LOWEST_PORT, _FIRST_HIGH_PORT))
    for grant in sorted(needs.asked_grants(pods)):
        if grant == HOST_NETWORK and lacks_port:
            yield ["edgek", "host", grant, "--lowest-port", str(port)]
        elif grant not in granted:
            yield ["edgek", "host", *grant.split(" ", 1)]
    devices = {path for each in granted.values() for path in shlex.split(each.get("paths", ""))}
    for path in used:
        is_grantable = is_device(path) and not ALWAYS_REFUSED.fullmatch(path)
        if is_grantable and path not in (*found["absent"], *devices):
            yield ["edgek", "host", "device", path]


def _folder_commands(found: Survey) -> Iterator[list[str]]:
    for folder in found["folderGrants"]:
        if folder["close"]:
            yield ["chmod", "o=", folder["close"]]
        trust = ["--trust-edgek"] if folder["risk"] else []
        yield ["edgek", "host", "folder", folder["path"], "--keep-owners", *trust]


def with_only_grants(plan: HomePlan, folders: Collection[str]) -> HomePlan:
    """Return a plan without files that makes the home, and gives only these folders' grants."""
    found = plan.found.copy()
    found["folderGrants"] = [each for each in found["folderGrants"] if each["path"] in folders]
    found["absent"] = []
    commands = list(_folder_commands(found))
    lines = [*_folder_lines(plan.node, found, ""), *grant_lines(found, commands)]
    return plan._replace(found=found, root_commands=commands, lines=lines)


def _host_network_ports(pods: Sequence[Doc]) -> Iterator[int]:
    for pod in (pod for pod in pods if pod.get("hostNetwork")):
        for container in pod["containers"]:
            yield from (port["containerPort"] for port in container.get("ports", ()))


def _folder_lines(node: str, found: Survey, former_owner: str) -> Iterator[str]:
    path, first, owner = found["path"], found["firstMissing"], found["owner"]
    if first:
        above = "" if first == path else f", from {first} down,"
        yield f"The folder {path} is created on {node}{above} and belongs to {owner}."
    written = sorted(name for name, state in found["files"].items() if state != "same")
    if written:
        yield f"{path} on {node} gets the files of the last apply: {', '.join(written)}."
    if written and owner == "root":
        former = f", and not to {former_owner}" if former_owner else ""
        yield f"They belong to root{former}, until you chown them and the new folders."
    for name in (name for name in written if found["files"][name] == "differs"):
        yield f"The {name} that is there differs, and is kept beside it under another name."
    for name in found["absent"]:
        yield f"{_joined(path, name)}, which the project mounts, is not on {node}."


def grant_lines(found: Survey, commands: Sequence[list[str]]) -> Iterator[str]:
    if commands:
        yield "These commands give it its grants there:"
    yield from (f"  sudo {shlex.join(words)}" for words in commands)
    for grant in found["folderGrants"]:
        if grant["close"]:
            yield f"{grant['close']} is closed to other users, so that edgek runs no setuid file."
        if grant["risk"]:
            yield f"{grant['risk']} To go on is to accept that."


def prepare(target: HomeHost, plan: HomePlan, client: Client | None = None) -> list[str]:
    """Carry out a plan, and return lines on the files that were kept aside. Raises Failure.

    With a `client`, wait until the node has taken up the grants. It can be repeated."""
    from edgek.procedures.hosts.ssh import EDGEK

    kept = ask(target, "write", plan.request)["keptAside"]
    for words in plan.root_commands:
        assert target.host is not None  # A host without grants needs no commands.
        program = EDGEK if words[0] == "edgek" else words[0]
        if not target.host.show(program, *words[1:], say=target.host.console.note):
            message = f"`sudo {shlex.join(words)}` failed on {plan.node}"
            raise Failure(message, "correct what it says above, and run the command again")
    if client is not None and plan.found["givesGrants"]:
        _wait_for_grants(client, plan.node, set(ask(target, "survey", plan.request)["granted"]))
    return [
        f"The former {_joined(plan.path, name)} on {plan.node} is kept as {aside}."
        for name, aside in kept.items()
    ]


def _wait_for_grants(client: Client, node: str, granted: set[str]) -> None:
    """Wait until the node's status has the grants that root has recorded. Raises Failure."""
    _wait_until(client, node, lambda grants: granted <= set(map(str, grants)))


def wait_for_replica_directories(client: Client, node: str, folders: Collection[str]) -> None:
    """Wait until the node knows that these granted folders hold replicas. Raises Failure."""
    from edgek.host.mounts.folders import Folders

    def are_known(grants: Sequence[Grant]) -> bool:
        return set(folders) <= {str(each.path) for each in Folders(grants) if each.has_replicas}

    _wait_until(client, node, are_known)


def _wait_until(client: Client, node: str, is_done: Callable[[Sequence[Grant]], bool]) -> None:
    from edgek.api.grant import Grant

    path = kinds.find("Node").path("", node)
    for found in following.poll(partial(client.get, path), Deadline(GRANT_S)):
        grants = found.get("status", {}).get("grants", ())
        if is_done([Grant(**grant) for grant in grants]):
            return
    message = f"the agent of {node} has not taken up the grants"
    raise Failure(message, "run there: sudo edgek doctor")
