"""`edgek dashboard`: opens the live page."""

from __future__ import annotations

import math
import os
import sys
from collections.abc import Iterator

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.console import Terminal
from edgek.client.failure import one_line
from edgek.client.http import Client
from edgek.util.humanize import counted

LINK_PATH = "/apis/edgek.dev/v1/dashboard/link"


def _whole_seconds(ctx: click.Context, param: click.Parameter, text: str | None) -> int | None:
    return None if text is None else math.ceil(options.duration(ctx, param, text))


@click.command(
    epilog=options.examples("""
edgek dashboard
sudo edgek dashboard --remote
sudo edgek dashboard --ttl 30d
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
    help="Print a link to the node's TLS port, for a laptop or a phone, and exit.",
)
@click.option(
    "--ttl",
    "ttl_s",
    metavar="TIME",
    callback=_whole_seconds,
    help="Like --remote, but the browser stays logged in for this long, at most 30d.",
)
def dashboard(port: int, no_open: bool, remote: bool, ttl_s: int | None) -> None:
    """Open the live page in a browser, and serve it on 127.0.0.1 until interrupted.

    The login link works once, within two minutes. Press Enter for another one. On a node
    without a screen, the command offers a link for another device instead, as --remote gives.
    It does not ask a script, nor with --port or --no-open.
    """
    flag = "--remote" if remote else "--ttl"
    remote = remote or ttl_s is not None
    if remote and port:
        raise click.UsageError(f"--port and {flag} cannot be used together")
    client = Client()
    client.request("GET", "/api").body()  # Fail now without an agent, or if the user is revoked.
    is_screenless = not (client.remote or port or no_open or _has_browser())
    if remote or (is_screenless and _wants_remote_link()):
        _print_remote_link(client, ttl_s)
        return
    client.close()

    import trio

    from edgek.cli.host import dashboard_server

    try:
        trio.run(dashboard_server.serve, client, port, not no_open and _has_browser())
    except* KeyboardInterrupt:
        click.echo("", err=True)


def _has_browser() -> bool:
    """A text browser would take over the terminal, and cannot show the page."""
    names = ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER")
    return sys.platform == "darwin" or any(map(os.environ.get, names))


def _wants_remote_link() -> bool:
    """Ask a person at the terminal. A script or a background job only gets a hint."""
    try:
        is_attended = os.isatty(1) and os.isatty(2) and os.tcgetpgrp(0) == os.getpgrp()
    except OSError:  # The input is not this process's terminal.
        is_attended = False
    if not is_attended:
        click.echo("For a link that opens on a laptop or a phone, add --remote.", err=True)
        return False
    question = "This host has no screen. Open its TLS port, with a link for a laptop or a phone?"
    return Terminal().confirm(question, default=True)


def _print_remote_link(client: Client, ttl_s: int | None) -> None:
    """Print the link alone on standard output, and what to expect on standard error."""
    query = "open=true" if ttl_s is None else f"open=true&ttlSeconds={ttl_s}"
    link = client.request("POST", f"{LINK_PATH}?{query}", b"").json()
    if client.remote:
        origins = [client.path.rstrip("/")]
    else:
        hosts = (f"[{each}]" if ":" in each else each for each in link["addresses"])
        origins = [f"https://{host}:{link['port']}" for host in hosts]
    click.echo(f"{origins[0]}/ui/#login={link['code']}")
    click.echo("The link works once, within two minutes.", err=True)
    for line in _explanation(link, origins[1:]):
        click.echo(line, err=True)


def _lifetime(seconds: int) -> str:
    for unit, unit_s in (("day", 86_400), ("hour", 3600), ("minute", 60)):
        if seconds % unit_s == 0:
            return counted(seconds // unit_s, unit)
    return counted(seconds, "second")


def _explanation(link: Doc, other_origins: list[str]) -> Iterator[str]:
    rights = ", an administrator," if "port" in link else ""
    lifetime = _lifetime(link["sessionSeconds"])
    yield f"Whoever opens it acts as {one_line(link['user'])}{rights} for up to {lifetime}."
    if link.get("lasting"):
        yield "That browser stays logged in, also when the host restarts, so bookmark the page."
        yield "An administrator finds the login with `edgek user list`, and can revoke it."
    if other_origins:
        yield f"This host is also at {' and '.join(other_origins)}."
    yield ""
    yield "The browser will say that the connection is not private, because the cluster signs its"
    yield "own certificates. View the certificate, and go on only if its SHA-256 fingerprint is"
    yield f"  {link['fingerprint']}"
    for block in link.get("firewall", ()):
        yield ""
        yield f"Warning: {one_line(block['message'])} Run this, and then ask for a new link:"
        yield from (f"  {one_line(command)}" for command in block["commands"])
    if "port" in link and not link["firewall"]:
        yield f"If the page does not load, let TCP port {link['port']} through your firewalls."
