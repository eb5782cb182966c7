"""Reads the Compose projects on a command line, with the command's options and variables."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from edgek.api.files.documents import FILE_BYTES_MAX, Written
from edgek.client import destination
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.reading import open_if_fed
from edgek.errors import FieldError, Invalid
from edgek.procedures.manifests.cached_tree import CachedTree
from edgek.procedures.manifests.read_options import ReadOptions
from edgek.procedures.manifests.reader import Reader
from edgek.projects.compose.names import files_in
from edgek.sources import find, objects

if TYPE_CHECKING:
    from edgek.api.stored.project_record import ProjectRecord
    from edgek.projects.compose.host import Host
    from edgek.projects.compose.project import Project

# The node that these verbs assume. What `validate` makes is not shown, so any name will do.
_WITHOUT_AGENT = {"validate": "this-host", "render": "", "convert": ""}
_STATUS = "/apis/edgek.dev/v1/status"


def _check_merge(files: Sequence[str]) -> None:
    """Docker merges all files, but in edgek `-f a/compose.yaml -f b/compose.yaml` reads like two
    projects. Raises Failure in that case."""
    whole = [file for file in files if files_in([os.path.basename(file)])]
    if len(set(map(os.path.dirname, whole))) > 1:
        hint = "name their folders for separate projects, or add -p NAME to merge them"
        raise Failure(f"{whole[0]} and {whole[-1]} may be one project or two", hint)


def read(reader: Reader, file: str, warnings: list[FieldError]) -> list[Written]:
    """Read a project's folder, or its first file and those merged into it. Raises Invalid or
    Failure."""
    given = reader.options
    name = _name(given)
    if reader.first_project is None:
        reader.first_project = file
    if (first := reader.first_project) != file and name:
        raise Failure(f"{first} and {file} cannot both be {name}", "name one project at a time")
    options = objects.ComposeOptions(
        name=name, profiles=given.profiles, env_files=given.env_files, without=given.without
    )
    if os.path.isdir(file):
        reading = Reading(reader, (), file, options)
    else:
        files = reader.merged_files if file in reader.merged_files else [file]
        if not name:
            _check_merge(files)
        _warn_of_override(files, warnings)
        reading = Reading(reader, files, _folder_of(file), options)
    return reading.translate(reading.load(), warnings, dry_run=given.dry_run)


def _warn_of_override(files: Sequence[str], warnings: list[FieldError]) -> None:
    """Warn if a folder's Compose file is named without the override file beside it."""
    folder = os.path.dirname(files[0]) or "."
    usual = find.compose_files_in(folder) if os.access(folder, os.R_OK) else []
    if len(usual) > 1 and list(map(os.path.normpath, files)) == usual[:1]:
        hint = f"name the folder, as in -f {folder}"
        warnings.append(FieldError("", f"{usual[1]} is not read", hint))


