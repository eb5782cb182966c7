"""Merges a project's Compose files into one document, and follows `include` and `extends`.

In the result, every relative path starts from the folder of the whole project.

An included project also reads its own .env, for the variables that are not set yet. If the
including file defines the same service, its keys are merged over the included ones. With -R and in
git, a project that another includes does not also run by itself.
"""

from __future__ import annotations

import posixpath
import re
from collections import ChainMap
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, NamedTuple

from edgek.api.files import yamltext
from edgek.api.machinery.fields import did_you_mean, item
from edgek.api.machinery.places import FileSpot, Spot, TextError, TextPosition
from edgek.errors import FieldError
from edgek.projects.compose.reading import builds, keys, paths
from edgek.projects.compose.reading.inputs import Inputs
from edgek.projects.compose.reading.parsing import Parser
from edgek.projects.compose.reading.values import Report, Value, merge
from edgek.projects.compose.reading.variables import read_env, substitute
from edgek.util.classes import Factory, evolve, frozen

DEPTH_MAX = 20  # of includes within includes, and of services that extend each other
INCLUDES_MAX = 500  # A file counts each time that it is included.
SECTIONS = ("volumes", "networks", "secrets", "configs")
_USE = dict.fromkeys(("type", "source", "target", "volume"))
_SERVICE = {"extends": None, "profiles": None, "volumes": _USE, "secrets": _USE, "configs": _USE}
_OF_MOUNTS = {  # the keys that decide what is mounted, where None keeps a whole value
    **dict.fromkeys(("name", "include")),
    "services": {"*": _SERVICE},
    "volumes": {"*": dict.fromkeys(("name", "driver_opts"))},
    **{section: {"*": {"file": None}} for section in ("secrets", "configs")},
}


class Document(NamedTuple):
    """One YAML document of a Compose file."""

    file: str
    data: Any
    place: TextPosition
    tags: dict[Spot, str]


class Scope(NamedTuple):
    """What the relative paths and the variables of a file refer to."""

    folder: str  # relative to the project's folder, or absolute
    known: ChainMap[str, str]
    including: tuple[str, ...] = ()  # the files whose `include` led here


class _Origin(NamedTuple):
    """The file in which a service is written."""

    file: str
    scope: Scope
    find: Callable[[Value], Value | None]  # It returns the file's service of that name.


def _only(data: Any, kept: dict[str, Any] | None) -> Any:
    """Return parsed YAML with only the kept keys, so that the others' variables may be unknown."""
    if kept and isinstance(data, list):
        return [_only(each, kept) for each in data]
    if not (kept and isinstance(data, dict)):
        return data
    chosen = (key for key in data if key in kept or "*" in kept)
    return {key: _only(data[key], kept.get("*") or kept[key]) for key in chosen}


