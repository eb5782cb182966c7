"""`edgek node`: adds, upgrades and reboots hosts over SSH, and removes them from the cluster."""

from __future__ import annotations

import signal
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import quote

import click

from edgek.api.document import Doc
from edgek.cli import complete, options
from edgek.cli.cluster import stranded
from edgek.cli.cluster.join import discard_points_option
from edgek.cli.console import Terminal
from edgek.cli.output import reports
from edgek.client.console import require_consent, say_lines
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.client.watching import Deadline
from edgek.util.humanize import counted

if TYPE_CHECKING:
    from edgek.procedures.replace.new_host import NewHostOptions


@click.group(
    epilog=options.examples("""
edgek node add pi@attic                install edgek there, and join it to this cluster
edgek node add pi@raspberrypi --name attic
edgek node add pi@new --replace cellar take the place of a dead host
./edgek-VERSION-ARCH node upgrade      upgrade every member to that file's version
edgek node upgrade pi@attic --file ~/Downloads
edgek node reboot --all                reboot every host, one at a time
edgek node failover cellar             go on without a host that has died
edgek node remove attic                it asks first, and a script needs --yes
""")
)
def node() -> None:
    """Add, upgrade, reboot, fail over and remove hosts.

    See also: edgek members, edgek get nodes, edgek cordon, edgek drain.
    """


_file_option = click.option(
    "--file",
    type=click.Path(exists=True, path_type=Path),
    help="The file edgek-VERSION-ARCH to install, or a folder of such files.",
)
_point_option = click.option(
    "--point",
    "points",
    metavar="PROJECT=POINT",
    multiple=True,
    callback=options.points_by_project,
    help="The copy of a dead host's project to go on from, if the newest is doubtful or damaged.",
)
_allow_unsettled_option = click.option(
    "--allow-unsettled", is_flag=True, help="Accept what is not Settled at the start."
)


@node.command(short_help="Install edgek on a host over SSH, and join it to the cluster.")
@click.argument("destination", metavar="[USER@]HOST")
@click.option("--name", default="", help="The node name to use, if the host's name is taken.")
@click.option("--import", "take", is_flag=True, help="Copy the host's objects into the cluster.")
@click.option("--discard", is_flag=True, help="Discard the host's objects.")
@discard_points_option
@click.option(
    "--replace",
    "old",
    metavar="NODE",
    shell_complete=complete.nodes,
    help="The dead node whose projects, labels, taints and vote the host takes over.",
)
@click.option(
    "-y",
    "--yes",
    is_flag=True,
    help="Go on under an enforcing SELinux. With --replace: the dead host is off for good.",
)
@click.option("--dry-run", is_flag=True, help="With --replace: only show the plan.")
@_point_option
@options.accept_damage_option
@_file_option
@reports.form_option
def add(
    *,
    destination: str,
    name: str,
    take: bool,
    discard: bool,
    without_points: tuple[str, ...],
    old: str | None,
    yes: bool,
    dry_run: bool,
    points: dict[str, str],
    file: Path | None,
    form: str,
) -> None:
    """Install edgek and its system packages on a host, and join it to this cluster.

    This uses your own ssh and its configuration, and sudo on that host. It is safe to repeat.

    With --replace, it shows a plan and asks. Then it removes the dead node, and brings that node's
    projects to the new host. Mount the dead host's data disk there first, if that has survived.
    """
    from edgek.procedures.hosts import builds, lost_points, node_add

    if take and discard:
        raise click.UsageError("--import and --discard cannot be used together")
    flags = []
    if take:
        flags.append("--import")
    if discard:
        flags.append("--discard")
    flags += (f"{lost_points.FLAG}={project}" for project in without_points)
    if old == "" or (old is None and (dry_run or points or form != "text")):
        raise click.UsageError("--dry-run, --point and --output need --replace with a node's name")
    found = builds.Builds(file, despite_selinux=yes)
    if old is not None:
        from edgek.procedures.replace.new_host import NewHostOptions

        _replace(NewHostOptions(destination, found, old, name, flags, dry_run, yes, points), form)
        return
    console = Terminal()
    name = node_add.add(destination, found, name, flags, console)
    console.say(f"node {name} is ready")
    with suppress(Failure):  # The host has joined in any case.
        if path := cluster.probe_paths(Client()).get(name):
            console.say("\n".join(path["message"]))


