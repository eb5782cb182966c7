"""Turns a project's record into the files of a new home. The functions are pure.

The last apply may have had -p, -f, --profile or variables of the shell, and the folder may get
another name. Those go into the env file as Compose's own settings, so that a plain
`edgek compose up -d` means the same project there. What no setting can say is in the command.
"""

from __future__ import annotations

import posixpath
import re
import shlex
from collections import ChainMap
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from edgek.api.stored import project_record
from edgek.api.stored.project_record import ProjectRecord
from edgek.errors import FieldError, Invalid
from edgek.projects.compose.names import VARIABLE_PREFIX, Purpose, dns_name, files_in, project_name
from edgek.projects.compose.project import Project
from edgek.projects.compose.reading import loading
from edgek.projects.compose.reading.values import Report
from edgek.projects.compose.reading.variables import PLACEHOLDER, read_env
from edgek.util.classes import evolve
from edgek.util.safe_text import decoded

DOTENV = ".env"
_REMARK = "# Added by edgek, so that this folder means the project as it was last applied.\n"
_OF_LOGINS = frozenset({"HOME", "USER", "LOGNAME", "PATH", "SHELL"})  # A shell's own values win.
_WHY_LEFT_OUT = {
    project_record.TOO_LARGE: "it was too large to record",
    project_record.OUTSIDE: "it was outside the project's folder",
    project_record.UNREADABLE: "it could not be read",
    project_record.IN_OBJECT: "a Secret or ConfigMap of the project has its content",
}


class HomeFiles(NamedTuple):
    files: dict[str, bytes]  # by their paths in the folder
    command: str  # It applies the project from there.
    notes: list[str]
    needs_flags: bool  # A plain `edgek compose up -d` would mean another project.


class _Tree(NamedTuple):
    files: Mapping[str, bytes]  # by absolute path

    def read(self, path: str) -> bytes | None:
        return self.files.get(path)

    def names(self, path: str) -> None:
        return None

    def executable(self, path: str) -> bool:
        return False


def load(
    record: ProjectRecord, folder: str, name: str = "", profiles: Sequence[str] = ()
) -> Project:
    """Load the name and the mounts of the recorded files, as if they were in `folder`.

    An env file that is not recorded may set any variable, so each gets a placeholder from it.
    Raises Invalid."""

    def whole(file: str) -> str:
        return posixpath.normpath(posixpath.join(folder, file))

    def require_recorded(file: str) -> None:
        reason = record.left_out.get(posixpath.relpath(file, folder))
        if reason and file not in env_files and not file.endswith(DOTENV):
            message = f"it is not recorded, since {_WHY_LEFT_OUT.get(reason, reason)}"
            hint = "keep it as an ordinary, small file in the project's folder"
            raise Invalid(f"read {file}", (FieldError("", message, hint, file),))

    env_files = [whole(file) for file in record.options.get("env-file", ())]
    texts = "\n".join(decoded(content, "replace") for content in record.files.values())
    names = {*re.findall(r"\$\{?([A-Za-z_]\w*)", texts, re.ASCII)}
    unknown = "".join(f"{name}={PLACEHOLDER.format('unrecorded', name)}\n" for name in names)
    files = {**dict.fromkeys(record.left_out, unknown.encode()), **record.files}
    was_in = record.variables.get("PWD", "")  # It may be the folder, by way of a link.
    stays = folder == record.folder and posixpath.basename(was_in) != posixpath.basename(folder)
    return loading.load(
        [whole(file) for file in record.options.get("filename") or files_in(record.files)],
        _Tree({whole(file): content for file, content in files.items()}),
        {**record.variables, "PWD": was_in if was_in and stays else folder},
        name=name,
        profiles=profiles or record.options.get("profile", ()),
        env_files=env_files,
        without=record.options.get("without", ()),
        project_directory=folder,
        purpose=Purpose.SHOW,
        only_mounts=True,
        on_definition=require_recorded,
    )


def at(record: ProjectRecord, path: str) -> HomeFiles:
    """Return what a home at `path` gets."""
    files = dict(record.files)
    env_files = list(record.options.get("env-file", ()))
    holder = env_files[-1] if env_files and env_files[-1] in files else DOTENV
    known = _variables(files, env_files or [DOTENV])
    settings = _settings(record, path, known) if files else {}
    notes = [] if files else ["The project's own files are not recorded, so bring them yourself."]
    if settings:
        files[holder] = _with_settings(files.get(holder, b""), settings)
        notes.append(f"{holder} gains {', '.join(settings)}, to mean the same project.")
        if env_files and holder not in env_files:
            env_files.append(holder)
    for name in sorted(_OF_LOGINS & record.variables.keys()):
        notes.append(f"The files use ${name}, which was {record.variables[name]} before.")
    for name, reason in sorted(record.left_out.items()):
        notes.append(f"{name} is not written: {_WHY_LEFT_OUT.get(reason, reason)}.")
    command, needs_flags = _command(record, path, env_files)
    return HomeFiles(files, command, notes, needs_flags)


