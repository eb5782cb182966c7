"""Chooses a project's Compose files and env files, by the COMPOSE_ variables as Docker does.

A warning about such a variable has the variable's name as its path.
"""

from __future__ import annotations

import posixpath
from collections import ChainMap
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from edgek.api.machinery.places import FileSpot
from edgek.errors import Invalid
from edgek.projects.compose.names import VARIABLE_PREFIX, files_in
from edgek.projects.compose.project import Tree
from edgek.projects.compose.reading.inputs import Inputs
from edgek.projects.compose.reading.values import Report, Value
from edgek.projects.compose.reading.variables import read_env
from edgek.util.classes import Factory, frozen

FILE = "COMPOSE_FILE"
_SEPARATOR = "COMPOSE_PATH_SEPARATOR"
_ENV_FILES = "COMPOSE_ENV_FILES"
_DISABLE = "COMPOSE_DISABLE_ENV_FILE"
ORPHANS = "COMPOSE_REMOVE_ORPHANS"
_TRUE = ("1", "t", "T", "true", "True", "TRUE")
_FALSE = ("0", "f", "F", "false", "False", "FALSE")


class ReadRequest(NamedTuple):
    """What the project is read from. With a `folder`, the `files` are only its usual ones."""

    files: Sequence[str]
    env_files: Sequence[str] = ()
    folder: str = ""
    project_directory: str = ""  # instead of the folder of the first file


class Selection(NamedTuple):
    files: Sequence[str]
    known: ChainMap[str, str]  # the variables, with those of the env files last
    named_at: Value | None = None  # where COMPOSE_FILE is set, if that chose the files


def select(request: ReadRequest, inputs: Inputs, variables: dict[str, str]) -> Selection:
    """Read the env files and choose the Compose files. Raises Invalid."""
    selector = _Selector(request, inputs, _known(variables))
    selector.read_env_files()
    return selector.choose()


def files_for(request: ReadRequest, tree: Tree, variables: Mapping[str, str]) -> list[str]:
    """Return the Compose files that `select` chooses, or none if it fails."""
    try:
        return list(select(request, Inputs(tree, Report()), dict(variables)).files)
    except Invalid:
        return []


def _known(variables: dict[str, str]) -> ChainMap[str, str]:
    """Return the layers of variables: edgek's own, the environment's, and the env files'."""
    # Without a shell's PWD, the common ${PWD}/data would mount the host's /data.
    # So where PWD is not set, as in the agent, it is the project's folder.
    return ChainMap({}, variables, {"PWD": "."})


@frozen
class _Selector:
    request: ReadRequest
    inputs: Inputs
    known: ChainMap[str, str]
    entries: dict[str, Value] = Factory(dict)  # of the env files

    def path(self, relative: str) -> str:
        """Return the path of a file that is named relative to the project's folder."""
        request = self.request
        folder = request.project_directory or request.folder or posixpath.dirname(request.files[0])
        return posixpath.normpath(posixpath.join(folder, relative))

    def place(self, name: str) -> Value:
        """Return where a variable is set: a line of an env file, or the environment."""
        if name in self.entries and name not in self.known.maps[1]:
            return Value(None, self.entries[name].spot, name)
        return Value(None, FileSpot((1, 1), "<environment>"), name)

    def read(self, file: str, *, required: bool) -> None:
        """Read one env file, and add its variables to the known ones."""
        text = self.inputs.definition(file, required=required)
        self.entries.update(read_env(text, file, self.known, self.inputs.report))

    def _named_env_files(self) -> Sequence[str]:
        """Return the env files that --env-file or else COMPOSE_ENV_FILES names."""
        given = self.known.maps[1]
        if self.request.env_files or _ENV_FILES not in given:
            return self.request.env_files
        names = filter(None, given[_ENV_FILES].split(","))
        return [posixpath.normpath(posixpath.join(self.request.folder, name)) for name in names]

    def _uses_dotenv(self) -> bool:
        """Return whether `.env` is read. Raises Invalid for a bad COMPOSE_DISABLE_ENV_FILE."""
        if self._named_env_files():
            return False
        value = self.known.get(_DISABLE, "false")
        if value not in (*_TRUE, *_FALSE):
            self.inputs.report.fail(self.place(_DISABLE), "expected true or false")
        return value in _FALSE

    def read_env_files(self) -> None:
        """Read the named env files or else `.env`, and warn of settings without effect."""
        report = self.inputs.report
        for file in self._named_env_files():
            self.read(file, required=True)
        if self._uses_dotenv():
            self.read(self.path(".env"), required=False)
            if not self._uses_dotenv():  # It disables itself, but for Compose's own variables.
                own = {k: v.data for k, v in self.entries.items() if k.startswith(VARIABLE_PREFIX)}
                self.known.maps[-1] = {"PWD": ".", **own}
        if _ENV_FILES in self.entries and not self._named_env_files():
            hint = "set it in the environment, or use --env-file"
            report.warn(self.place(_ENV_FILES), "has no effect in .env, as in Docker", hint)
        if self.known.get(ORPHANS) in _TRUE:
            report.warn(self.place(ORPHANS), "has no effect", "use --prune")

    def choose(self) -> Selection:
        """Choose the Compose files, by COMPOSE_FILE if a folder was named. Raises Invalid."""
        report = self.inputs.report
        at = self.place(FILE)
        if FILE not in self.known:
            if not self.request.files:
                report.fail(at, f"is not set, and {self.path('.')} has no compose.yaml")
            return Selection(self.request.files, self.known)
        separator = self.known.get(_SEPARATOR) or ":"
        names = self.known[FILE].split(separator)
        files = [self.path(name) for name in names]
        if not self.request.folder:
            if _absolute_paths(files) != _absolute_paths(self.request.files):
                report.warn(at, "is not used, because a file is named", _name_the_folder(names))
            return Selection(self.request.files, self.known)
        if not all(names):
            report.fail(at, f"expected names of files with {separator!r} between them")
        folder = self.request.project_directory or posixpath.dirname(files[0])
        beside = posixpath.join(folder, ".env")
        is_another = posixpath.abspath(beside) != posixpath.abspath(self.path(".env"))
        if is_another and self._uses_dotenv():
            self.known.maps.append({})  # The variables that are already known win.
            self.read(beside, required=False)
        return Selection(files, self.known, at)


def _absolute_paths(files: Sequence[str]) -> list[str]:
    return [posixpath.abspath(file) for file in files]


def _name_the_folder(names: Sequence[str]) -> str:
    """Return the hint for a COMPOSE_FILE that is ignored because a file was named."""
    hint = "name the project's folder instead"
    if files_in([posixpath.normpath(name) for name in names]):
        return hint
    return f"{hint}; in the manifests folder, one of its files must be called compose.yaml"