def _replace(chosen: NewHostOptions, form: str) -> None:
    from edgek.procedures import chooser
    from edgek.procedures.replace import new_host, planning, procedure

    client, console = Client(), Terminal(is_document=form != "text")
    with ExitStack() as stack:
        new = new_host.reach(stack, client, chosen, console)
        if new.stage == "Done":
            reports.show({"node": new.name, "replaces": chosen.old, "projects": []}, form)
            return
        plan = planning.plan(client, new, console)
        with chooser.refusing(plan.refusals):
            say_lines(console, plan.lines)
            if chosen.dry_run:
                console.say("Nothing was changed (dry run).")
            else:
                question = f"Is {chosen.old} switched off for good?"
                require_consent(console, question, yes=chosen.yes or new.stage != "New")
                procedure.run(client, plan, console)
            reports.show(plan.document(), form)


@node.command(short_help="Upgrade the members over SSH, one at a time.")
@click.argument("destinations", metavar="[[USER@]HOST]...", nargs=-1)
@_allow_unsettled_option
@_file_option
@options.timeout_option("5m")
def upgrade(
    destinations: tuple[str, ...], allow_unsettled: bool, file: Path | None, timeout_s: float
) -> None:
    """Upgrade every member to the version of this command, or of --file.

    ssh tries each member's name and then its address, so name only the logins that differ. It stops
    when the cluster does not settle after a host. It is safe to repeat, and never downgrades.
    """
    from edgek.procedures.hosts import builds, node_upgrade

    found = builds.Builds(file)
    chosen = node_upgrade.UpgradeOptions(destinations, found, allow_unsettled, timeout_s)
    node_upgrade.upgrade(Client(), chosen, Terminal())


@node.command(
    short_help="Reboot hosts over SSH, one at a time.",
    epilog=options.examples("""
edgek node reboot attic
edgek node reboot --all --dry-run      show what would move and what would pause
edgek node reboot --all pi@attic       every host, with a login that differs
"""),
)
@click.argument("hosts", metavar="[[USER@]HOST]...", nargs=-1, shell_complete=complete.nodes)
@click.option("--all", "every", is_flag=True, help="Reboot every host that is on.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask if services must pause.")
@click.option("--dry-run", is_flag=True, help="Only show the plan.")
@_allow_unsettled_option
@options.timeout_option("15m")
def reboot(
    hosts: tuple[str, ...],
    every: bool,
    yes: bool,
    dry_run: bool,
    allow_unsettled: bool,
    timeout_s: float,
) -> None:
    """Reboot hosts one at a time, and this one last.

    Pods that may run twice move away first. The others stop and start with their host: it names
    those beforehand, and asks. After each host it waits for a new boot and for Settled, up to
    --timeout. Part-time hosts that are off are passed over.

    After an interruption, run the same command again. It skips the hosts that it has rebooted.
    """
    from edgek.procedures.reboot import procedure

    if not (hosts or every):
        raise click.UsageError("name the hosts, or give --all")
    if every and not all("@" in host for host in hosts):
        raise click.UsageError("with --all, name only the logins that differ, as USER@HOST")
    for number in (signal.SIGHUP, signal.SIGTERM):  # A lost terminal must not leave a cordon.
        signal.signal(number, signal.default_int_handler)
    chosen = procedure.RebootOptions(hosts, every, yes, dry_run, allow_unsettled, timeout_s)
    procedure.reboot(Client(), chosen, Terminal())


