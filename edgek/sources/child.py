"""The process that reads one source for the agent. `process.py` is the other side."""

from __future__ import annotations

import os
import pickle
import resource
import sys
from collections.abc import Mapping, Sequence
from functools import partial

from attrs import evolve

from edgek.api.files.documents import Written
from edgek.api.manifest import Manifest, load_written
from edgek.api.stored.project_record import ProjectRecord
from edgek.errors import FieldError, Invalid
from edgek.host.facts import docker_volumes
from edgek.projects.compose.host import Host
from edgek.sources import find, objects
from edgek.sources.tree import Tree, refusal
from edgek.util.limits import text_bytes

# For this process, and again for kustomize. Both share the memory limit of the agent's service.
MEMORY_BYTES_MAX = 256 << 20


def main() -> None:
    root, path, options, namespace, bytes_max, recursive, seconds = pickle.load(sys.stdin.buffer)
    hosts, volumes, ports = pickle.load(sys.stdin.buffer)
    images: dict[str, bool] = {}
    routed: list[str] = []
    if hosts is not None:
        options["survey"] = partial(_host, hosts, volumes, ports, images, routed)
        options["docker_volumes"] = docker_volumes.listed() or {}
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
    resource.setrlimit(resource.RLIMIT_CPU, (seconds, seconds))  # in case the agent dies
    tree, warnings = Tree(root), list[FieldError]()
    manifests: list[Manifest] = []
    errors: tuple[FieldError, ...] = ()
    records: list[ProjectRecord] = []
    definitions: list[str] = []
    units: dict[str, list[str]] = {}
    try:
        os.chdir(root)
        tree.check(path)
        whole = recursive and os.path.isdir(path)
        how = objects.ComposeOptions(
            **options,
            secret_variables=options["variables"].keys(),
            volumes_read={},
            on_record=records.append,
            on_definition=definitions.append,
        )
        names = [path]
        if whole:
            environment = find.Environment(how.variables)
            names = find.units(path, tree, warnings, recursive=True, environment=environment)
        found = _read(path, names, tree, warnings, how, bytes_max)
        manifests = load_written(found, path, namespace=namespace)
        for name in names if whole else ():
            parts = sorted(map(os.path.relpath, find.parts(name, tree)))
            units[os.path.relpath(os.path.realpath(name))] = parts
    except Invalid as error:
        errors = error.errors or (FieldError("", error.message, error.hint),)
    except OSError as error:
        errors = refusal(error.filename or path, str(error.strerror)).errors
    pickle.dump(
        (
            tuple(manifests),
            errors,
            tuple(warnings),
            tree.inputs,
            units,
            images,
            tuple(records),
            tuple(map(os.path.abspath, definitions)),
            tuple(routed),
        ),
        sys.stdout.buffer,
    )


def _host(
    hosts: Mapping[str, Host],
    volumes: Mapping[str, Sequence[str]],
    ports: Mapping[str, Sequence[int]],
    asked: dict[str, bool],
    routed: list[str],
    project: str,
) -> Host:
    """Return a project's state as the agent sent it. The images that it needs go into `asked`,
    and those whose ports it needs into `routed` too."""
    host = hosts.get(project) or hosts[""]

    def volumes_of(image: str, may_pull: bool) -> Sequence[str] | None:
        # A project is read again at each start of the agent, which must not wait for a registry.
        is_wanted = may_pull and image not in host.images
        asked[image] = asked.get(image, False) or is_wanted
        return volumes.get(image)

    def ports_of(image: str, may_pull: bool) -> Sequence[int] | None:
        volumes_of(image, may_pull)
        routed.append(image)
        return ports.get(image)

    return evolve(host, volumes_of=volumes_of, ports_of=ports_of)


def _read(
    path: str,
    units: list[str],
    tree: Tree,
    warnings: list[FieldError],
    options: objects.ComposeOptions,
    bytes_max: int,
) -> list[Written]:
    if path.lower().endswith(".py") and not os.path.isdir(path):
        raise refusal(path, "the agent never runs Python", "use the output of `edgek render`")
    found: list[Written] = []
    errors: list[FieldError] = []
    for unit in units:
        at_root = unit == "." or ("/" not in unit and os.path.isfile(unit))
        own = options if at_root else options._replace(default_name="")
        try:
            more = objects.read(unit, tree, warnings, own)
        except Invalid as error:
            errors += error.errors
            continue
        found += more
        bytes_max -= sum(text_bytes(it.value) for it in more)
        if bytes_max < 0:
            raise refusal(path, "its objects are too large", "split it, or raise body_bytes_max")
    if errors:
        raise Invalid(f"read {path}", tuple(errors))
    if not found:
        raise refusal(path, "it has no objects, which counts as a mistake and deletes nothing")
    return found
