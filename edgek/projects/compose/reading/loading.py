"""Loads a Compose project: merges its files, chooses its services, and reads what they name."""

from __future__ import annotations

import posixpath
import re
from collections import ChainMap
from collections.abc import Callable, Collection, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from typing import Any, NamedTuple

from edgek.api.document import Doc
from edgek.api.machinery.fields import did_you_mean
from edgek.api.machinery.places import FileSpot
from edgek.errors import Invalid
from edgek.projects.compose.dependencies import with_dependencies
from edgek.projects.compose.names import Purpose, project_name
from edgek.projects.compose.project import Project, Tree
from edgek.projects.compose.reading import builds, paths, volumes_from
from edgek.projects.compose.reading.inputs import Inputs
from edgek.projects.compose.reading.merging import SECTIONS, Merger, Scope
from edgek.projects.compose.reading.parsing import drop_reset, drop_unused
from edgek.projects.compose.reading.selection import ReadRequest, Selection, select
from edgek.projects.compose.reading.values import Report, Value
from edgek.projects.compose.reading.variables import note_password, read_env, substitute
from edgek.util.classes import evolve, frozen

DISABLED = "disabled"  # A profile whose services, while it is not chosen, no other waits for.
COMPLETED = "service_completed_successfully"
_TARGETS = {"secrets": "/run/secrets", "configs": "/", "devices": "", "volumes": ""}
# The lists that may have an entry twice.
_REPEATING = ("command", "entrypoint", "gpus", "post_start", "pre_stop", "x-edgek")


class Outline(NamedTuple):
    profiles: Sequence[str] = ()
    awaits: Sequence[str] = ()  # the services that must have ended before it starts


class _Merged(NamedTuple):
    loader: _Loader
    root: Value
    name: str  # of the project


class _Reference(NamedTuple):
    section: str
    name: str
    at: Value


def load(
    files: Sequence[str],
    tree: Tree,
    variables: Mapping[str, str],
    *,
    name: str = "",
    default_name: str = "",
    profiles: Collection[str] = (),
    env_files: Sequence[str] = (),
    without: Collection[str] = (),
    services: Collection[str] = (),
    no_deps: bool = False,
    folder: str = "",
    project_directory: str = "",
    purpose: Purpose = Purpose.RUN,
    needs_values: bool = True,
    only_mounts: bool = False,
    secret_variables: Collection[str] = (),
    on_definition: Callable[[str], None] | None = None,
) -> Project:
    """Load a project. `variables` win over `env_files`, which replace `.env`. Raises Invalid.

    If a `folder` was named, COMPOSE_FILE replaces `files`. `needs_values` and `on_definition` are
    as in `Inputs`, and `only_mounts` in `Report`."""
    given = _Variables(variables)
    report = Report(
        only_mounts=only_mounts, secret_variables=dict.fromkeys(secret_variables, False)
    )
    inputs = Inputs(tree, report, on_definition, needs_values)
    chosen = select(ReadRequest(files, env_files, folder, project_directory), inputs, given)
    loader, root, name = _merged(chosen, inputs, name, default_name, project_directory, purpose)
    defined = root.entries("services")
    built = frozenset(key for key, at in defined.items() if at.get("build"))
    every_profile = {profile for at in defined.values() for profile in at.get("profiles", ())}
    profiles = profiles or re.split("[, ]+", loader.known.get("COMPOSE_PROFILES", ""))
    for service in defined.keys() & services:
        own = defined[service].get("profiles", ())
        if not {*own} & {*profiles}:
            profiles = [*profiles, *own]
    completed_builds = {}
    if purpose is not Purpose.SHOW_WRITTEN:
        completed_builds = loader.complete_builds(defined)
        loader.complete(root, {*profiles}, {*without}, services, no_deps=no_deps)
    dockerfiles = filter(None, map(builds.dockerfile, completed_builds.values()))
    if purpose is not Purpose.RUN:
        paths.make_absolute(root, loader.folder)
    _check_text(root, report)
    report.check()
    once = {evolve(w, path=""): w for w in report.warnings}  # An alias repeats its lines.
    options = {
        "filename": tuple(chosen.files),
        "env-file": tuple(env_files),
        "profile": tuple(sorted(filter(None, profiles))),
        "without": tuple(sorted(without)),
        "project-directory": (".",) if project_directory else (),
    }
    return Project(
        name=name,
        folder=loader.folder,
        file=chosen.files[0],
        doc=root.plain(),
        place=root.place(),
        warnings=tuple(once.values()),
        passwords=report.passwords,
        built=built,
        variables=given.used,
        inputs=tuple(inputs.paths),
        texts=inputs.texts,
        dockerfiles=tuple(sorted({*map(loader.merger.in_tree, dockerfiles)})),
        builds=completed_builds,
        profiles=frozenset(every_profile),
        options=options,
        environment={variable: variables[variable] for variable in given.used},
        defined=frozenset(defined),
    )


