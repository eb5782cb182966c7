"""`edgek dashboard`: opens the live page."""

from __future__ import annotations

import click

from edgek.cli import options
from edgek.cli.client.http import Client
from edgek.cli.failure import Failure


@click.command(
    epilog=options.examples("""
edgek dashboard
edgek dashboard --no-open --port 8002
edgek --kubeconfig alice.kubeconfig dashboard --remote
""")
)
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    default=0,
    help="The port on 127.0.0.1.  [default: a free one]",
)
@click.option("--no-open", is_flag=True, help="Only print the link, and start no browser.")
@click.option(
    "--remote",
    is_flag=True,
    help="Print a link to the node's TLS port for the kubeconfig's user, and exit.",
)
def dashboard(port: int, no_open: bool, remote: bool) -> None:
    """Open the live page in a browser, and serve it on 127.0.0.1 until interrupted.

    The login link works once, within two minutes. Press Enter for another one.
    """
    if remote and port:
        raise click.UsageError("--port and --remote cannot be used together")
    client = Client()
    try:
        client.request("GET", "/ui/").body()
    except Failure as failure:
        if failure.reason != "NotFound":
            raise
        raise Failure(f"the agent on {client.path} has no dashboard", "upgrade it") from failure
    if remote:
        code = client.request("POST", "/apis/edgek.dev/v1/dashboard/link", b"").json()["code"]
        click.echo(f"{client.path.rstrip('/')}/ui/#login={code}")
        click.echo("The link works once, within two minutes.", err=True)
        return
    client.request("GET", "/api").body()  # Fail now if the user is revoked.
    client.close()

    import trio

    from edgek.cli.host import dashboard_server

    try:
        trio.run(dashboard_server.serve, client, port, not no_open)
    except* KeyboardInterrupt:
        click.echo("", err=True)