class Reading:
    """Reads one project. Its methods raise Invalid or Failure."""

    def __init__(
        self, reader: Reader, files: Sequence[str], folder: str, options: objects.ComposeOptions
    ) -> None:
        """Prepare to merge `files`, or without any, those that Compose chooses in `folder`."""
        self._reader = reader
        self._verb = reader.trust.verb
        self.consent = reader.trust.of_project(folder)
        self.consent.allow_named([*files, *options.env_files])
        fed = partial(open_if_fed, bytes_max=FILE_BYTES_MAX)
        opener = partial(self.consent.guard.open, opener=fed)
        self.tree = reader.trees.setdefault((folder, *files), CachedTree(opener))
        for file in options.env_files:
            if Path(file).is_fifo():
                self.tree.known[file] = reader.read(file)
        self.files = [self._path_in_tree(file) for file in files] or find.compose_files_in(folder)
        self.named_folder = "" if files else folder
        self.options = options._replace(
            variables=os.environ,
            needs_values=self._verb not in ("delete", "stop", "start"),
            on_definition=self.consent.guard.note_definition,
            on_record=self._note_record if self._verb == "apply" else None,
        )

    def _note_record(self, record: ProjectRecord) -> None:
        from edgek.api.stored import project_record

        self._reader.records[record.project] = project_record.encode(record)

    def _path_in_tree(self, file: str) -> str:
        """Return a named file's path. A stream is read now, as a file of the current folder."""
        if file != "-" and os.path.isfile(file):
            return file
        path = "<stdin>" if file == "-" else f"<{os.path.basename(file)}>"
        self.tree.known[path] = self._reader.read(file)
        return path

    @contextmanager
    def asking_before_errors(self) -> Iterator[None]:
        """Ask any open question about the files that were read, before an error can quote them."""
        try:
            yield
        except Invalid:
            self.consent.settle()
            raise

    def load(self) -> Project:
        """Read and merge the files. Show nothing of the result before `translate` has run."""
        with self.asking_before_errors(), self.tree.with_pipes():
            return objects.load(self.files, self.tree, self.options, self.named_folder)

    def translate(
        self, project: Project, warnings: list[FieldError], *, dry_run: bool
    ) -> list[Written]:
        """Return the project's objects, after any question about what they get of the host."""
        reader, verb = self._reader, self._verb
        node = _WITHOUT_AGENT[verb] if verb in _WITHOUT_AGENT else local_node()
        if verb == "convert":  # Its result must not take a service away from its files.
            with suppress(Failure):
                node = local_node()
        surveys = verb not in (*_WITHOUT_AGENT, "delete") or (verb == "convert" and node)
        pulls = verb == "apply" and not dry_run
        options = self.options._replace(
            node=node,
            host_paths=bool(node) or verb in _WITHOUT_AGENT,
            survey=partial(_survey, reader, node, pulls=pulls) if surveys else None,
            volumes_read=reader.volumes_read,
            warns=verb != "delete",
        )
        with self.asking_before_errors():
            written = objects.translated(project, self.tree, warnings, options, reader.ungranted)
        reader.projects[written[0].value["metadata"]["name"]] = project
        is_named = bool(options.name or os.environ.get("COMPOSE_PROJECT_NAME"))
        self.consent.check_project(project, [it.value for it in written], is_named=is_named)
        if surveys and node:
            _check_home(written)
        if verb == "apply" and node:
            from edgek.procedures.docker import docker

            host = reader.hosts[written[0].value["metadata"]["name"]]
            docker.refuse_second_writer(
                project.folder, project.name, is_new=not (host.claims or host.runs)
            )
        return written


def _folder_of(file: str) -> str:
    if os.path.isfile(file):
        return os.path.dirname(file)
    return file if os.path.isdir(file) else "."


def _check_home(found: Sequence[Written]) -> None:
    """Raises Failure if sudo has turned `~` into root's home, which lacks what is mounted."""
    home = os.path.expanduser(f"~{os.environ.get('SUDO_USER', 'root')}")
    for it in found:
        pod = it.value.get("spec", {}).get("template", {}).get("spec", {})
        for path in (v["hostPath"]["path"] for v in pod.get("volumes", ()) if "hostPath" in v):
            meant = home + path.removeprefix("/root")
            if path.startswith("/root/") and not os.path.exists(path) and os.path.exists(meant):
                hint = 'write `sudo HOME="$HOME" edgek`, or the whole path in the file'
                raise Failure(f"under sudo, `~` is /root: there is no {path}, but {meant}", hint)


def _survey(reader: Reader, node: str, project: str, *, pulls: bool) -> Host:
    from edgek.procedures.manifests import survey

    if project not in reader.hosts:
        console, unneeded = reader.console if pulls else None, reader.unneeded_images
        host = survey.host(
            Client(),
            node,
            project,
            pulls=console,
            unneeded=unneeded,
            unpulled=reader.unpulled_images,
        )
        reader.hosts[project] = host
    return reader.hosts[project]


def _name(options: ReadOptions) -> str:
    """A project is a namespace, so -n names it too. A default namespace does not."""
    names = {options.project_name, options.given_namespace}
    if "" in names or len(names - {None}) > 1:  # An unset shell variable must not choose another.
        raise Failure("expected one name for the project", "give either -p NAME or -n NAME")
    return str(next(filter(None, names), ""))


@cache
def local_node() -> str:
    """The node whose paths this command sees, or "" if the agent is on another machine."""
    status: dict[str, Any] = {} if destination.remote() else Client().get(_STATUS)
    return str(status.get("node", ""))