def outline(
    files: Sequence[str], tree: Tree, variables: Mapping[str, str], env_files: Sequence[str]
) -> tuple[str, dict[str, Outline]]:
    """Return the project's name and all its services, active or not. Raises Invalid."""
    inputs = Inputs(tree, Report())
    chosen = select(ReadRequest(files, env_files), inputs, dict(variables))
    _, root, name = _merged(chosen, inputs, "", "", "", Purpose.RUN)
    return name, {
        key: Outline(
            [each.data for each in service.items("profiles")],
            [
                k
                for k, on in service.entries("depends_on").items()
                if on.get("condition") == COMPLETED
            ],
        )
        for key, service in root.entries("services").items()
    }


def included_files(request: ReadRequest, tree: Tree, variables: Mapping[str, str]) -> list[str]:
    """Return the files that a project includes, or none if its files cannot be merged."""
    inputs = Inputs(tree, Report())
    try:
        chosen = select(request, inputs, dict(variables))
        if not any("include" in inputs.text(file) for file in chosen.files):
            return []
        return _merged(chosen, inputs, "", "", "", Purpose.RUN).loader.merger.included
    except Invalid:
        return []


class _Variables(dict[str, str]):
    used = frozenset[str]()

    def __getitem__(self, name: str) -> str:
        """Return a variable's value, and note that the project uses the variable."""
        self.used |= {name} & self.keys()
        return super().__getitem__(name)


def _merged(
    chosen: Selection, inputs: Inputs, name: str, default_name: str, folder: str, purpose: Purpose
) -> _Merged:
    """Parse and merge the chosen Compose files, and name the project. Raises Invalid."""
    files, known = chosen.files, chosen.known
    report = inputs.report
    folder = folder or posixpath.dirname(files[0])
    merger = Merger(inputs, folder, interpolates=purpose is not Purpose.SHOW_WRITTEN)
    loader = _Loader(inputs, folder, known, report, merger, purpose)
    root = Value({}, FileSpot((1, 1), files[0]))
    parsed = [each for file in files for each in merger.documents(file, chosen.named_at)]
    report.check()
    mappings = [document.data for document in parsed if isinstance(document.data, dict)]
    written = [doc["name"] for doc in mappings if doc.get("name")]
    name = name or known.get("COMPOSE_PROJECT_NAME", "")
    name = name or substitute(str(written[-1]) if written else "", known, root, Report())
    name = name or default_name or posixpath.basename(posixpath.abspath(folder))
    name = project_name(name)
    known["COMPOSE_PROJECT_NAME"] = name
    root.data = merger.merged(parsed, Scope(".", known))
    services = dict(root.entries("services"))
    drop_reset(root)
    if purpose is not Purpose.SHOW_WRITTEN:  # A service that was reset counts as inactive.
        root.entries("services").update(services)
    report.check()
    if not name:
        report.refuse(root, "the project's name has no letter from a to z", "write `name: shop`")
    return _Merged(loader, root, name)


