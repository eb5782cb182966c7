"""`edgek version`: prints the versions of the command and of the agent."""

from __future__ import annotations

import sys

import click

from edgek import __version__
from edgek.cli import options
from edgek.cli.output import formats as output


@click.command(
    epilog=options.examples("""
edgek version
edgek version --client
""")
)
@click.option("--client", "client_only", is_flag=True, help="Show only this command's version.")
def version(client_only: bool) -> None:
    """Show the versions of this command, of its Python and OpenSSL, and of the agent."""
    import ssl

    from edgek.client.http import Client

    python = sys.version.split()[0]
    openssl = " ".join(ssl.OPENSSL_VERSION.split()[:2])
    output.write(f"edgek {__version__} (Python {python}, {openssl})\n")
    if not client_only:
        agent = Client().get("/version")
        output.write(
            f"agent {agent['edgek']} (API as Kubernetes {agent['major']}.{agent['minor']})\n"
        )
