"""Reads one manifest file, kustomization or Compose project. Bad input raises only Invalid."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from edgek.api.files.documents import Written, plain, read_all
from edgek.api.machinery.places import in_file
from edgek.errors import FieldError
from edgek.projects.compose import names
from edgek.sources import find
from edgek.sources.tree import KUSTOMIZATIONS, Tree, kustomization_in
from edgek.util.classes import evolve

if TYPE_CHECKING:
    from edgek.api.stored.project_record import ProjectRecord
    from edgek.projects.compose.host import Host, Ungranted
    from edgek.projects.compose.project import Project


class ComposeOptions(NamedTuple):
    """How a Compose project is read. The defaults are the agent's."""

    name: str = ""
    default_name: str = ""  # instead of the name of its folder
    variables: Mapping[str, str] = {}
    secret_variables: Collection[str] = ()  # those of `variables` that a Secret has
    profiles: Sequence[str] = ()
    without: Sequence[str] = ()  # services to leave out
    services: Sequence[str] = ()  # Their profiles are enabled too.
    no_deps: bool = False  # The dependencies of `services` are not applied.
    env_files: Sequence[str] = ()
    project_directory: str = ""  # instead of the folder of its first file
    host_paths: bool = False  # Relative bind mounts are paths of `node`.
    node: str = ""
    survey: Callable[[str], Host] | None = None  # It takes the namespace.
    docker_volumes: Mapping[str, str] = {}  # No new claim may take the place of one of these.
    # As `Host.volume_names`, of the projects that were read before. Each project adds its own.
    volumes_read: dict[tuple[str, str], str] | None = None
    purpose: names.Purpose = names.Purpose.RUN
    needs_values: bool = True  # as in `Inputs`
    on_definition: Callable[[str], None] | None = None  # as in `Inputs`
    on_record: Callable[[ProjectRecord], None] | None = None  # It gets the project's own files.
    warns: bool = True  # of how the services would run, and not only of how the files are read


def read(
    path: str, tree: Tree, warnings: list[FieldError], options: ComposeOptions
) -> list[Written]:
    """Reads a result of `find.units`, or a file that the user named."""
    if os.path.basename(path) in KUSTOMIZATIONS:
        path = os.path.dirname(path) or "." if os.path.lexists(path) else path
    if kustomization_in(path):
        from edgek.sources import kustomize

        return kustomize.build(path, tree, warnings)
    if os.path.isdir(path):
        files = find.compose_files_in(path)
        for override in names.OVERRIDES:
            tree.note(os.path.join(path, override))
        return compose(files, tree, warnings, options, path)
    data = tree.needed(path)
    if is_compose(path, data):
        return compose([path], tree, warnings, options)
    found = read_all(data, path, warnings=warnings)
    return [it._replace(place=in_file(it.place, path)) for it in found]


def is_compose(file: str, data: bytes) -> bool:
    named = names.is_compose_name(os.path.basename(file))
    first = next((doc for doc, _ in plain(data, file, [])), None)
    if isinstance(first, dict):
        return names.is_compose(first) or (named and not first.keys() & {"kind", "apiVersion"})
    return named and first is None and b"services" in data  # It has tags, or an error.


def compose(
    files: Sequence[str],
    tree: Tree,
    warnings: list[FieldError],
    options: ComposeOptions,
    folder: str = "",
) -> list[Written]:
    return translated(load(files, tree, options, folder), tree, warnings, options)


def load(files: Sequence[str], tree: Tree, options: ComposeOptions, folder: str) -> Project:
    """Load a Compose project. If its `folder` was named, `files` are the usual ones in that."""
    from edgek.projects.compose import own_files
    from edgek.projects.compose.reading import loading

    project = loading.load(
        files,
        tree,
        options.variables,
        name=options.name,
        profiles=options.profiles,
        default_name=options.default_name,
        env_files=options.env_files,
        without=options.without,
        services=options.services,
        no_deps=options.no_deps,
        folder=folder,
        project_directory=options.project_directory,
        purpose=options.purpose,
        needs_values=options.needs_values,
        secret_variables=options.secret_variables,
        on_definition=options.on_definition,
    )
    if options.on_record:
        options.on_record(own_files.collect(project, tree))
    return project


def translated(
    project: Project,
    tree: Tree,
    warnings: list[FieldError],
    options: ComposeOptions,
    ungranted: dict[str, Ungranted] | None = None,
) -> list[Written]:
    """Return a loaded project's objects. `ungranted` gets an entry for its namespace."""
    from edgek.projects.compose.data import in_docker, volume_names
    from edgek.projects.compose.draft import Site, dns_name
    from edgek.projects.compose.host import Host, Ungranted
    from edgek.projects.compose.translate import translate

    warnings += project.warnings
    host = options.survey(dns_name(project.name)) if options.survey else Host()
    if options.volumes_read and host.volume_names is not None:
        host = evolve(host, volume_names={**options.volumes_read, **host.volume_names})
    folder = os.path.abspath(project.folder) if options.host_paths else None
    site = Site(tree, folder, options.node, host)
    paths = Ungranted()
    if ungranted is not None:
        ungranted[dns_name(project.name)] = paths
    written = translate(project, site, warnings if options.warns else [], paths)
    in_docker.refuse_empty_start(project, host, options.docker_volumes)
    if options.volumes_read is not None:
        options.volumes_read.update(volume_names.of(it.value for it in written))
    return written
