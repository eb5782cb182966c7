"""Reads the Compose projects on a command line, with the command's options and variables."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO

import click

from edgek.api.files.documents import Written
from edgek.cli.client import destination
from edgek.cli.client.http import Client
from edgek.cli.failure import Failure
from edgek.cli.manifests import trust
from edgek.compose.names import files_in
from edgek.errors import FieldError, Invalid
from edgek.sources import find, objects
from edgek.sources.tree import Tree

if TYPE_CHECKING:
    from edgek.api.project_record import ProjectRecord
    from edgek.compose.host import Host, Ungranted

# The node that these verbs assume. What `validate` makes is not shown, so any name will do.
_WITHOUT_AGENT = {"validate": "this-host", "render": "", "convert": ""}
_DOCKER = "/var/run/docker.sock"
_STATUS = "/apis/edgek.dev/v1/status"


class _Files(Tree):
    """Reads each file once, because it may be a pipe and errors take a second pass."""

    def __init__(self, opener: Callable[[str], BinaryIO]) -> None:
        super().__init__(opener=opener)
        self.known: dict[str, bytes | None] = {}

    def read(self, path: str) -> bytes | None:
        if path not in self.known:
            self.known[path] = super().read(path)
        return self.known[path]


def _check_merge(files: Sequence[str]) -> None:
    """Docker merges all files, but in edgek `-f a/compose.yaml -f b/compose.yaml` reads like two
    projects. Raises Failure in that case."""
    whole = [file for file in files if files_in([os.path.basename(file)])]
    if len(set(map(os.path.dirname, whole))) > 1:
        hint = "name their folders for separate projects, or add -p NAME to merge them"
        raise Failure(f"{whole[0]} and {whole[-1]} may be one project or two", hint)


def read(file: str, content: Callable[[str], bytes], warnings: list[FieldError]) -> list[Written]:
    """Read a project's folder, or its first file and those merged into it. Raises Invalid or
    Failure."""
    ctx = click.get_current_context()
    meta, name = ctx.meta, _name(ctx)
    if (first := meta.setdefault("edgek.compose", file)) != file and name:
        raise Failure(f"{first} and {file} cannot both be {name}", "name one project at a time")
    consent = trust.of_project(_folder_of(file))
    consent.allow_named([*meta["edgek.merged"], *meta.get("edgek.env_file", ())])
    tree = meta.setdefault("edgek.trees", {}).setdefault(file, _Files(consent.guard.open))
    pipes = (name for name in meta.get("edgek.env_file", ()) if Path(name).is_fifo())
    tree.known |= {pipe: content(pipe) for pipe in pipes}
    if os.path.isdir(file):
        files = find.compose_files_in(file)
    else:
        files = meta["edgek.merged"] if file in meta["edgek.merged"] else [file]
        if not name:
            _check_merge(files)
        # A stream counts as a file of the current folder.
        streams = {f: f"<{os.path.basename(f)}>" for f in files if not os.path.isfile(f)}
        streams |= {"-": "<stdin>"} if "-" in files else {}
        tree.known |= {shown: content(each) for each, shown in streams.items()}
        files = [streams.get(each, each) for each in files]
        folder = os.path.dirname(file) or "."
        usual = find.compose_files_in(folder) if os.access(folder, os.R_OK) else []
        if len(usual) > 1 and list(map(os.path.normpath, files)) == usual[:1]:
            hint = f"name the folder, as in -f {folder}"
            warnings.append(FieldError("", f"{usual[1]} is not read", hint))
    node = _WITHOUT_AGENT.get(ctx.command.name or "")
    node = local_node() if node is None else node
    if ctx.command.name == "convert":  # Its result must not take a service away from its files.
        with suppress(Failure):
            node = local_node()
    verb = ctx.command.name
    asks = verb not in (*_WITHOUT_AGENT, "delete") or (verb == "convert" and node)
    options = objects.Options(
        name=name,
        variables=os.environ,
        profiles=meta.get("edgek.profile", ()),
        env_files=meta.get("edgek.env_file", ()),
        without=meta.get("edgek.without", ()),
        node=node,
        host_paths=bool(node) or ctx.command.name in _WITHOUT_AGENT,
        survey=partial(_survey, node) if asks else None,
        warns=verb != "delete",
        on_definition=consent.guard.note_definition,
        on_record=_note_record if verb == "apply" else None,
    )
    try:
        project = objects.load(files, tree, options, file if os.path.isdir(file) else "")
        found = objects.translated(project, tree, warnings, options, ungranted())
    except Invalid:
        consent.settle()  # An error may quote a file.
        raise
    is_named = bool(name or os.environ.get("COMPOSE_PROJECT_NAME"))
    consent.check_project(project, [it.value for it in found], is_named=is_named)
    if asks and node:
        _check_home(found)
    if verb == "apply" and node and os.access(_DOCKER, os.W_OK):
        from edgek.cli.adopt import docker

        host = surveyed()[found[0].value["metadata"]["name"]]
        docker.refuse_its_data(project.folder, is_new=not (host.claims or host.runs))
    return found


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


def _survey(node: str, project: str) -> Host:
    from edgek.cli.manifests import survey

    if project not in surveyed():
        ctx = click.get_current_context()
        pulls = ctx.command.name == "apply" and not ctx.params["dry_run"]
        surveyed()[project] = survey.host(Client(), node, project, pulls=pulls)
    return surveyed()[project]


def surveyed() -> dict[str, Host]:
    """What this command has learned about each project that it read."""
    found: dict[str, Host] = click.get_current_context().meta.setdefault("edgek.hosts", {})
    return found


def ungranted() -> dict[str, Ungranted]:
    """Return the paths that lack a grant, for each project that this command has read."""
    paths: dict[str, Ungranted] = click.get_current_context().meta.setdefault("edgek.ungranted", {})
    return paths


def records() -> dict[str, dict[str, str]]:
    """Return the encoded record of the own files of each project that this apply has read."""
    meta = click.get_current_context().meta
    encoded: dict[str, dict[str, str]] = meta.setdefault("edgek.project_records", {})
    return encoded


def _note_record(record: ProjectRecord) -> None:
    from edgek.api import project_record

    records()[record.project] = project_record.encode(record)


def _name(ctx: click.Context) -> str:
    """A project is a namespace, so -n names it too. A default namespace does not."""
    names = {ctx.meta.get("edgek.project_name")}
    if ctx.get_parameter_source("namespace") == click.core.ParameterSource.COMMANDLINE:
        names.add(ctx.params["namespace"])
    if "" in names or len(names - {None}) > 1:  # An unset shell variable must not choose another.
        raise Failure("expected one name for the project", "give either -p NAME or -n NAME")
    return str(next(filter(None, names), ""))


@cache
def local_node() -> str:
    """The node whose paths this command sees, or "" if the agent is on another machine."""
    status: dict[str, Any] = {} if destination.remote() else Client().get(_STATUS)
    return str(status.get("node", ""))
