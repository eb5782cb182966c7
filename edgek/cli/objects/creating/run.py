"""`edgek run`: creates one pod from an image, and optionally attaches to it."""

from __future__ import annotations

import sys
from typing import Any

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.containers.attach import attach_from_start, await_state
from edgek.cli.objects.creating.making import creation_options, make, new_object
from edgek.cli.output import formats as output
from edgek.client import kinds
from edgek.client.failure import Failure, tolerating
from edgek.client.http import Client
from edgek.client.watching import timed_out

END_TIMEOUT_S = 30.0  # How long the exit code may take to appear after the output ends.


@click.command(
    epilog=options.examples("""
edgek run box --image busybox:1 -it --rm --restart Never -- sh      a temporary shell
edgek run web --image localhost/web:1 --port 8080
edgek run job --image localhost/tool:1 --restart Never --env LEVEL=info -- --verbose
"""),
)
@click.argument("name")
@click.argument("argv", metavar="[-- ARGUMENT...]", nargs=-1, type=click.UNPROCESSED)
@click.option("--image", required=True, metavar="IMAGE")
@click.option("--command", "whole", is_flag=True, help="Run what follows -- as the command.")
@click.option("--env", metavar="NAME=VALUE", multiple=True)
@click.option("--port", type=click.IntRange(1, 65535), metavar="N", help="The container's port.")
@click.option("-l", "--labels", metavar="KEY=VALUE,...", default="", help="[default: run=NAME]")
@click.option("--image-pull-policy", "pull", metavar="POLICY", default="")
@click.option(
    "--restart",
    type=click.Choice(["Always", "OnFailure", "Never"]),
    default="Always",
    show_default=True,
)
@click.option("-i", "--stdin", is_flag=True, help="Attach, and pass standard input to the pod.")
@click.option("-t", "--tty", is_flag=True, help="Give the program a terminal.")
@click.option("--rm", is_flag=True, help="Delete the pod afterwards.")
@creation_options
def run(
    name: str, argv: tuple[str, ...], stdin: bool, tty: bool, rm: bool, restart: str, **opts: Any
) -> None:
    """Run an image in a new pod.

    With -i and --restart Never or OnFailure, the command exits with the container's exit code.
    """
    if rm and not stdin:
        raise Failure("--rm needs -i", "only an attached pod can be deleted when it exits")
    how = {key: opts.pop(key) for key in ("namespace", "dry_run", "form")}
    container = _container(name, argv, **{k: v for k, v in opts.items() if k != "labels"})
    container |= {key: True for key, value in (("stdin", stdin), ("tty", tty)) if value}
    pod = new_object("Pod", name, spec={"restartPolicy": restart, "containers": [container]})
    pairs = (pair.partition("=") for pair in (opts["labels"] or f"run={name}").split(","))
    pod["metadata"]["labels"] = {key: value for key, _, value in pairs}
    if not stdin or how["dry_run"]:
        make([pod], **how)
        return
    client, where = Client(), how["namespace"]
    path = kinds.find("pods").path(where)
    client.post(path, pod)
    try:
        code = _follow(client, where, name, tty=tty, ends=restart != "Always")
    finally:
        if rm:
            _remove(f"{path}/{name}", name)
    sys.exit(code)


def _container(
    name: str,
    argv: tuple[str, ...],
    *,
    image: str,
    whole: bool,
    env: tuple[str, ...],
    port: int | None,
    pull: str,
) -> Doc:
    made: Doc = {"name": name, "image": image}
    if argv:
        made["command" if whole else "args"] = list(argv)
    if env:
        if wrong := [pair for pair in env if pair.find("=") < 1]:
            raise Failure(f"expected --env NAME=VALUE, got {wrong[0]}")
        pairs = (pair.partition("=") for pair in env)
        made["env"] = [{"name": key, "value": value} for key, _, value in pairs]
    if port is not None:
        made["ports"] = [{"containerPort": port}]
    return made | ({"imagePullPolicy": pull} if pull else {})


def _remove(path: str, name: str) -> None:
    with tolerating("NotFound"):  # Do not hide the error that an earlier deletion has caused.
        Client().request("DELETE", path, b'{"gracePeriodSeconds": 1}')
        output.write(f"pod/{name} deleted\n")


def _follow(client: Client, namespace: str, pod: str, *, tty: bool, ends: bool) -> int:
    """Attach until the program ends. Return its exit code, or 0 if the pod restarts it."""
    if await_state(client, namespace, pod, pod) is None:
        raise timed_out(f"pod {pod} to be running or terminated")
    attach_from_start(namespace, pod, pod, stdin=True, tty=tty)
    if not ends:
        return 0
    state = await_state(client, namespace, pod, pod, ("terminated",), END_TIMEOUT_S)
    if state is None:
        raise timed_out(f"pod {pod} to be terminated")
    return int(state["terminated"].get("exitCode") or 0)