@frozen
class Merger:
    """Merges the files of one project. Errors go to the report, and some raise Invalid at once."""

    inputs: Inputs
    folder: str
    interpolates: bool = True
    included: list[str] = Factory(list)  # the files
    # By section and name, the variables of each service, secret or config that was included.
    variables: dict[tuple[str, str], ChainMap[str, str]] = Factory(dict)
    _documents: dict[str, list[Document]] = Factory(dict)

    @property
    def report(self) -> Report:
        return self.inputs.report

    def documents(self, file: str, at: Value | None) -> list[Document]:
        """Return the YAML documents of a Compose file, which is named at `at`."""
        if file not in self._documents:
            errors: list[FieldError] = []
            tags: dict[Spot, str] = {}
            try:
                parsed = list(yamltext.read(self.inputs.definition(file, at), errors, tags=tags))
            except TextError as error:
                parsed = []
                errors.append(error.error)
            self.report.errors.extend(evolve(error, file=file) for error in errors)
            if self.report.only_mounts:
                parsed = [(_only(data, _OF_MOUNTS), place) for data, place in parsed]
            self._documents[file] = [Document(file, data, place, tags) for data, place in parsed]
        return self._documents[file]

    def merged(self, documents: Iterable[Document], scope: Scope) -> dict[str, Value]:
        """Return the top-level keys of these documents, each merged over the earlier ones."""
        result: dict[str, Value] = {}
        for document in documents:
            parser = self._parser(document, scope)
            written = parser.value(document.data, document.place, document.place.spot)
            if scope.including:
                written = written.copy(self.report)  # Unused keys count against the budget too.
            for root in parser.long(keys.PROJECT, written):
                if isinstance(root.data, dict):
                    self._resolve(root, document.file, scope)
                    for key, value in root.data.items():
                        merge(result, key, value)
        return result

    def _parser(self, document: Document, scope: Scope) -> Parser:
        return Parser(document.file, document.tags, scope.known, self.report, self.interpolates)

    def _resolve(self, root: Value, file: str, scope: Scope) -> None:
        """Replace the `include` and each `extends` of one document with what they name."""
        for service in root.entries("services").values():
            builds.expand(service)
        self._rebase(paths.in_document(root), scope)
        for entry in root.items("include"):
            self._include(root, entry, scope._replace(including=(*scope.including, file)))
        root.data.pop("include", None)
        services = root.entries("services")
        origin = _Origin(file, scope, partial(self._service_among, dict(services), file))
        for name, service in services.items():
            services[name] = self._extended(service, origin, [f"{name} in {file}"])

    def _rebase(self, values: Iterable[Value], scope: Scope) -> None:
        """Rewrite paths that start from the scope's folder to start from the project's."""
        if scope.folder != ".":
            for value in values:
                if self.interpolates or not value.data.startswith("$"):
                    value.data = paths.rebased(value.data, scope.folder, self.folder)

    def _named_path(self, at: Value, scope: Scope) -> str:
        """Return a path in `include` or `extends`, from the project's folder. Raises Invalid."""
        path = at.data if isinstance(at.data, str) else ""
        if not self.interpolates:
            path = substitute(path, scope.known, at, self.report)
        if not path or re.search("[\0\ud800-\udfff]", path):
            self.report.fail(at, "expected a path")
        if paths.is_remote(path):
            self.report.fail(at, "only local files are read", "download it into the project")
        return posixpath.normpath(posixpath.join(scope.folder, path))

    def in_tree(self, path: str) -> str:
        """Return the path by which a file is read, given its path from the project's folder."""
        return posixpath.normpath(posixpath.join(self.folder, path))

    def _scope_in(self, folder: str, outer: Scope) -> Scope:
        """Return the scope of another folder. Variables that it gains do not replace `outer`'s."""
        own, environment, of_project, *of_includes = outer.known.maps
        if "PWD" not in environment and of_project.get("PWD") == ".":
            own = {
                **own,
                "PWD": "./" + posixpath.relpath(self.folder or ".", self.in_tree(folder)),
            }
        known = ChainMap(own, environment, of_project, *of_includes, {})
        return Scope(folder or ".", known, outer.including)

    # --- include ---------------------------------------------------------------------------------

    def _include(self, root: Value, entry: Value, outer: Scope) -> None:
        """Add the project of one entry of `include` to a document, whose own values win."""
        self.report.check()  # A refused key is missing from the entry.
        if not entry.items("path"):
            self.report.fail(entry, "expected the path of a Compose file")
        documents = [doc for at in entry.items("path") for doc in self._read_included(at, outer)]
        self.report.check()
        scope = self._scope_of_include(entry, outer)
        project = Value(self.merged(documents, scope), entry.spot)
        if "x-edgek" in project.data:
            message = "an included file cannot have settings for the whole project"
            self.report.refuse(project.data["x-edgek"], message, "move them into its services")
        for service in project.entries("services").values():
            builds.default_context(service, paths.rebased(".", scope.folder, self.folder))
        for section in ("services", *SECTIONS):
            values = project.entries(section)
            for name in values:
                self.variables.setdefault((section, name), scope.known)
            for name, own in root.entries(section).items():
                if name not in values or values[name].plain() != own.plain():
                    merge(values, name, own)
            if values:
                root.data.setdefault(section, root.made({})).data = values

    def _read_included(self, at: Value, outer: Scope) -> list[Document]:
        """Read an included file. Raises Invalid for a cycle, or if there are too many."""
        file = self.in_tree(self._named_path(at, outer))
        self.included.append(file)
        if posixpath.abspath(file) in map(posixpath.abspath, outer.including):
            cycle = " -> ".join((*outer.including, file))
            self.report.fail(at, f"a cycle of includes: {cycle}", "remove one")
        if len(outer.including) > DEPTH_MAX:
            self.report.fail(at, f"more than {DEPTH_MAX} nested includes", "look for a cycle")
        if len(self.included) > INCLUDES_MAX:
            self.report.fail(at, f"more than {INCLUDES_MAX} includes", "include each file once")
        return self.documents(file, at)

    def _scope_of_include(self, entry: Value, outer: Scope) -> Scope:
        """Return the folder of an included project, with the variables of its env files."""
        if entry.get("project_directory"):
            folder = self._named_path(entry.data["project_directory"], outer)
        else:
            folder = posixpath.dirname(self._named_path(entry.items("path")[0], outer))
        scope = self._scope_in(folder, outer)
        named = {self._named_path(at, outer): at for at in entry.items("env_file")}
        env_files = named or {posixpath.join(folder, ".env"): entry}
        for path, at in env_files.items():
            if path != "/dev/null":
                file = self.in_tree(path)
                text = self.inputs.definition(file, at, required=bool(named))
                read_env(text, file, scope.known, self.report)
        return scope

    # --- extends ---------------------------------------------------------------------------------

    def _extended(self, service: Value, origin: _Origin, chain: Sequence[str]) -> Value:
        """Return a service merged over the one that it extends. `chain` describes the way here."""
        extends = service.entries("extends")
        if "service" not in extends:
            return service
        name = extends["service"]
        if "file" in extends:
            path = self._named_path(extends["file"], origin.scope)
            scope = self._scope_in(posixpath.dirname(path), origin.scope)
            file = self.in_tree(path)
            self.documents(file, extends["file"])
            self.report.check()
            origin = _Origin(file, scope, partial(self._service_in, file, scope))
        if not self.interpolates:
            name = name.made(substitute(name.data, origin.scope.known, name, self.report))
        chain = [*chain, f"{name.data} in {origin.file}"]
        if chain[-1] in chain[:-1]:
            self.report.fail(name, f"a cycle of `extends`: {' -> '.join(chain)}", "remove one")
        if len(chain) > DEPTH_MAX:
            self.report.fail(name, f"more than {DEPTH_MAX} services extend each other")
        base = origin.find(name)
        if base is None:
            return service
        values = self._extended(base, origin, chain).copy(self.report).data
        for key, value in service.copy(self.report).data.items():
            if key != "extends":
                merge(values, key, value)
        return evolve(service, data=values)

    def _service_among(self, services: dict[str, Value], file: str, name: Value) -> Value | None:
        """Return the named one of a file's services, or report that there is none."""
        service = services.get(name.data)
        if service is None or not isinstance(service.data, dict):
            hint = did_you_mean(name.data, services.keys() - {name.data})
            self.report.refuse(name, f"{file} has no service {name.data[:80]!r}", hint)
            return None
        return service

    def _service_in(self, file: str, scope: Scope, name: Value) -> Value | None:
        """Parse the named service of an extended file. The rest of that file is not checked."""
        services: dict[str, Value] = {}
        for document in self._documents[file]:
            written = document.data.get("services") if isinstance(document.data, dict) else None
            if not isinstance(written, dict):
                continue
            _, section = document.place.keys["services"]
            if name.data not in written:  # The other names are for the hint.
                services = dict.fromkeys(written, Value(None, FileSpot((1, 1), file))) | services
                continue
            spot, place = section.keys[name.data]
            parser = self._parser(document, scope)
            value = parser.value(written[name.data], place, spot, item("services", name.data))
            for service in parser.long(keys.PROJECT["services"]["*"], value):
                builds.expand(service)
                self._rebase(paths.in_service(service), scope)
                merge(services, name.data, service)
        self.report.check()
        return self._service_among(services, file, name)