@frozen
class _Loader:
    inputs: Inputs
    folder: str
    known: ChainMap[str, str]
    report: Report
    merger: Merger
    purpose: Purpose

    def known_to(self, section: str, name: str) -> ChainMap[str, str]:
        """Return the variables of the project that defines a service, a secret or a config."""
        return self.merger.variables.get((section, name), self.known)

    def complete_builds(self, services: dict[str, Value]) -> dict[str, Doc]:
        """Return the completed `build` of each service that has one."""
        return {
            name: builds.complete(service, self.known_to("services", name))
            for name, service in services.items()
            if service.entries("build")
        }

    def complete(
        self,
        root: Value,
        profiles: set[str],
        without: set[str],
        named: Collection[str],
        *,
        no_deps: bool,
    ) -> None:
        """Keeps the active services and what they use, and fills in what they leave out.

        If a command has `named` services, a secret or config that only others use may be missing.
        It is empty then, and must not be applied."""
        defined = root.entries("services")
        services = self._active_services(root, profiles, without)
        sections = {section: root.entries(section) for section in SECTIONS}
        sections["networks"].setdefault("default", root.made({}))
        root.data |= {key: root.made({}) for key in (*SECTIONS, "services")}
        root.data["services"].data = services
        if self.purpose is Purpose.RUN:
            drop_unused(root, self.report)
        self.report.check()
        if not services and (self.purpose is Purpose.RUN or not defined):
            hint = "choose a profile with COMPOSE_PROFILES" if defined else "add `services`"
            if defined.keys() & without:
                hint = "all are left out, so skip this project"
            self.report.refuse(root, "the project has no active service", hint)
        for name, service in services.items():
            self._complete_service(name, service)
            if self.purpose is Purpose.RUN:
                volumes_from.name_services(service, services, self.report)
            self._complete_dependencies(service, services, defined, without)
        needed = _needed_resources(services, named or services, no_deps=no_deps)
        for service in services.values():
            for section, key, at in _references(service):
                found = sections[section].get(key)
                if found is None or not isinstance(found.data, dict):
                    hint = did_you_mean(key, sections[section]) or f"add it to the top `{section}`"
                    self.report.refuse(at, f"the {section[:-1]} {key[:80]!r} is not defined", hint)
                elif key not in root.entries(section):
                    required = self.inputs.needs_values and (section, key) in needed
                    self._complete_resource(section, key, found, required=required)
                    root.data[section].data[key] = found
        order = self._in_order(services)
        if self.purpose is Purpose.RUN:
            self.report.check()
            for name in order:
                volumes_from.add_mounts(services[name], services, self.report)

    def _active_services(
        self, root: Value, profiles: set[str], without: set[str]
    ) -> dict[str, Value]:
        """Return the services that are to run, and add the disabled ones to `without`."""
        defined = root.entries("services")
        services = {}
        for name in sorted(without - defined.keys()):
            hint = did_you_mean(name, defined)
            self.report.warn(root, f"there is no service {name[:80]!r} to leave out", hint)
        for name, service in defined.items():
            if not isinstance(service.data, dict) or name in without:
                continue
            wanted = {each.data for each in service.items("profiles")}
            if not wanted or "*" in profiles or wanted & profiles:
                services[name] = service
                is_only_built = service.get("build") and not service.get("image")
                if self.purpose is Purpose.RUN and is_only_built:
                    self._use_built_image(name, service)
            elif DISABLED in wanted:
                without.add(name)
        return services

    def _use_built_image(self, name: str, service: Value) -> None:
        """Give a service without `image` the name of the image that Docker builds for it."""
        image = f"{self.known['COMPOSE_PROJECT_NAME']}-{name}".lower()
        service.data |= service.made({"image": image, "pull_policy": "never"}).data

    def _in_order(self, services: dict[str, Value]) -> list[str]:
        """Return the services, each after its dependencies. Raises Invalid for a circle."""
        graph = {name: service.entries("depends_on") for name, service in services.items()}
        try:
            return list(TopologicalSorter(graph).static_order())
        except CycleError as error:
            circle = error.args[1][::-1]
            at = services[circle[0]].entries("depends_on")[circle[1]]
            self.report.fail(at, f"a circle: {' -> '.join(circle)}", "remove one dependency")

    def _complete_service(self, name: str, service: Value) -> None:
        """Check one service, fill in its defaults, and drop repeated entries of its lists."""
        if not re.fullmatch(r"[\w.-]+", name, re.ASCII):
            self.report.refuse(service, "expected a name of letters, digits, '.', '_' and '-'")
        if not (service.get("image") or service.get("build") or self.report.only_mounts):
            self.report.refuse(service, "the service has no image", "name one in `image`")
        if service.get("network_mode") and service.get("networks"):
            self.report.refuse(service.data["networks"], "excludes network_mode", "remove one")
        elif not service.get("network_mode") and not service.get("networks"):
            service.data["networks"] = service.made({"default": {}})
        self._complete_environment(service, self.known_to("services", name))
        for mount in service.items("volumes"):
            if mount.get("type") == "bind":
                mount.data["source"] = mount.made(self._host_path(mount.get("source", ""), mount))
        for key, base in _TARGETS.items():
            for each in service.items(key):
                target = each.get("target") or each.get("source", "")
                each.data["target"] = each.made(posixpath.join(base, target))
        for key, each in service.data.items():
            if isinstance(each.data, list) and key not in _REPEATING and not each.unused:
                same = {v.get("target") if key in _TARGETS else _identity(v): v for v in each.data}
                each.data = list(same.values())

    def _complete_environment(self, service: Value, variables: ChainMap[str, str]) -> None:
        """Merge a service's env files and inherited variables into its `environment`."""
        given = service.entries("environment")
        for name, each in given.items():
            if each.data is None:
                each.data = variables.get(name)
                if each.data:
                    note_password(name, each.data, each, self.report)
        own = {name: each.data for name, each in given.items() if each.data is not None}
        known = ChainMap(*variables.maps, own, {})
        read: dict[str, Value] = {}
        for each in service.items("env_file"):
            file = self.merger.in_tree(self._host_path(each.get("path", ""), each))
            is_required = each.get("required", True) and self.inputs.needs_values
            text = self.inputs.text(file, each, required=is_required)
            read |= read_env(text, file, known, self.report, raw="format" in each.data)
        if "env_file" in service.data:
            names = [name for name in read if name not in given]
            service.data["env_file"] = service.data["env_file"].made(names)
        if given or read:
            at = service.data.setdefault("environment", service.made({}))
            at.data = read | given
            if self.purpose is Purpose.RUN:
                at.data = {name: v for name, v in at.data.items() if name and v.data is not None}

    def _host_path(self, path: str, at: Value) -> str:
        """Normalize a path on the host: expand `~`, and begin a relative one with a dot."""
        if path.startswith("~"):
            if not self.known.get("HOME") or path.partition("/")[0] != "~":
                self.report.refuse(at, "the home folder is not known here", "write the whole path")
            path = self.known.get("HOME", "") + path[1:]
        if not path or "\0" in path:
            self.report.refuse(at, "expected a path on the host")
        path = re.sub("^//", "/", posixpath.normpath(path.replace("\0", "")))
        return path if path.partition("/")[0] in ("", ".", "..") else f"./{path}"

    def _complete_dependencies(
        self, service: Value, active: dict[str, Value], defined: dict[str, Value], without: set[str]
    ) -> None:
        """Add the implied entries to `depends_on`, and drop or refuse inactive services."""
        needed = service.entries("depends_on")
        implied = [(v.data, v) for v in service.items("links")]
        modes = [service.data[key] for key in ("network_mode", "pid") if key in service.data]
        shared = [at for at in modes if at.data.startswith("service:")]
        shared += [
            at for at in service.items("volumes_from") if not at.data.startswith("container:")
        ]
        for at in shared:
            other = at.data.removeprefix("service:").partition(":")[0]
            implied.append((other, at))
            if other in without & defined.keys():
                message = f"it cannot run without the service {other[:80]!r}, which is left out"
                self.report.refuse(at, message, "leave out both, or neither")
        for text, at in implied:
            started = at.made({"condition": "service_started", "required": True})
            needed.setdefault(text.partition(":")[0], started)
        for name in [name for name in needed if name not in active]:
            at = needed.pop(name)
            if name not in defined:
                hint = did_you_mean(name, defined) or "add it to `services`"
                self.report.refuse(at, f"the service {name[:80]!r} is not defined", hint)
            elif at.get("required") and name not in without:
                hint = "choose its profile too, or set `required: false`"
                self.report.refuse(at, f"the service {name[:80]!r} is not active", hint)
        if needed:
            service.data.setdefault("depends_on", service.made({})).data = needed

    def _complete_resource(
        self, section: str, key: str, resource: Value, *, required: bool
    ) -> None:
        """Complete a volume, network, secret or config. The last two get their `data`."""
        if self.purpose is Purpose.RUN:
            drop_unused(resource, self.report)
        name = resource.get("external")
        if isinstance(name, str):
            resource.data |= resource.data["external"].made({"external": True, "name": name}).data
        if section in ("volumes", "networks") or resource.get("external"):
            return
        if self.purpose is not Purpose.RUN:
            return
        known = self.known_to(section, key)
        data = b""
        given = [key for key in ("file", "environment", "content") if key in resource.data]
        at = resource.data[given[0]] if given else resource
        if len(given) != 1:
            self.report.refuse(at, "expected exactly one of file, environment and content")
        elif given == ["file"]:
            file = self.merger.in_tree(self._host_path(at.data, at))
            data = self.inputs.read(file, at, required=required)
            if data and self.inputs.tree.executable(file):
                resource.data["executable"] = at.made(True)
        elif given == ["environment"] and at.data not in known and required:
            self.report.refuse(at, f"the variable {at.data[:80]} is not set", "set it in .env")
        else:
            text = at.data if given == ["content"] else known.get(at.data, "")
            data = text.encode(errors="surrogateescape")
            if text and given == ["environment"]:
                note_password(at.data, text, at, self.report)
        resource.data["data"] = at.made(data)


