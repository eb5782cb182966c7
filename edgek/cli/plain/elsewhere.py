"""Answers a command of Docker that edgek lacks with the line that does its job here."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from contextlib import closing, suppress

from edgek.cli.plain import as_service
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client

_USAGE = 2  # the exit code
_PRUNE = (
    "unused images go by themselves when a disk fills; to remove one now: `edgek image rm NAME`"
)
# PROJECT and SERVICE are filled in if the command names a container.
_OF_A_CONTAINER = {
    "inspect": "run `edgek compose -p PROJECT ps -a --format json SERVICE`,\n  or for its labels "
    "and settings `edgek compose config SERVICE` in the project's folder",
    "kill": "run `edgek compose -p PROJECT kill SERVICE`, with -s for another signal than KILL",
    "pause": "run `edgek compose -p PROJECT stop SERVICE`",
    "port": "run `edgek compose -p PROJECT ps SERVICE`",
    "rm": "run `edgek compose -p PROJECT rm --stop SERVICE`",
    "top": "run `edgek compose -p PROJECT top SERVICE`",
    "unpause": "run `edgek compose -p PROJECT start SERVICE`",
}
_OF_IMAGES = {
    "build": "give the service `build:`, and run `edgek compose build` in the project's folder",
    "load": "run `edgek image import FILE`",
    "prune": _PRUNE,
    "pull": "run `edgek compose pull` in the project's folder",
}
LINES = {
    **_OF_A_CONTAINER,
    **_OF_IMAGES,
    **{f"image {verb}": line for verb, line in _OF_IMAGES.items()},
    "commit": "put the change in a Dockerfile, and run `edgek compose up -d --build`",
    "container prune": "run `edgek compose rm` in the project's folder",
    "image inspect": "run `edgek image ls -o json`",
    "images": "run `edgek image ls`",
    "info": "run `edgek status`",
    "login": (
        "run `edgek create secret docker-registry login -n PROJECT --docker-server HOST "
        "--docker-username USER`,\n  and then `edgek patch -n PROJECT sa/default "
        """-p '{"imagePullSecrets":[{"name":"login"}]}'`"""
    ),
    "logout": "run `edgek delete secret login -n PROJECT`",
    "network": (
        "a network needs no creating or removing: name it under `networks:` in each project "
        "that shares it, and run `edgek compose up -d`"
    ),
    "rename": "change `container_name`, and run `edgek compose up -d`",
    "rmi": "run `edgek image rm NAME`",
    "stats": "run `edgek top pods -A`",
    "system": "run `edgek status`",
    "system df": "run `edgek volume status -A` and `edgek image ls`",
    "system prune": _PRUNE,
    "volume create": "list it under `volumes:`, not as external, and run `edgek compose up -d`",
    "volume inspect": "run `edgek volume status PROJECT/VOLUME`; `edgek data -A` lists them",
    "volume prune": "run `edgek compose down -v` in the folder of a project that you do not need",
}
RUN = "run `edgek run NAME --image IMAGE -i --rm --restart Never -- COMMAND`"
RUN_WITH_VOLUME = (
    "run `edgek compose run --rm -v VOLUME:/v SERVICE COMMAND` in the project's folder,\n"
    "  or for an archive of a volume `edgek volume export PROJECT/VOLUME FILE.tar`"
)


def refuse(args: Sequence[str]) -> None:
    """Raise Failure if the words are a command that only Docker has."""
    verb, *rest = args
    command = " ".join(args[:2]) if " ".join(args[:2]) in LINES else verb
    hint = LINES.get(command, "")
    if verb == "run":
        _refuse_run(rest)
    elif command == "container":
        short = ["ps", *rest[1:]] if rest[:1] in ([], ["ls"], ["list"]) else rest
        hint = f"run `edgek {shlex.join(short)}`"
    elif verb == "top":  # It is also a verb for pods and nodes.
        is_name = len(rest) == 1 and not any(kind.matches(rest[0]) for kind in kinds.COMMON)
        command, hint = "top CONTAINER", _filled(hint, rest) if is_name else ""
    elif verb in _OF_A_CONTAINER:
        hint = _filled(hint, rest) or hint
    if hint:
        raise Failure(f"Docker's `{command}` is not a command here", hint, code=_USAGE)


def _refuse_run(args: Sequence[str]) -> None:
    flags = {word.partition("=")[0] for word in args}
    if args and flags.isdisjoint(("--image", "-h", "--help")):
        mounts = flags & {"-v", "--volume", "--mount", "--volumes-from"}
        hint = as_service.hint(args) or (RUN_WITH_VOLUME if mounts else RUN)
        message = "`run` needs --image, and does not take Docker's arguments"
        raise Failure(message, hint, code=_USAGE)


def _filled(hint: str, args: Sequence[str]) -> str:
    """Return the hint for the container that the arguments name, or "" if they name none."""
    from edgek.cli.plain import names

    with suppress(Failure), closing(Client()) as client:
        for word in args:
            it = names.find(client, "", word) if word[:1].isalnum() else None
            if it and it.service:
                return hint.replace("PROJECT", it.context.name).replace("SERVICE", it.service.name)
    return ""
