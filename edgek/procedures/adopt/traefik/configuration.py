"""Finds Traefik among Docker's containers, and reads its configuration as Traefik does.

Every source becomes `Settings`, which have the form of labels. Source: Traefik's references of its
install configuration and of its file provider.
"""

from __future__ import annotations

import io
import posixpath
import re
import subprocess
import tarfile
import tomllib
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from edgek.client.failure import Failure
from edgek.procedures.docker.docker import Container
from edgek.util import bounded_yaml
from edgek.util.classes import evolve, frozen

Settings = dict[str, str]  # Keys are dotted and in lower case. A list of texts has commas.
_READ: dict[str, Traefik | None] = {}  # by the container's id, since reading takes many commands
_ENDINGS = (".toml", ".yaml", ".yml")
_VARIABLE = re.compile(r"""\{\{-?\s*env\s+["`](\w+)["`]\s*-?\}\}""")


class EntryPoint(NamedTuple):
    places: set[tuple[str, int]]  # the host's addresses ("" for all) and ports that lead to it
    settings: Settings

    @property
    def ports(self) -> set[int]:
        return {port for _, port in self.places}


@frozen(eq=False)
class Traefik:
    container: Container
    static: Settings
    dynamic: Settings  # of the file provider

    def entry_points(self) -> dict[str, EntryPoint]:
        defined = sections(self.static, "entrypoints") or {"http": {"address": ":80"}}
        return {
            name: EntryPoint(self._places(settings.get("address", "")), settings)
            for name, settings in defined.items()
        }

    def _places(self, address: str) -> set[tuple[str, int]]:
        """Return the host's addresses and TCP ports that lead to an address in the container."""
        host, _, port = address.removesuffix("/tcp").rpartition(":")
        config = self.container.doc["HostConfig"]
        if config["NetworkMode"] == "host":
            pairs = [(host.strip("[]"), port)]
        else:
            bindings = (config["PortBindings"] or {}).get(f"{port}/tcp") or ()
            pairs = [(binding.get("HostIp", ""), binding["HostPort"]) for binding in bindings]
        return {
            ("" if ip in ("0.0.0.0", "::") else ip, int(number))
            for ip, number in pairs
            if number.isdecimal()
        }

    def is_enabled(self, labels: Settings) -> bool:
        """Return whether Traefik reads the routers of a container with these labels."""
        default = self.static.get("providers.docker.exposedbydefault", "true")
        return is_true(labels.get("enable", default))

    def read(self, path: str) -> bytes | None:
        """Return a file that Traefik sees, or None if there is none."""
        return next(iter(_files(self.container, path).values()), None)


def is_traefik(container: Container) -> bool:
    """Return whether a container runs Traefik itself, and not another image of its makers."""
    config = container.doc["Config"]
    image = re.sub(r"@.*|:[^/]*$", "", config["Image"])
    title = (config["Labels"] or {}).get("org.opencontainers.image.title", "")
    return "traefik" in (title.lower(), *map(posixpath.basename, (image, *_command(container)[:1])))


def read(container: Container) -> Traefik | None:
    """Return a container's Traefik if that reads Docker's labels. Raises Failure."""
    if is_traefik(container) and container.id not in _READ:
        _READ[container.id] = _read(container)
    found = _READ.get(container.id)
    return found and evolve(found, container=container)


def _read(container: Container) -> Traefik | None:
    static = _static(container)
    if not is_set(static, "providers.docker"):
        return None
    dynamic: Settings = {}
    path = static.get("providers.file.directory") or static.get("providers.file.filename")
    for name, data in sorted(_files(container, path).items()) if path else ():
        if name.lower().endswith(_ENDINGS):
            found = _parse(name, _filled(name, data, container))
            # The lists of all files are joined, so their indexes must differ.
            dynamic |= {key.replace("[", f"[{len(dynamic)}-"): found[key] for key in found}
    return Traefik(container, static, dynamic)


def has_part(container: Container) -> bool:
    """Return whether a container is Traefik, or has a router in its labels."""
    labels = labels_of(container.doc["Config"]["Labels"])
    has_router = bool(below(labels, "http.routers")) and is_true(labels.get("enable", "true"))
    return has_router or is_traefik(container)


def labels_of(labels: dict[str, Any] | None) -> Settings:
    """Return Traefik's labels among these, without the prefix `traefik.`."""
    lower = {key.lower(): str(value or "") for key, value in (labels or {}).items()}
    return below(lower, "traefik")


def below(settings: Settings, prefix: str) -> Settings:
    """Return the settings below a key, by the rest of their keys."""
    start = f"{prefix}."
    return {key.removeprefix(start): settings[key] for key in settings if key.startswith(start)}


