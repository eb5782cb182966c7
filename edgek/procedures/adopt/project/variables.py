"""Recovers the variables of a Compose project from what its containers were given. It is pure.

Each text of the files that has variables is matched with what Docker made of it. A text that can be
split in several ways decides nothing. Values may be passwords, so no message has one.

The texts include the environment, labels, image, user, command, health check, ports and mounts.
The plan names a variable that is not recovered as not set.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from edgek.api.document import Doc
from edgek.api.machinery.places import FileSpot
from edgek.procedures.docker.docker import Container
from edgek.projects.compose.reading.values import Report, Value
from edgek.projects.compose.reading.variables import substitute

# A dollar sign, or a variable with at most a default or a message that has no other variable.
_USE = re.compile(r"\$\$|\$([A-Za-z_]\w*)|\$\{([A-Za-z_]\w*)(?::?[-?][^${}]*)?\}", re.ASCII)
UNKNOWNS_MAX = 4  # in one text, since the time to match it grows with their power


class _Clue(NamedTuple):
    text: str  # as it is written
    results: Sequence[str]  # It has become one of these.
    is_exact: bool = False  # Docker does not rewrite it, so it can prove a known value wrong.

    @property
    def names(self) -> set[str]:
        """The variables in the text."""
        return {use[1] or use[2] for use in _USE.finditer(self.text) if use.lastindex}


def recover(
    written: Doc, containers: Sequence[Container], known: Mapping[str, str]
) -> dict[str, str]:
    """Return the variables whose values in the containers are not the `known` ones.

    `written` is the project before its variables are substituted."""
    clues = [
        clue
        for container in containers
        for clue in _clues(written["services"].get(container.service) or {}, container)
        if clue.names
    ]
    values = dict(known)
    confirmed: set[str] = set()
    for clue in sorted(clues, key=lambda clue: len(clue.names)):
        if _substituted(clue.text, values) not in clue.results:
            doubted = clue.names - confirmed
            solution = _solve(clue, doubted - values.keys(), values)
            if not solution and clue.is_exact:
                solution = _solve(clue, doubted, values)
            if not solution:
                continue
            values |= solution
        confirmed |= clue.names & values.keys()
    return {name: value for name, value in values.items() if known.get(name) != value}


def _substituted(text: str, values: Mapping[str, str]) -> str:
    return substitute(text, values, Value(None, FileSpot((1, 1), "")), Report())


def _solve(clue: _Clue, unknown: set[str], values: Mapping[str, str]) -> dict[str, str]:
    """Return the only values of the unknown variables that explain a clue, or none."""
    if not 0 < len(unknown) <= UNKNOWNS_MAX:
        return {}
    solutions = []
    for repeat in (".*", ".*?"):  # They agree only if there is one way to split a result.
        pattern = _pattern(clue.text, unknown, values, repeat)
        matches = (re.fullmatch(pattern, result, re.DOTALL) for result in clue.results)
        solutions += [match.groupdict() for match in matches if match]
    return solutions[0] if solutions and all(s == solutions[0] for s in solutions) else {}


def _pattern(text: str, unknown: set[str], values: Mapping[str, str], repeat: str) -> str:
    """Return a regular expression for a text, with a named group for each unknown variable."""
    parts = []
    seen = set()
    done = 0
    for use in _USE.finditer(text):
        name = use[1] or use[2]
        parts.append(re.escape(text[done : use.start()]))
        if name not in unknown:
            parts.append(re.escape(_substituted(use[0], values)))
        else:
            parts.append(f"(?P={name})" if name in seen else f"(?P<{name}>{repeat})")
            seen.add(name)
        done = use.end()
    return "".join(parts) + re.escape(text[done:])


def _clues(service: Doc, container: Container) -> Iterator[_Clue]:
    """Yield the texts of a service, each with what it may have become in the container."""
    config = container.doc["Config"]
    for key, actual in (("environment", container.variables), ("labels", config["Labels"])):
        for name, text in (service.get(key) or {}).items():
            if name in actual:
                written = f"${{{name}}}" if text is None else str(text)
                yield _Clue(written, [actual[name]], is_exact=True)
    simple = {
        "image": config["Image"],
        "user": config["User"],
        "hostname": config.get("Hostname"),
        "working_dir": config.get("WorkingDir"),
        "container_name": container.name,
        "mem_limit": container.doc["HostConfig"].get("Memory"),
    }
    for key in simple.keys() & service.keys():
        yield _Clue(str(service[key]), [str(simple[key])], is_exact=key == "image")
    yield from _word_clues(service.get("command"), config["Cmd"])
    yield from _word_clues(service.get("entrypoint"), config["Entrypoint"])
    test = (service.get("healthcheck") or {}).get("test")
    actual_test = (config.get("Healthcheck") or {}).get("Test")
    yield from _word_clues(["CMD-SHELL", test] if isinstance(test, str) else test, actual_test)
    for port in service.get("ports") or ():
        yield _port_clue(port, container)
    for mount in service.get("volumes") or ():
        yield _mount_clue(mount, container)


def _word_clues(written: Any, actual: Sequence[str] | None) -> Iterator[_Clue]:
    """Yield a clue for each word of a command, if no variable has changed their number."""
    try:
        words = shlex.split(written) if isinstance(written, str) else written or ()
    except ValueError:
        return
    if actual and len(words) == len(actual):
        yield from (_Clue(str(word), [it]) for word, it in zip(words, actual, strict=True))


def _port_clue(port: Any, container: Container) -> _Clue:
    """Return the clue of an entry of `ports`, in the form [ADDRESS:]PUBLISHED:TARGET/PROTOCOL."""
    if isinstance(port, dict):
        parts = (port.get(key) for key in ("host_ip", "published", "target"))
        port = f"{':'.join(str(part) for part in parts if part)}/{port.get('protocol', 'tcp')}"
    text = port if port.endswith(("/tcp", "/udp")) else f"{port}/tcp"
    results = [
        ":".join(filter(None, (binding.get("HostIp"), binding["HostPort"], target)))
        for target, binding in container.bindings
    ]
    return _Clue(text, results)


def _mount_clue(mount: Any, container: Container) -> _Clue:
    """Return the clue of an entry of `volumes`, in the form SOURCE:TARGET."""
    if isinstance(mount, dict):
        mount = f"{mount.get('source', '')}:{mount.get('target', '')}"
    results = [f"{bind['Source']}:{target}" for target, bind in container.mounts("bind").items()]
    if _substituted(mount, {}).startswith("./"):
        results = [re.sub(f"^{re.escape(container.folder)}/", "./", each) for each in results]
    return _Clue(re.sub(r"/?(:[a-zA-Z,]+)?$", "", mount), results)