def _check_text(value: Value, report: Report) -> None:
    """Refuse every string in a value that is not UTF-8 text.

    Python gives the stray bytes of a process's environment as surrogates."""
    data = value.data
    if isinstance(data, str) and re.search("[\ud800-\udfff]", data):
        report.refuse(value, "a variable is not UTF-8 text", "set it again, or use a secret")
    if isinstance(data, dict | list):
        children = data.values() if isinstance(data, dict) else data
        for child in children:
            _check_text(child, report)


def _identity(value: Value) -> Any:
    """Return what identifies an entry of a list, such as a port.

    Of two entries of a list that have the same identity, the later one counts."""
    if not isinstance(value.data, dict):
        return value.data
    return value.get("host_ip") or "0.0.0.0", *map(value.get, ("published", "target", "protocol"))


def _needed_resources(
    services: dict[str, Value], named: Collection[str], *, no_deps: bool
) -> set[tuple[str, str]]:
    """Return what the named services use, with all that may share a pod, and their dependencies."""
    graph = {name: {"depends_on": at.entries("depends_on")} for name, at in services.items()}
    sharing = [name for name, at in services.items() if ":" in str(at.get("network_mode"))]
    users = [*named, *with_dependencies(graph, sharing if no_deps else [*named, *sharing])]
    return {(it.section, it.name) for name in users for it in _references(services[name])}


def _references(service: Value) -> list[_Reference]:
    """Return the networks, named volumes, secrets and configs that a service uses."""
    references = [
        _Reference("networks", name, at) for name, at in service.entries("networks").items()
    ]
    for section in ("volumes", "secrets", "configs"):
        for entry in service.items(section):
            if section != "volumes" or (entry.get("type") == "volume" and entry.get("source")):
                references.append(_Reference(section, entry.get("source"), entry))
    return references
