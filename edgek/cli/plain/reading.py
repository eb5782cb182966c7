"""Decides whether a verb that kubectl and Docker share is meant as Docker's.

It is if the line is one of Docker's, no object has the name, and a container has it. A line about
objects must stay fast, so this imports little until then.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import closing
from functools import partial
from typing import Any

import click
from click import Argument, Option

from edgek.cli import options
from edgek.client import destination, kinds
from edgek.client.failure import Failure, tolerating
from edgek.client.http import Client
from edgek.client.pods import LIST_THEM

_flag = partial(Option, is_flag=True)
_GRAMMARS: dict[str, list[click.Parameter]] = {
    "exec": [
        _flag(["-i", "--interactive", "--stdin"]),
        _flag(["-t", "--tty"]),
        _flag(["-d", "--detach"]),
        _flag(["--privileged"]),
        Option(["-u", "--user"], default=""),
        Option(["-w", "--workdir"], default=""),
        Option(["-e", "--env"], multiple=True),
        Option(["--env-file"]),
        Argument(["name"]),
        Argument(["argv"], nargs=-1, required=True),
    ],
    "logs": [
        _flag(["-f", "--follow"]),
        _flag(["-t", "--timestamps"]),
        _flag(["--details"]),
        Option(["--tail"]),
        Option(["--since"]),
        Option(["--until"]),
        Argument(["name"]),
    ],
    "cp": [
        _flag(["-L", "--follow-link"]),
        _flag(["-a", "--archive"]),
        _flag(["-q", "--quiet"]),
        Argument(["paths"], nargs=2),
    ],
    "start": [Argument(["names"], nargs=-1)],
    "stop": [Option(["-t", "--timeout", "--time"], type=int), Argument(["names"], nargs=-1)],
}


def as_docker(ctx: click.Context, verb: str, args: Sequence[str]) -> click.Command | None:
    """Return a command that does what the line does in Docker, or None. Raises Failure."""
    given = _parse(ctx, verb, args)
    words = _names_in(given) if given else []
    if not words or any(not word or "/" in word or "," in word for word in words):
        return None
    namespace = given["namespace"]
    of_pods = given.get("pod_namespace", namespace)
    takes_kinds = "names" in given
    with closing(Client()) as client:
        if _are_workloads(words) if takes_kinds else _is_pod(client, of_pods, words[0]):
            return None
        from edgek.cli.plain import acting, names

        first = names.find(client, namespace, words[0])
        if first is None:
            if takes_kinds and not kinds.lookup(words[0]):
                hint = f"{LIST_THEM}; a workload needs its kind, as in deploy/{words[-1]}"
                raise Failure(f"no such container or kind: {words[0]}", hint)
            return None
        found = [first, *(names.require(client, namespace, word) for word in words[1:])]
    return click.Command(verb, callback=partial(acting.act, verb, found, given))


def _parse(ctx: click.Context, verb: str, args: Sequence[str]) -> dict[str, Any]:
    """Return the parameters as Docker reads them, or {} if the line is not one of Docker's."""
    params = [*_GRAMMARS[verb], Option(["-n", "--namespace"], multiple=True)]
    command = click.Command(verb, params=params, add_help_option=False)
    command.allow_interspersed_args = verb != "exec"
    options.add_destination_options(command)
    try:
        given = command.make_context(verb, list(args), ctx).params
    except click.UsageError:
        return {}
    namespace = os.environ.get("EDGEK_NAMESPACE", "")
    for value in given["namespace"]:
        if not value:  # An unset shell variable must not choose all projects.
            return {}
        given["pod_namespace"] = value = value.removeprefix("=")
        if verb == "logs" and value.isdecimal():  # No project's namespace is a number.
            given["tail"] = value
        else:
            namespace = value
    if verb == "exec":
        argv = given["argv"]
        given["argv"] = argv[1:] if argv[0] == "--" else argv
        if not given["argv"] or given["argv"][0].startswith("-"):  # as in `exec POD -n X -- ls`
            return {}
    return given | {"namespace": namespace}


def _names_in(given: dict[str, Any]) -> list[str]:
    if "paths" in given:
        inside = [path for path in given["paths"] if ":" in path and path[0] not in "./"]
        return [inside[0].partition(":")[0]] if len(inside) == 1 else []
    return list(given["names"]) if "names" in given else [given["name"]]


def _are_workloads(words: Sequence[str]) -> bool:
    """Return whether the words are KIND NAME... A container may be named `gateway` or `job`."""
    kind = kinds.lookup(words[0]) if len(words) > 1 else None
    return kind is not None and bool(kind.scale or kind.name == "Job")


def _is_pod(client: Client, namespace: str, name: str) -> bool:
    with tolerating("Forbidden"):
        return client.exists(kinds.find("pods").path(namespace or destination.namespace(), name))
    return False