@node.command(short_help="Go on without a host that has died.")
@click.argument("name", metavar="NAME", shell_complete=complete.nodes)
@click.option("-y", "--yes", is_flag=True, help="Do not ask: the host is switched off.")
@click.option("--dry-run", is_flag=True, help="Only say what would happen.")
@_point_option
@options.accept_damage_option
@options.timeout_option("0")
@reports.form_option
def failover(
    name: str, yes: bool, dry_run: bool, points: dict[str, str], timeout_s: float, form: str
) -> None:
    """Run a dead host's projects from their replicas, and take over its backups and other duties.

    It shows what would be lost, and asks whether the host is switched off. That host may return
    later, and starts nothing on its old data. After an interruption, run it again.
    """
    from edgek.procedures import chooser
    from edgek.procedures.failover import procedure, report

    client, console = Client(), Terminal(is_document=form != "text")
    with ExitStack() as stack:
        plan = procedure.plan(
            stack, client, procedure.FailoverOptions(name, points, yes, dry_run), console
        )
        stack.enter_context(chooser.refusing(plan.refusals))
        say_lines(console, plan.lines())
        if dry_run:
            console.say("Nothing was changed (dry run).")
            reports.show(plan.document, form)
            return
        procedure.require_switched_off(name, console, yes=yes)
        result = procedure.run(client, plan, console, Deadline(timeout_s))
        say_lines(console, report.result_lines(result))
        reports.show(result, form)
        report.require_done(result)


@node.command(short_help="Remove a host from the cluster permanently.")
@click.argument("name", metavar="NAME", shell_complete=complete.nodes)
@click.option(
    "--force",
    is_flag=True,
    help="Allow removing this host or a fencing voter.",
)
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
@reports.form_option
def remove(name: str, force: bool, yes: bool, form: str) -> None:
    """Remove a host from the cluster and revoke its key.

    Use this for a host that is broken or retired. Controllers recreate its pods on other hosts.
    Claims whose volumes are on it become Lost, and their pods wait for `edgek volume recover`. To
    come back, the host must join again with a new token.

    If this host is catching up and a lost member has the rest of the changes, removing that member
    ends the wait. This host then acts on the part that it has. So even with --force, you must first
    stop all that writes data, and the refusal prints the commands.
    """
    client, console = Client(), Terminal()
    found = stranded.ask(client, name)
    if not yes:
        _show_losses(name, found, console)
    require_consent(console, f"Remove node {name} permanently?", yes=yes)
    result = found | cluster.post(client, f"removals/{quote(name, safe='')}", {"force": force})
    if form != "text":
        reports.show(result, form)
        return
    console.say("\n  ".join([f"node {name} removed", *stranded.lines(result), *_pods(result)]))
    console.say("  it still has the gossip key; if you do not trust it, run: edgek keys rotate")


def _show_losses(name: str, found: Doc, console: Terminal) -> None:
    if lines := list(stranded.lines(found)):
        console.note("\n  ".join([f"If node {name} is removed:", *lines]))
    if any(volume["claim"] for volume in found["volumes"]):
        save = f"edgek drain {name} --move-volumes"
        if found.get("hasFailingDisk"):  # A move has to write to the volume's own disk.
            save = "edgek volume cp PROJECT/VOLUME:/ FOLDER"
        console.note(f"If the host still runs, first save its volumes: {save}")


def _pods(result: Doc) -> list[str]:
    if not result["pods"]:
        return ["no pods were bound to it"]
    bare, waiting = result["barePods"], len(result.get("waitingPods", ()))
    of_sets = result["pods"] - len(bare) - waiting
    lines = [f"{counted(of_sets, 'pod')} will be recreated on other nodes"] if of_sets > 0 else []
    if waiting:
        lines.append(f"{counted(waiting, 'pod')} cannot run again until these claims are recovered")
    if bare:
        names = ", ".join(bare[:5]) + (" ..." if len(bare) > 5 else "")
        lines.append(f"{counted(len(bare), 'pod')} without a controller deleted: {names}")
    if result["live"]:
        lines.append("its agent and containers still run; on that host: systemctl stop edgek")
    return lines
