"""Checks that a folder is the one that a project came from.

A copied folder, or another of the same name, implies the same project name. So does a file that a
pod has rewritten. A verb in such a folder must not act on the project.
"""

from __future__ import annotations

import json
import os
from binascii import a2b_base64
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from edgek.cli.client.http import Client, warn
from edgek.cli.compose import locating, services
from edgek.cli.compose.context import Context
from edgek.cli.failure import Failure
from edgek.compose.names import dns_name, project_name
from edgek.document import Doc

_RECORDS = "/api/v1/namespaces/kube-system/secrets/edgek-project-files-"
_SOURCE = "edgek.dev/compose-source"  # as in `compose/host.py`


class Origin(NamedTuple):
    """What the record of a project's last apply says (see `api/project_record.py`)."""

    name: str
    folder: str  # "" if it is unknown
    files: dict[str, str]  # the text of each Compose file, by its path


def recorded(client: Client, namespace: str) -> Origin:
    """Fetch a project's origin. It is unknown if there is no record that the client may read."""
    data = _get_if_allowed(client, _RECORDS + namespace).get("data", {})
    try:
        index = json.loads(a2b_base64(data["record"]))
        folder = index["folder"]
        texts = {
            path: a2b_base64(data[f"file-{number}"]).decode("utf-8-sig", "replace")
            for number, path in enumerate(index["files"])
        }
        files = {os.path.join(folder, f): texts.get(f, "") for f in index["options"]["filename"]}
    except (KeyError, TypeError, ValueError):
        return Origin(namespace, "", {})
    name = project_name(locating.written_name(files.values()) or os.path.basename(folder))
    return Origin(name if dns_name(name) == namespace else namespace, folder, files)


def applied_from(client: Client, start: str, below: str = "") -> list[str]:
    """Return the projects of the nearest folder from `start` upwards that any was applied from.

    The search stops before the folder `below`. Only an administrator gets a result."""
    projects = _get_if_allowed(client, "/apis/edgek.dev/v1/projects").get("items", ())
    path = Path(start).resolve()
    for folder in map(str, (path, *path.parents)):
        if folder == below:
            break
        if names := [project["name"] for project in projects if project["folder"] == folder]:
            return names
    return []


def check(context: Context) -> None:
    """Raises Failure if the project that the context's files imply seems to be another one."""
    client = context.client
    here = os.path.realpath(context.directory)
    if context.is_found_above:
        for name in applied_from(client, context.given_directory or ".", below=here):
            message = f"the Compose file of {name} is gone, and that in {here} is another project's"
            raise Failure(message, f"write `edgek compose -p {name}`")
    origin = recorded(client, dns_name(context.name))
    if not origin.folder:
        _check_by_objects(context, here)
    elif os.path.realpath(origin.folder) != here and not _has_moved(origin, context):
        raise _mismatch(context, f"was applied from {origin.folder}, not from {here}")


def _has_moved(origin: Origin, context: Context) -> bool:
    """Return whether this machine has the project's files only in the context's folder."""
    for file in origin.files:
        try:
            os.stat(file)
        except FileNotFoundError:
            continue
        except OSError:
            pass
        return False
    return list(origin.files.values()) == context.texts


def _check_by_objects(context: Context, here: str) -> None:
    """Check a project without a record by its services and by the folders of its data."""
    namespace = dns_name(context.name)
    workloads = _items(context, "apis/apps/v1", "deployments")
    own = [doc for doc in workloads if services.PROJECT in doc["metadata"].get("labels", {})]
    pods = [doc["spec"]["template"]["spec"] for doc in own]
    claims = _items(context, "api/v1", "persistentvolumeclaims")
    paths = [doc["metadata"].get("annotations", {}).get(_SOURCE) for doc in claims]
    paths += [it.get("hostPath", {}).get("path") for pod in pods for it in pod.get("volumes", ())]
    real_paths = [os.path.realpath(path) for path in paths if path]
    if any(Path(path).is_relative_to(here) for path in real_paths):
        return
    for folder in filter(None, map(locating.nearest_folder, real_paths)):
        if _namespace_of(folder) == namespace:
            raise _mismatch(context, f"has its data in {folder}, not in {here}")
    if own:
        _check_services(context, {it["name"] for pod in pods for it in pod["containers"]})
    elif workloads or any(
        _items(context, "apis/apps/v1", plural) for plural in ("statefulsets", "daemonsets")
    ):
        raise _mismatch(context, "is a namespace whose workloads are not from a Compose file")
    else:
        for name in applied_from(context.client, here, below=os.path.dirname(here)):
            warn(f"this command is about {context.name}, but the folder also runs as -p {name}")


def _check_services(context: Context, created: set[str]) -> None:
    """Raises Failure if the files have services, but none of those that were created."""
    if created.isdisjoint(map(dns_name, locating.nested_keys(context.texts))):
        defined = services.defined(context)
        if defined and created.isdisjoint(map(dns_name, defined)):
            raise _mismatch(context, f"has other services: {', '.join(sorted(created))}")


def _namespace_of(folder: str) -> str:
    """Return the namespace that a folder's files imply, or "" if they cannot be read."""
    with suppress(Failure, OSError):
        return dns_name(Context({"project_directory": folder}).name)
    return ""


def _mismatch(context: Context, fact: str) -> Failure:
    hint = (
        f"if you mean that one, write `edgek compose -p {context.name}`; "
        "for a separate project, put another COMPOSE_PROJECT_NAME in .env"
    )
    return Failure(f"{context.name} {fact}", hint)


def _items(context: Context, api: str, plural: str) -> list[Doc]:
    path = f"/{api}/namespaces/{dns_name(context.name)}/{plural}"
    return list(_get_if_allowed(context.client, path).get("items", ()))


def _get_if_allowed(client: Client, path: str) -> Doc:
    """Fetch a document, or return {} if it is missing or forbidden."""
    try:
        return client.get(path)
    except Failure as failure:
        if failure.reason not in ("NotFound", "Forbidden"):
            raise
        return {}
