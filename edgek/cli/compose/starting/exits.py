"""`edgek compose wait`, and the exit codes that an attached `up` needs."""

from __future__ import annotations

import threading
from concurrent.futures import Future, as_completed

import click

from edgek.api.document import Doc
from edgek.cli.compose import services
from edgek.cli.compose.context import ComposeContext
from edgek.client import kinds, watching
from edgek.client.failure import Failure
from edgek.client.http import Client

KILLED = 137  # the exit code of a container that was removed before it had reported its own


def watch_exit(container: services.Container) -> Future[int]:
    """Watch a container in a thread, and return its future exit code."""
    end = Future[int]()
    client = Client()

    def watch() -> None:
        try:
            end.set_result(_exit_code(client, container))
        except Exception as error:
            end.set_exception(error)

    threading.Thread(target=watch, daemon=True).start()
    return end


def _exit_code(client: Client, container: services.Container) -> int:
    """Wait until a container's present run has ended, and return its exit code."""
    code = KILLED

    def has_ended(pod: Doc | None) -> bool:
        nonlocal code
        if pod is None or pod["metadata"]["uid"] != container.pod["metadata"]["uid"]:
            return True
        now = container._replace(pod=pod)
        if now.state != "exited" and now.last_exit == container.last_exit:
            return False
        code = now.last_exit.get("exitCode", KILLED)
        return True

    namespace = container.pod["metadata"]["namespace"]
    pods = kinds.find("pods")
    watching.until(client, pods, namespace, container.pod_name, has_ended, watching.Deadline(0))
    return code


@click.command()
@click.argument(
    "names", metavar="SERVICE...", nargs=-1, required=True, shell_complete=services.complete
)
@click.option("--down-project", is_flag=True, help="Then take the whole project down.")
@click.pass_obj
def wait(context: ComposeContext, names: tuple[str, ...], down_project: bool) -> None:
    """Wait until the containers of services have ended, and exit with the last one's code.

    Unlike Docker, it also answers for a container that has exited, and prints names, not IDs.
    """
    containers = [it for service in services.chosen(context, names) for it in service.containers]
    if not containers:
        raise Failure(f'no containers for project "{context.name}"')
    ends = {watch_exit(container): container for container in containers}
    code = 0
    for end in as_completed(ends):
        code = end.result()
        click.echo(f'container "{ends[end].name}" exited with status code {code}')
    if down_project:
        from edgek.cli.compose.stopping.down import take_down

        take_down(context, remove_orphans=True)
    raise click.exceptions.Exit(code)
