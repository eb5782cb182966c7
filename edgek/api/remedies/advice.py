"""Writes the commands that messages advise."""

from __future__ import annotations

import json
import shlex
from collections.abc import Sequence

from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.remedies.steps import Command, Expanded, Step, edgek

UP = edgek("compose", "up", "-d")
RETRY_UP = UP.plus("--retry")
_CHANGING = ("edit", "set", "patch", "scale")


def command(verb: str, key: ObjectKey, *arguments: str) -> Command:
    """For example, "edgek edit deployment/web -n shop"."""
    kind = "hpa" if key.kind == "HorizontalPodAutoscaler" else key.kind.lower()
    target = key.name if verb == "logs" else f"{kind}/{key.name}"
    line = edgek(*verb.split(), target, *arguments, *namespace_words(key))
    return changing(key, line) if line.words[1] in _CHANGING else line


def changing(key: ObjectKey, line: Command) -> Command:
    """Return the command, marked as one that changes what the object's manifest states."""
    return Command(line.words, key)


def past_damage(command: str = "") -> str:
    """Return the advice on how a person goes on with a damaged copy."""
    step = f"run `{command}`" if command else "repeat this"
    return f"to go on with it all the same, {step} in a terminal, and answer its question"


def file_from_other_copy(project: str) -> str:
    """Return the advice on how to get a file that is damaged in one point."""
    return (
        f"`edgek project history {project}` lists the other copies, and "
        f"`edgek project restore {project} POINT --file PATH` takes a file from one"
    )


def login(registry: str, meta: ObjectMeta, secrets: Sequence[str]) -> Step:
    """Return the step that stores a registry's login. A Compose service has no imagePullSecrets,
    so its account gets them. The patch replaces that list, so it repeats the present `secrets`."""
    name, where = f"login-{len(secrets) + 1}", meta.namespace or "default"
    create = edgek("create", "secret", "docker-registry", name, "-n", where).plus(
        "--docker-server", registry, "--docker-username", "USER"
    )
    if COMPOSE_SERVICE not in meta.labels:
        return Step("run", create, " and name it in imagePullSecrets")
    refs = json.dumps({"imagePullSecrets": [{"name": each} for each in (*secrets, name)]})
    account = ObjectKey("ServiceAccount", where, "default")
    patch = changing(account, edgek("patch", "sa/default", "-n", where, "-p", refs))
    return Step("run", create, then=Step("run", patch))


def namespace_words(key: ObjectKey) -> tuple[str, ...]:
    """Return ("-n", "shop"), or nothing if a command needs no namespace to find the object."""
    return () if key.namespace in ("", "default") else ("-n", key.namespace)


def namespace_flag(key: ObjectKey) -> str:
    return "".join(f" {word}" for word in namespace_words(key))


def largest_folders(path: str, unit: str) -> Command:
    """Return the command that shows what fills the disk of a path. `unit` is an option of du.

    A disk can be mounted in several places, such as / and /home with btrfs."""
    device = f'"$(findmnt -rno MAJ:MIN -T {shlex.quote(path)} | tail -1)"'
    measure = rf"sudo xargs -d '\n' du -x {unit} -d 3"
    return Command((Expanded(f"findmnt -lno TARGET -S {device} | {measure} | sort -h | tail"),))