def shown(files: Mapping[str, bytes]) -> Iterator[str]:
    """Yield the files as lines for a person to check. An env file's values may be secrets, so only
    those of Compose's own settings are shown."""
    for name, content in sorted(files.items()):
        yield f"{name}:"
        report = Report()
        text = decoded(content, "replace")
        entries = read_env(text, name, ChainMap(), report)
        if report.errors or "env" not in posixpath.basename(name) or name.endswith("ml"):
            yield from (f"  | {line}" for line in text.splitlines())
            continue
        for variable, value in entries.items():
            yield f"  | {variable}={value.data if variable.startswith(VARIABLE_PREFIX) else '...'}"


def _variables(files: Mapping[str, bytes], env_files: list[str]) -> ChainMap[str, str]:
    """Return the variables that the env files set."""
    known = ChainMap[str, str]()
    for name in env_files:
        read_env(decoded(files.get(name, b""), "replace"), name, known, Report())
    return known


def _settings(record: ProjectRecord, path: str, known: ChainMap[str, str]) -> dict[str, str]:
    """Return the variables that the env file must gain."""
    settings = {
        name: value
        for name, value in sorted(record.variables.items())
        if name not in {"PWD", *_OF_LOGINS} and not name.startswith(VARIABLE_PREFIX)
        if known.get(name) != value
    }
    name = known.get("COMPOSE_PROJECT_NAME")
    with suppress(Invalid):
        name = load(evolve(record, variables=settings, left_out={}), path).name
    if dns_name(project_name(name or posixpath.basename(path))) != record.project:
        settings["COMPOSE_PROJECT_NAME"] = name_of(record)
    separator = known.get("COMPOSE_PATH_SEPARATOR") or ":"
    chosen = list(record.options.get("filename", ()))
    named = known.get("COMPOSE_FILE", "").split(separator)
    implied = list(map(posixpath.normpath, filter(None, named))) or files_in(record.files)
    if chosen and chosen != implied:
        settings["COMPOSE_FILE"] = separator.join(chosen)
    profiles = sorted({*record.options.get("profile", ())} - {project_record.NO_PROFILE})
    if {*profiles} != {*known.get("COMPOSE_PROFILES", "").replace(",", " ").split()}:
        settings["COMPOSE_PROFILES"] = ",".join(profiles)
    return settings


def name_of(record: ProjectRecord) -> str:
    """Return the project's name as Compose had it, which its images and networks may carry."""
    names = (record.variables.get("COMPOSE_PROJECT_NAME", ""), posixpath.basename(record.folder))
    fitting = (name for name in map(project_name, names) if dns_name(name) == record.project)
    return next(fitting, record.project)


def _with_settings(content: bytes, settings: Mapping[str, str]) -> bytes:
    """Return an env file with the settings. They come first, so that its lines can refer to them,
    and also last if it has other values for them."""
    text = decoded(content, "replace")
    own = read_env(text, "", ChainMap(), Report())
    first = env_lines(settings, _REMARK)
    last = env_lines({name: value for name, value in settings.items() if name in own}, _REMARK)
    return b"\n".join(filter(None, (first, text.encode(), last)))


def env_lines(settings: Mapping[str, str], remark: str = "") -> bytes:
    escapes = str.maketrans({"\\": r"\\", '"': r"\"", "$": r"\$", "\n": r"\n", "\r": r"\r"})
    lines = "".join(f'{name}="{value.translate(escapes)}"\n' for name, value in settings.items())
    return (remark + lines).encode(errors="surrogateescape") if lines else b""


def _command(record: ProjectRecord, path: str, env_files: list[str]) -> tuple[str, bool]:
    """Return the command that applies the project, and whether it has flags."""
    flags = [word for name in env_files for word in ("--env-file", name)]
    if without := record.options.get("without"):
        flags += [word for name in without for word in ("--without", name)]
        words = ["edgek", "apply", "-f", ".", *flags]
    else:
        flags += ["--project-directory", "."] if record.options.get("project-directory") else []
        words = ["edgek", "compose", *flags, "up", "-d"]
    return f"cd {shlex.quote(path)} && {shlex.join(words)}", bool(flags)