def sections(settings: Settings, prefix: str) -> dict[str, Settings]:
    """Return the settings of each name below a key, such as those of each router."""
    inner = below(settings, prefix)
    return {name: below(inner, name) for name in sorted({key.partition(".")[0] for key in inner})}


def items(text: str) -> list[str]:
    """Return the entries of a list, in lower case."""
    return [item.strip().lower() for item in text.split(",") if item.strip()]


def is_true(text: str) -> bool:
    return text.strip().lower() in ("true", "t", "1")


def is_set(settings: Settings, key: str) -> bool:
    """Return whether a section is turned on, by its own key or by one below it."""
    return is_true(settings[key]) if key in settings else bool(below(settings, key))


def _command(container: Container) -> list[str]:
    config = container.doc["Config"]
    return [*(config.get("Entrypoint") or ()), *(config.get("Cmd") or ())]


def _static(container: Container) -> Settings:
    """Return the static configuration. Of a file, flags and variables, only the first counts."""
    flags = _flags(_command(container))
    variables = container.variables
    home = variables.get("HOME", "/root")
    folders = ("/etc/traefik", variables.get("XDG_CONFIG_HOME", "/"), f"{home}/.config", ".")
    usual = (f"{folder}/traefik{ending}" for folder in folders for ending in _ENDINGS)
    for path in filter(None, (flags.get("configfile"), *usual)):
        for data in _files(container, path).values():
            return _parse(path, data.decode(errors="replace"))
    named = {name.replace("_", "."): value for name, value in variables.items()}
    return flags or labels_of(named)


def _flags(words: Sequence[str]) -> Settings:
    """Return the settings of `--KEY=VALUE`, `--KEY VALUE` and `--KEY`. A repeated key is a list."""
    flags: Settings = {}
    for word, following in zip(words, [*words[1:], "-"], strict=False):
        if word.startswith("-"):
            key, has_value, value = word.lstrip("-").partition("=")
            if not has_value:
                value = "true" if following.startswith("-") else following
            key = key.lower()
            flags[key] = f"{flags[key]},{value}" if flags.get(key, value) != value else value
    return flags


def _files(container: Container, path: str) -> dict[str, bytes]:
    """Return the file at a path in a container, or those below it. The container need not run."""
    path = posixpath.join("/", container.doc["Config"].get("WorkingDir") or "", path)
    argv = ["docker", "cp", "--follow-link", f"{container.id}:{posixpath.normpath(path)}", "-"]
    done = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True)
    if done.returncode:
        error = done.stderr.decode(errors="replace").strip()
        if re.search("could not find the file|no such container:path", error, re.IGNORECASE):
            return {}
        raise Failure(f"Traefik's {path} cannot be read: {error}")
    files: dict[str, bytes] = {}
    with tarfile.open(fileobj=io.BytesIO(done.stdout)) as archive:
        for member in archive:
            inner = member.name.partition("/")[2]
            name = posixpath.join(path, inner) if inner else path
            if member.issym() and inner and name.endswith(_ENDINGS):
                files |= _files(container, name)
            elif member.isfile() and (file := archive.extractfile(member)):
                files[name] = file.read()
    return files


def _filled(name: str, data: bytes, container: Container) -> str:
    """Return a file of the file provider with its variables filled in. Raises Failure."""
    variables = container.variables
    text = _VARIABLE.sub(lambda found: variables.get(found[1], ""), data.decode(errors="replace"))
    if re.search(r"^[^#\n]*\{\{", text, re.MULTILINE):
        hint = "write out what the template gives"
        raise Failure(f"Traefik's {name} is a template, in which edgek may miss a login", hint)
    return text


def _parse(name: str, text: str) -> Settings:
    """Return the settings of a TOML or YAML file. Raises Failure, which quotes nothing of it."""
    try:
        is_toml = name.lower().endswith(".toml")
        return dict(_flatten("", tomllib.loads(text) if is_toml else bounded_yaml.load(text)))
    except ValueError, RecursionError:
        hint = "correct it, since it may have a login"
        raise Failure(f"Traefik's {name} is not valid YAML or TOML", hint) from None


def _flatten(key: str, value: Any) -> Iterator[tuple[str, str]]:
    """Yield the settings in a parsed value. An empty section is turned on."""
    if isinstance(value, dict) and value:
        for name, inner in value.items():
            part = str(name).lower().replace(".", "-")
            yield from _flatten(f"{key}.{part}" if key else part, inner)
    elif isinstance(value, list) and any(isinstance(entry, dict) for entry in value):
        for n, entry in enumerate(value):
            yield from _flatten(f"{key}[{n}]", entry)
    elif isinstance(value, list):
        yield key, ",".join(map(str, value))
    elif value is None or isinstance(value, bool | dict):
        yield key, "false" if value is False else "true"
    else:
        yield key, str(value)
