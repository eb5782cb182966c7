"""`edgek restart`: stops containers and starts them again."""

from __future__ import annotations

import click

from edgek.cli import options
from edgek.cli.plain import acting, names
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.targets import namespace_flag


@click.command(
    epilog=options.examples("""
edgek restart photos_server
edgek restart -n blog db       if several projects have a container of that name
""")
)
@click.argument("words", metavar="CONTAINER...", nargs=-1, required=True)
@click.option(
    "-t",
    "--timeout",
    "--time",
    type=int,
    metavar="SECONDS",
    help="Kill a container that takes longer to stop.  [default: its stop_grace_period]",
)
@options.project_option
def restart(words: tuple[str, ...], timeout: int | None, namespace: str) -> None:
    """Restart containers of Compose projects, by the names or IDs that `edgek ps` lists.

    They keep their files and logs.
    """
    for word in words:
        if "/" in word:
            hint = f"run `edgek rollout restart {word}{namespace_flag(namespace)}`"
            raise Failure(f"{word} is not a container's name", hint)
    client = Client()
    found = [names.require(client, namespace, word) for word in words]
    acting.change_state("restart", found, timeout)
