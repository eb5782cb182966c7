"""Checks that a folder is the one that a project came from.

A copied folder, or another of the same name, implies the same project name. So does a file that a
pod has rewritten. A verb in such a folder must not act on the project. A folder that was
moved, or is on another machine, is accepted if its Compose files are those of the last apply.
"""

from __future__ import annotations

import json
import os
import shlex
from binascii import a2b_base64
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from edgek.api.document import Doc
from edgek.client import caller
from edgek.client.failure import Failure, tolerating
from edgek.client.http import Client
from edgek.procedures.manifests import locating
from edgek.projects.compose.names import dns_name, project_name
from edgek.projects.membership import compose_project
from edgek.util.safe_text import decoded

_RECORDS = "/api/v1/namespaces/kube-system/secrets/edgek-project-files-"
_STATUS = "/apis/edgek.dev/v1/status"
_SOURCE = "edgek.dev/compose-source"  # as in `compose/host.py`
_SEPARATE = "for a separate project, put another COMPOSE_PROJECT_NAME in .env"


class ApplyOrigin(NamedTuple):
    """What the record of a project's last apply says (see `api/stored/project_record.py`)."""

    name: str
    folder: str  # "" if it is unknown
    files: dict[str, str]  # the text of each Compose file, by its path


class Implied(NamedTuple):
    """A project that the command line does not name, and the files that its name comes from."""

    client: Client
    name: str
    directory: str
    files: Sequence[str]
    texts: list[str]
    env_files: Sequence[str]
    searched_from: str  # where the search began, if it found the files further up


def recorded(client: Client, namespace: str) -> ApplyOrigin:
    """Fetch a project's origin. It is unknown if there is no record that the client may read."""
    data = get_if_allowed(client, _RECORDS + namespace).get("data", {})
    try:
        index = json.loads(a2b_base64(data["record"]))
        folder = index["folder"]
        texts = {
            path: decoded(a2b_base64(data[f"file-{number}"]), "replace")
            for number, path in enumerate(index["files"])
        }
        files = {os.path.join(folder, f): texts.get(f, "") for f in index["options"]["filename"]}
    except KeyError, TypeError, ValueError:
        return ApplyOrigin(namespace, "", {})
    name = project_name(locating.written_name(files.values()) or os.path.basename(folder))
    return ApplyOrigin(name if dns_name(name) == namespace else namespace, folder, files)


def applied_from(client: Client, start: str, below: str = "") -> list[str]:
    """Return the projects of the nearest folder from `start` upwards that any was applied from.

    The search stops before the folder `below`. Only an administrator gets a result."""
    projects = get_if_allowed(client, "/apis/edgek.dev/v1/projects").get("items", ())
    path = Path(start).resolve()
    for folder in map(str, (path, *path.parents)):
        if folder == below:
            break
        if names := [project["name"] for project in projects if project["folder"] == folder]:
            return names
    return []


def check(implied: Implied) -> None:
    """Raises Failure if the project that the files imply seems to be another one."""
    client = implied.client
    here = os.path.realpath(implied.directory)
    if implied.searched_from:
        for name in applied_from(client, implied.searched_from, below=here):
            message = f"the Compose file of {name} is gone, and that in {here} is another project's"
            raise Failure(message, f"write `edgek compose -p {name}`")
    origin = recorded(client, dns_name(implied.name))
    if not origin.folder:
        _check_by_objects(implied, here)
    elif os.path.realpath(origin.folder) != here and not _has_moved(origin, implied):
        failure = _mismatch(implied, f"was applied from {origin.folder}, not from {here}")
        if node := local_node(client):
            move = how_to_move(dns_name(implied.name), node, here, origin.folder)
            # `up` refuses -p in a copy, and the project's own folder serves every verb.
            failure.hint = f"{move}; {_SEPARATE if os.path.isdir(origin.folder) else failure.hint}"
        raise failure


def local_node(client: Client) -> str:
    """Return the node whose folders this command sees, or ""."""
    return "" if client.remote else str(get_if_allowed(client, _STATUS).get("node", ""))


def how_to_move(namespace: str, node: str, folder: str, home: str) -> str:
    """Return the advice for a project whose files are in another folder than its data."""
    place = shlex.quote(f"{node}:{folder}")
    there = f"run the command in {home}; or, " if os.path.isdir(home) else ""
    return f"{there}to make this its folder, run `edgek project move {namespace} {place}`"


def _has_moved(origin: ApplyOrigin, implied: Implied) -> bool:
    """Return whether this machine has the project's files only in the implied folder."""
    for file in origin.files:
        try:
            os.stat(file)
        except FileNotFoundError:
            continue
        except OSError:
            pass
        return False
    return list(origin.files.values()) == implied.texts


def _check_by_objects(implied: Implied, here: str) -> None:
    """Check a project without a record by its services and by the folders of its data."""
    namespace = dns_name(implied.name)
    workloads = _items(implied, "apis/apps/v1", "deployments")
    own = [doc for doc in workloads if compose_project(doc)]
    pods = [doc["spec"]["template"]["spec"] for doc in own]
    claims = _items(implied, "api/v1", "persistentvolumeclaims")
    paths = [doc["metadata"].get("annotations", {}).get(_SOURCE) for doc in claims]
    paths += [it.get("hostPath", {}).get("path") for pod in pods for it in pod.get("volumes", ())]
    real_paths = [os.path.realpath(path) for path in paths if path]
    if any(Path(path).is_relative_to(here) for path in real_paths):
        return
    for folder in filter(None, map(locating.nearest_folder, real_paths)):
        if dns_name(locating.usual_name(folder)) == namespace:
            raise _mismatch(implied, f"has its data in {folder}, not in {here}")
    others = applied_from(implied.client, here, below=os.path.dirname(here))
    if own and others:
        raise _mismatch(implied, f"may be another project, since {here} is that of {others[0]}")
    if own:
        _check_services(implied, {it["name"] for pod in pods for it in pod["containers"]})
    elif workloads or any(
        _items(implied, "apis/apps/v1", plural) for plural in ("statefulsets", "daemonsets")
    ):
        raise _mismatch(implied, "is a namespace whose workloads are not from a Compose file")
    else:
        for name in others:
            text = f"this command is about {implied.name}, but the folder also runs as -p {name}"
            caller.current.warn(text)


def _check_services(implied: Implied, created: set[str]) -> None:
    """Raises Failure if the files have services, but none of those that were created."""
    if created.isdisjoint(map(dns_name, locating.nested_keys(implied.texts))):
        defined = locating.defined_services(implied.files, implied.env_files)
        if defined and created.isdisjoint(map(dns_name, defined)):
            raise _mismatch(implied, f"has other services: {', '.join(sorted(created))}")


def _mismatch(implied: Implied, fact: str) -> Failure:
    hint = f"if you mean that one, write `edgek compose -p {implied.name}`; {_SEPARATE}"
    return Failure(f"{implied.name} {fact}", hint)


def _items(implied: Implied, api: str, plural: str) -> list[Doc]:
    path = f"/{api}/namespaces/{dns_name(implied.name)}/{plural}"
    return list(get_if_allowed(implied.client, path).get("items", ()))


def get_if_allowed(client: Client, path: str) -> Doc:
    """Fetch a document, or return {} if it is missing or forbidden."""
    with tolerating("NotFound", "Forbidden"):
        return client.get(path)
    return {}
