"""The project that an `edgek compose` command line means. Each fact is found on first use."""

from __future__ import annotations

import os
import time
from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Any

from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures.manifests import locating, origin
from edgek.projects.compose.names import dns_name, project_name
from edgek.util.safe_text import ZERO_BYTES

if TYPE_CHECKING:
    from edgek.procedures.manifests.one_project import ProjectChoice
    from edgek.procedures.manifests.reader import Reader
    from edgek.projects.compose.project import Project


class ComposeContext:
    """The global flags, and what follows from them. A verb gets it with `click.pass_obj`."""

    def __init__(self, flags: Mapping[str, Any]) -> None:
        self.given_files: tuple[str, ...] = tuple(flags.get("files") or ())
        self.given_name: str | None = flags.get("project_name")
        self.given_directory: str = flags.get("project_directory") or ""
        self.profiles: tuple[str, ...] = tuple(flags.get("profiles") or ())
        self.env_files: tuple[str, ...] = tuple(flags.get("env_files") or _env_files_by_variable())
        self.dry_run = bool(flags.get("dry_run"))
        self.trust_files = bool(flags.get("trust_files"))
        self.compatibility = bool(flags.get("compatibility"))
        self.ansi: str = flags.get("ansi") or "auto"
        self.is_quiet = flags.get("progress") == "quiet"
        self.began = time.monotonic()

    @classmethod
    def of_applied(cls, client: Client, namespace: str) -> ComposeContext:
        """Return a project as it was last applied. No file of the current folder counts."""
        record = origin.recorded(client, namespace)
        context = cls({"project_name": record.name, "progress": "quiet"})
        context.client = client
        context.files = []
        context.texts = list(record.files.values())
        context._env_files_in_use = []
        return context

    @cached_property
    def client(self) -> Client:
        return Client()

    @cached_property
    def files(self) -> list[str]:
        """The paths of the Compose files. The list is empty if none was found."""
        if self.given_files:
            return list(self.given_files)
        settings = locating.settings(self._env_files_in(self._base))
        if not settings.get("COMPOSE_FILE"):
            return locating.usual_files(self._base)
        names = settings["COMPOSE_FILE"].split(settings.get("COMPOSE_PATH_SEPARATOR") or ":")
        return [os.path.normpath(os.path.join(self._base, name)) for name in names]

    @cached_property
    def directory(self) -> str:
        """The absolute path of the project's folder."""
        first = self.files[0] if self.files else ""
        is_stream = os.path.exists(first) and not os.path.isfile(first)
        return os.path.abspath(self.given_directory or os.path.dirname("" if is_stream else first))

    @cached_property
    def texts(self) -> list[str]:
        """The text of each Compose file, or "" for a stream or a missing file. Raises OSError."""
        return [locating.text_of(file) for file in self.files]

    @cached_property
    def name(self) -> str:
        """The project's name as Compose has it. Raises Failure."""
        if self.given_name == "":  # An unset shell variable must not choose another project.
            raise Failure("the name after -p is empty", locating.NAME_IT)
        name = self.given_name or self.setting("COMPOSE_PROJECT_NAME")
        for file in () if name else self._env_files_in_use:
            if "\0" in locating.text_of(file):  # It may name another project.
                hint = f"save it as UTF-8, or {locating.NAME_IT}"
                raise Failure(f"read {file}: it has {ZERO_BYTES}", hint)
        name = name or (self._name_by_files() if self.files else self._name_by_folder())
        if not project_name(name) or self.given_name not in (None, project_name(name)):
            hint = "give -p a name of lower-case letters and digits, with - or _ after the first"
            raise Failure(f'invalid project name "{name}"', hint)
        return project_name(name)

    @cached_property
    def namespace(self) -> str:
        """The project's namespace. Raises Failure if the files only share the project's name."""
        namespace = dns_name(self.name)
        if not (self.given_name or os.environ.get("COMPOSE_PROJECT_NAME")):
            origin.check(self._implied())
        return namespace

    def _implied(self) -> origin.Implied:
        start = os.path.abspath(self.given_directory)
        is_above = not self.given_files and os.path.abspath(self._base) != start
        return origin.Implied(
            client=self.client,
            name=self.name,
            directory=self.directory,
            files=self.files,
            texts=self.texts,
            env_files=self.env_files,
            searched_from=start if is_above else "",
        )

    def _name_by_files(self) -> str:
        """Return the `name` in the Compose files, or else the name of the project's folder."""
        for file in self.files:
            if file != "-" and not os.path.exists(file):  # A typing error must choose no project.
                raise Failure(f"open {file}: no such file or directory", locating.NAME_IT)
        if not all(map(os.path.isfile, self.files)) or any(map(locating.may_hide_name, self.texts)):
            return self.load().name
        name = self.substituted(locating.written_name(self.texts))
        return name or os.path.basename(self.directory)

    def _name_by_folder(self) -> str:
        """Return the name of the one project that was applied from a folder without files."""
        names = origin.applied_from(self.client, self.directory)
        if len(names) != 1:
            self._require_files()
        record = origin.recorded(self.client, names[0])
        self.directory = record.folder
        return record.name

    def substituted(self, name: str) -> str:
        """Return a name from the files with its variables replaced. Raises Failure."""
        return locating.substituted(name, self._env_files_in_use)

    def with_values(self, entries: Sequence[str]) -> tuple[str, ...]:
        """Give each bare name in --env options its value from the env files, unless the environment
        has one. Raises Failure."""
        bare = {entry for entry in entries if "=" not in entry and entry not in os.environ}
        known = locating.variables(self._env_files_in_use) if bare and self.files else {}
        filled = {name: f"{name}={known[name]}" for name in bare if name in known}
        if filled:
            self.load()  # Where pods can write the env files, it asks about what those reach.
        return tuple(filled.get(entry, entry) for entry in entries)

    def setting(self, variable: str) -> str:
        """Return a COMPOSE_ variable of the environment or the env files, or ""."""
        return os.environ.get(variable) or self._settings.get(variable, "")

    def is_on(self, variable: str) -> bool:
        """Return whether a COMPOSE_ variable is true."""
        return self.setting(variable).lower() in ("1", "t", "true", "y")

    @cached_property
    def _settings(self) -> Mapping[str, str]:
        return locating.settings(self._env_files_in_use)

    @cached_property
    def _base(self) -> str:
        """The folder in which the usual files, or those of COMPOSE_FILE, are looked up."""
        start = self.given_directory or "."
        if locating.settings(self._env_files_in(start)).get("COMPOSE_FILE"):
            return start
        return os.path.relpath(locating.nearest_folder(start) or start)

    @cached_property
    def _env_files_in_use(self) -> list[str]:
        if self.given_files:
            return self._env_files_in(self.directory)
        return self._env_files_in(self.directory, self._base)

    def _env_files_in(self, *folders: str) -> list[str]:
        """Return the env files that were named, or else the `.env` of each folder."""
        is_disabled = os.environ.get("COMPOSE_DISABLE_ENV_FILE", "").lower() in ("1", "t", "true")
        if self.env_files or is_disabled:
            return list(self.env_files)
        return list(dict.fromkeys(os.path.abspath(f"{folder}/.env") for folder in folders))

    def _require_files(self) -> None:
        if not self.files:
            hint = "go to the project's folder, name its file with -f, or a running project with -p"
            raise Failure("no configuration file provided: not found", hint)

    # --- reading the files ---

    @cached_property
    def reader(self) -> Reader:
        from edgek.cli.reading import plain_reader

        return plain_reader("apply", trust_files=self.trust_files)

    def choice(self, services: Sequence[str] = ()) -> ProjectChoice:
        """Return what to read. The profiles of `services` are enabled too. Raises Failure."""
        from edgek.procedures.manifests.one_project import ProjectChoice

        self._require_files()
        return ProjectChoice(
            reader=self.reader,
            folder=self.directory if self.given_files else self._base,
            files=self.given_files,
            name="" if self.given_name is None else self.name,
            profiles=self.profiles,
            env_files=self.env_files,
            project_directory=self.given_directory,
            services=services,
        )

    def load(self, services: Sequence[str] = ()) -> Project:
        """Return the parsed project. Raises Failure."""
        from edgek.procedures.manifests import one_project

        return one_project.load(self.choice(services))


def _env_files_by_variable() -> list[str]:
    return [file for file in os.environ.get("COMPOSE_ENV_FILES", "").split(",") if file]
