"""Finds a project's files, and the names in them, even if the files are broken."""

from __future__ import annotations

import os
import re
from collections import ChainMap
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from edgek.client.failure import Failure
from edgek.projects.compose.names import VARIABLE_PREFIX, files_in, project_name
from edgek.util.safe_text import decoded

NAME_IT = "name the project with -p; `edgek compose ls -a` lists them"
_FILE_BYTES_MAX = 4 << 20
_VALUE = r"[\"']? *: +[\"']?([\w$][^\"'#\r\n]*)"
_NAME = re.compile(rf"^[\"']?name{_VALUE}", re.M)
_CONTAINER_NAME = re.compile(r"\bcontainer_name[\"']? *: +[\"']?((?:\$\{[^\s\"',]*\}|[\w$.-])+)")
_NESTED_KEY = re.compile(r"^( +)[\"']?([\w.-]+)[\"']? *:", re.M)
# A `name` with an anchor or on several lines, a merge key, or a document that is JSON or indented
_UNUSUAL = re.compile(
    r"^[\"']?name[\"']? *:(?! +[\"']?[\w$])|^<<|\A(?: *(?:#.*|---\r?|\r)?\n)*(?:\{| +[^\s#])", re.M
)


def text_of(file: str) -> str:
    """Return the text of a regular file, or "" if there is none. Raises OSError."""
    if not os.path.isfile(file):
        return ""
    with open(file, "rb") as opened:
        return decoded(opened.read(_FILE_BYTES_MAX), "replace")


def usual_files(folder: str) -> list[str]:
    """Return the paths of a folder's Compose file and override file, as far as they exist."""
    names = os.listdir(folder) if os.access(f"{folder}/", os.R_OK) else []
    return [os.path.normpath(os.path.join(folder, name)) for name in files_in(names)]


def nearest_folder(start: str) -> str:
    """Return the first folder from `start` upwards that has a Compose file, or ""."""
    path = Path(os.path.abspath(start))
    for folder in map(str, (path, *path.parents)):
        if usual_files(folder):
            return folder
    return ""


def variables(env_files: Sequence[str]) -> Mapping[str, str]:
    """Return the variables of the environment and, below them, those of the env files."""
    from edgek.projects.compose.reading.values import Report
    from edgek.projects.compose.reading.variables import read_env

    known = ChainMap(dict(os.environ), {})
    for file in env_files:
        read_env(text_of(file), file, known, Report())
    return known


def settings(env_files: Sequence[str]) -> Mapping[str, str]:
    """Return at least the COMPOSE_ variables. Env files without one are not parsed, for speed."""
    if any(VARIABLE_PREFIX in text_of(file) for file in env_files):
        return variables(env_files)
    return os.environ


def written_name(texts: Iterable[str]) -> str:
    """Return the last `name` in the texts of Compose files, or ""."""
    names = [name for text in texts for name in _NAME.findall(text)]
    return names[-1].strip() if names else ""


def usual_name(folder: str) -> str:
    """Return the project name that a folder's usual files imply, or "" if they cannot be read.

    Only broken files are searched, because a restore must work with those too."""
    from edgek.errors import Invalid
    from edgek.projects.compose.reading import loading
    from edgek.sources.tree import Tree

    files, env_files = usual_files(folder), [os.path.join(folder, ".env")]
    with suppress(Invalid):
        return loading.outline(files, Tree(), os.environ, ())[0]
    with suppress(Failure, Invalid, OSError):
        name = settings(env_files).get("COMPOSE_PROJECT_NAME")
        name = name or substituted(written_name(map(text_of, files)), env_files)
        return project_name(name or os.path.basename(folder))
    return ""


def may_hide_name(text: str) -> bool:
    """Return whether a Compose file may have a `name` that only a parser finds."""
    return "name" in text and _UNUSUAL.search(text) is not None


def container_names(texts: Iterable[str]) -> list[str]:
    """Return the values of `container_name` in the texts of Compose files."""
    return [name.strip() for text in texts for name in _CONTAINER_NAME.findall(text)]


def nested_keys(texts: Iterable[str]) -> list[str]:
    """Return the keys below the top level, outermost first. The services are among them."""
    keys = [match for text in texts for match in _NESTED_KEY.finditer(text)]
    return [match[2] for match in sorted(keys, key=lambda match: len(match[1]))]


def substituted(name: str, env_files: Sequence[str]) -> str:
    """Return a name with its variables replaced. Raises Failure."""
    if "$" not in name:
        return name
    from edgek.api.machinery.places import FileSpot
    from edgek.projects.compose.reading.values import Report, Value
    from edgek.projects.compose.reading.variables import substitute

    report = Report()
    name = substitute(name, variables(env_files), Value(None, FileSpot((1, 1), "")), report)
    if report.errors:
        raise Failure(f"the project's name: {report.errors[0].message}", NAME_IT)
    return name


def defined_services(files: Sequence[str], env_files: Sequence[str]) -> list[str]:
    """Return the services of all profiles by parsing the files, or none if those are broken."""
    from edgek.errors import Invalid
    from edgek.projects.compose.reading import loading
    from edgek.sources.tree import Tree

    if files:
        with suppress(Invalid):
            _, outlines = loading.outline(files, Tree(), os.environ, env_files)
            return list(outlines)
    return []
