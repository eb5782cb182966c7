"""Carries out Docker's verbs on named containers, through the verbs of `compose`."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Mapping, Sequence
from typing import Any

import click

from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.services import Service
from edgek.cli.plain.names import Named
from edgek.client.failure import Failure

Given = Mapping[str, Any]


def act(verb: str, found: Sequence[Named], given: Given) -> None:
    """Carry out a verb with the parameters that `reading.py` has for it. Raises Failure."""
    match verb:
        case "exec":
            _exec(found[0], given)
        case "logs":
            _logs(found[0], given)
        case "cp":
            _cp(found[0], given)
        case _:
            change_state(verb, found, given.get("timeout"))


def change_state(verb: str, found: Sequence[Named], timeout: int | None) -> None:
    """Stop, start or restart containers project by project, and print their names."""
    from edgek.cli.compose.stopping.lifecycle import restart, start, stop, stop_one_off

    command = {"start": start, "stop": stop, "restart": restart}[verb]
    named = {it.container.name for it in found}
    by_project: dict[str, list[Named]] = {}
    one_offs = [it for it in found if it.service is None and verb == "stop"]
    if one_offs and timeout is not None:
        message = f"{one_offs[0].word} is the container of a `compose run`"
        raise Failure(message, "leave out -t, and it gets the service's stop_grace_period")
    for it in (it for it in found if it not in one_offs):
        service = _service(it, f"delete pod {it.container.pod_name}")
        left_out = {c.name for c in service.containers if c.state == "running"} - named
        if left_out and verb != "start":
            message = f"{it.word} is one of several replicas, which {verb} only together"
            raise Failure(
                message, f"run `edgek compose -p {it.context.name} {verb} {service.name}`"
            )
        by_project.setdefault(it.context.namespace, []).append(it)
    for it in one_offs:
        stop_one_off(it.context, it.container)
        click.echo(it.word)
    flags = [] if timeout is None else [f"--timeout={timeout}"]
    for group in by_project.values():
        _compose(group[0].context, command, *flags, "--", *(it.container.service for it in group))
        for it in group:
            click.echo(it.word)


def _exec(it: Named, given: Given) -> None:
    from edgek.cli.containers.exec import Program, run_program

    context, container = it.context, it.container
    if given["privileged"]:
        raise Failure("--privileged is not supported", "use `-u root`, or give it `cap_add`")
    if given["env_file"]:
        raise Failure("--env-file is not supported", "pass each variable with -e")
    if container.state != "running":
        raise Failure(f"container {it.word} is not running", f"run `edgek start {it.word}`")
    stdin = given["interactive"] and not given["detach"]
    # A terminal changes the bytes that pass it, so redirected streams get none.
    is_redirected = not os.isatty(1) or (stdin and not os.isatty(0))
    program = Program(
        given["argv"],
        stdin=stdin,
        tty=given["tty"] and not is_redirected,
        user=given["user"],
        workdir=given["workdir"],
        env=given["env"],
        detach=given["detach"],
        keep_running=True,
    )
    pod = container.pod_name
    sys.exit(run_program(context.client, context.namespace, pod, container.container, program))


def _logs(it: Named, given: Given) -> None:
    from edgek.cli.compose.inspect.logs import logs, print_one_off

    flags = [f"--{name}" for name in ("follow", "timestamps") if given[name]]
    flags += [f"--{name}={given[name]}" for name in ("tail", "since", "until") if given[name]]
    if it.service is None:
        print_one_off(it.context, it.container, logs.make_context("logs", flags).params)
    else:
        flags += ["--no-log-prefix", _index(it, it.service)]
        _compose(it.context, logs, *flags, "--", it.service.name)


def _cp(it: Named, given: Given) -> None:
    from edgek.cli.compose.programs.cp import cp

    service = _service(it, f"cp {it.container.pod_name}:PATH .")
    paths = [
        service.name + path.removeprefix(it.word) if path.startswith(f"{it.word}:") else path
        for path in given["paths"]
    ]
    flags = ["--follow-link"] if given["follow_link"] else []
    _compose(it.context, cp, _index(it, service), *flags, "--", *paths)


def _service(it: Named, instead: str) -> Service:
    """Return the container's service. For that of a `run`, raise Failure with a line for pods."""
    if it.service is None:
        hint = f"use `edgek {instead} -n {it.context.namespace}`"
        raise Failure(f"{it.word} is the container of a `compose run`", hint)
    return it.service


def _index(it: Named, service: Service) -> str:
    has_replicas = len(service.containers) > 1
    return f"--index={service.containers.index(it.container) + 1 if has_replicas else 0}"


def _compose(context: ComposeContext, command: click.Command, *args: str) -> None:
    """Run a verb of `compose`. Its hints get the project's name, to work from any folder."""
    root = click.get_current_context().find_root()
    try:
        with command.make_context(command.name, list(args), root, obj=context) as ctx:
            command.invoke(ctx)
    except Failure as failure:
        named = f"edgek compose -p {context.name} "
        failure.hint = re.sub("edgek compose (?=start|stop|logs|kill)", named, failure.hint)
        raise
