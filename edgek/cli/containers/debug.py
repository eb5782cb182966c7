"""`edgek debug`: adds an ephemeral container to a running pod.

With -i it shows the output from the program's start. As in kubectl, it does not pass on the exit
code, and fails only if the container has failed before the attach.
"""

from __future__ import annotations

import secrets
import sys
from typing import Any

import click

from edgek.cli import complete, options, pod_arguments
from edgek.cli.containers.attach import attach_from_start, await_state
from edgek.cli.output import formats as output
from edgek.client import kinds, targets
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.watching import timed_out


@click.command(
    epilog=options.examples("""
edgek debug web -it --image busybox:1                 a shell beside the pod's containers
edgek debug web -it --image busybox:1 --target app    a shell that sees the processes of app
edgek debug web --image busybox:1 -- wget -qO- http://127.0.0.1/
"""),
)
@click.option("-i", "--stdin", is_flag=True, help="Pass standard input to the container.")
@click.option("-t", "--tty", is_flag=True, help="Give the program a terminal.")
@click.option("--image", required=True, metavar="IMAGE", help="The image of the new container.")
@click.option("--target", metavar="NAME", default="", help="Share this container's processes.")
@click.option("-c", "--container", metavar="NAME", default="", help="[default: debugger-…]")
@options.namespace_option
@click.argument("pod", metavar="POD | KIND/NAME", shell_complete=complete.pods)
@click.argument("argv", metavar="[-- PROGRAM [ARGUMENT...]]", nargs=-1, type=click.UNPROCESSED)
def debug(
    stdin: bool,
    tty: bool,
    image: str,
    target: str,
    container: str,
    namespace: str,
    pod: str,
    argv: tuple[str, ...],
) -> None:
    """Add a container with debugging tools to a running pod.

    The container shares the pod's network and, with --target, the processes of one container. It
    runs PROGRAM once, or the image's default command. `edgek logs` shows its output.

    As in kubectl, -i does not pass on the program's exit code. A failed program fails this command
    only if it has ended before the attach.
    """
    client = Client()
    name = pod_arguments.running(client, namespace, pod)
    container = container or f"debugger-{secrets.token_hex(3)}"
    spec: dict[str, Any] = {"name": container, "image": image, "stdin": stdin, "tty": tty}
    spec |= {"targetContainerName": target} if target else {}
    spec |= {"command": list(argv)} if argv else {}
    path = kinds.find("pods").path(namespace, name, "ephemeralcontainers")
    patch = {"spec": {"ephemeralContainers": [spec]}}
    client.patch(path, patch, "application/strategic-merge-patch+json")
    if not stdin and not tty:
        output.write(f"edgek logs -f {name} -c {container}{targets.namespace_flag(namespace)}\n")
        return
    state = await_state(client, namespace, name, container)
    if state is None:
        raise timed_out(f"{container} to start")
    ended = state.get("terminated", {})
    if tty and not ended:
        sys.stderr.write("edgek: attached; if you do not see a prompt, press Enter\n")
    attach_from_start(namespace, name, container, stdin=stdin, tty=tty)
    if ended.get("exitCode"):
        cause = ended.get("message") or f"exit code {ended['exitCode']}"
        raise Failure(f"{container} has already exited ({ended.get('reason')}): {cause}")
