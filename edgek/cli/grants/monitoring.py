"""`edgek host host-pid`, `edgek host host-mounts` and `edgek host logs`."""

from __future__ import annotations

import click

from edgek.api.grant import HOST_MOUNTS, HOST_PID, LOGS, Grant
from edgek.cli import options
from edgek.cli.grants import common


@click.command(HOST_PID, epilog=options.examples("sudo edgek host host-pid"))
def host_pid() -> None:
    """Let pods with hostPID see this host's processes.

    Even a privileged one cannot trace a process outside the pod, open its root, environ or fd in
    /proc, or enter the host's namespaces.
    """
    common.give(Grant(type=HOST_PID))


@click.command(HOST_MOUNTS, epilog=options.examples("sudo edgek host host-mounts"))
def host_mounts() -> None:
    """Let HostToContainer mounts follow this host's mounts."""
    common.give(Grant(type=HOST_MOUNTS))


@click.command(LOGS, epilog=options.examples("sudo edgek host logs"))
def logs() -> None:
    """Show containers' logs in /var/log, as Kubernetes does.

    Delete the pod of a log shipper that was running before the grant.
    """
    common.give(Grant(type=LOGS))
    click.echo("If a log shipper already runs on this host, delete its pod so that it starts anew.")
