"""`edgek install` and `edgek uninstall`."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import click

from edgek import __version__
from edgek.cli import options
from edgek.cli.console import Terminal
from edgek.client.console import require_consent
from edgek.client.failure import Failure
from edgek.errors import EdgekError
from edgek.host.facts.findings import CLUSTER_PORTS, ERROR
from edgek.host.install import (
    acceptance,
    host,
    manager,
    network_managers,
    packages,
    record,
    sample,
    storage_driver,
)
from edgek.host.install.first_steps import FIRST_STEPS
from edgek.host.install.grants import ledger, refusals
from edgek.host.install.system import (
    MANIFESTS,
    RUN,
    STATE,
    USER,
    VENV,
    InstallError,
    exclusive,
    has_systemd,
    run,
)
from edgek.host.mounts import volatile
from edgek.procedures.install_errors import as_failure

_DOCKER_BLOCKS = (
    "Docker is on this host, and its firewall rules can block the traffic of edgek's pods"
)
_EDGEK = VENV / "bin" / "edgek"
_TIMEOUT = "--timeout=180s"


@click.command(
    epilog=options.examples("""
sudo edgek install                        install or upgrade, and start the node
sudo edgek install --sample               also run a small web server named hello
sudo edgek install --join - < token.txt   install, and join another host's cluster
edgek install --root ./image              only write the files below a directory
""")
)
@click.option("--join", "token", metavar="TOKEN|-", help="Join the cluster that made this token.")
@click.option("--sample", "with_sample", is_flag=True, help="Run the sample application.")
@click.option(
    "--root",
    type=click.Path(path_type=Path, file_okay=False, resolve_path=True),
    help="Only write the files, below this directory. For packages and disk images.",
)
@click.option("--packages", "agreed", is_flag=True, help="Install system packages without asking.")
@click.option("-y", "--yes", is_flag=True, help="Go on under an enforcing SELinux.")
def install(
    token: str | None, with_sample: bool, root: Path | None, agreed: bool = False, yes: bool = False
) -> None:
    """Install edgek on this host and start it.

    This creates the user edgek, copies the running program to /opt/edgek and installs the systemd
    units. It is safe to repeat. On a host that has edgek it upgrades or repairs the installation,
    and restarts no pod. If the new agent does not become ready, the previous version is put back.
    It changes nothing while a member older than the previous release is running.
    On a terminal, it offers to install the system packages that are missing, and lets apt remove
    nothing. With neither a terminal nor --packages, it only prints the command that installs them.

    --root needs no root rights. Run it on the target's architecture and, for a wheel, with the
    target's version of Python. Then run `edgek install` once on each host.
    """
    if root is not None:
        if token or with_sample or agreed:
            raise click.UsageError("--root excludes --join, --sample and --packages.")
        with as_failure():
            host.write_files(root, _step)
        click.echo(f"The files are below {root}. On the host, finish with: sudo edgek install")
        return
    token = sys.stdin.read(4096).strip() if token == "-" else token
    if has_systemd():  # Otherwise the agent and its pods would inherit this.
        signal.signal(signal.SIGHUP, signal.SIG_IGN)  # A lost terminal must not stop a rollback.
    extra = (packages.BUSYBOX,) if with_sample else ()
    is_first = not record.FILE.exists()
    with as_failure():
        _check_platform(despite_selinux=yes)
        _check_state_lasts()
        _check_members()
        if agreed or sys.stdin.isatty():
            _offer_packages(extra, agreed)
        if with_sample and packages.locate(packages.BUSYBOX):
            # Now, because a repair replaces the directory that we run from.
            images = [sample.archive(), sample.second_version()]
        host.install(_step, _wait_for_node, also_needed=extra)
        if token is not None:
            _join(token)
        _step("Waiting until the node is ready")
        node = _wait_for_node()
        if ledger.lacks_ufw():
            _offer_grant("ufw", "ufw is enabled, and blocks the traffic of edgek's pods")
        elif ledger.lacks_docker():
            _offer_grant("docker", _DOCKER_BLOCKS)
        if with_sample:
            _run_sample(images)
    click.echo(f"\nedgek {__version__} is running as node {node}.")
    if manager.package_differs():
        click.echo("dpkg lists another build as the package edgek. To correct that, run:")
        click.echo(f"  sudo apt install ./edgek_{__version__}_$(dpkg --print-architecture).deb")
    if has_systemd() and storage_driver.needs_conversion(STATE):
        click.echo(f"{storage_driver.VFS} Run: {storage_driver.CONVERT}")
    for finding in network_managers.check():
        click.echo(f"{finding.message} Run: {' && '.join(finding.fix)}")
    if packages.locate(packages.CRUN) is None:
        click.echo(f"{packages.CRUN_REASON} Run: {packages.install_command([packages.CRUN])}")
    if packages.locate(packages.HAPROXY) is None:
        click.echo(f"To serve Ingresses, run: {packages.install_command([packages.HAPROXY])}")
    if is_first:
        click.echo("\n".join(FIRST_STEPS))


@click.command(
    epilog=options.examples("""
sudo edgek uninstall            keep the data; edgek install brings everything back
sudo edgek uninstall --purge    ask, then delete the data too
""")
)
@click.option("--purge", is_flag=True, help=f"Also delete {STATE} and the user {USER}.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
@click.option(
    "--volumes-to",
    type=click.Path(path_type=Path),
    metavar="FOLDER",
    help="First copy the named volumes into this new folder, with their owners.",
)
def uninstall(purge: bool, yes: bool, volumes_to: Path | None) -> None:
    """Stop edgek and its pods, and remove the program from this host.

    Only files that the installation made are removed, and all grants are revoked. Objects, images
    and volumes stay unless you pass --purge. Your manifests and settings in /etc/edgek always stay.
    If this host is one of several, run `edgek drain` first.

    A copied volume's folder is named PROJECT_VOLUME. Its files lose setuid bits and capabilities.
    """
    linked = STATE.resolve() if STATE.is_symlink() else None
    terminal = Terminal(asks_on_stdout=True)
    export = None
    if os.geteuid() == 0 and (volumes_to or (terminal.can_ask and not yes)):
        from edgek.procedures.hosts import volume_export

        export = volume_export.choose(volumes_to, terminal)
    if purge and not yes:  # It comes last, so a person knows whether the volumes are written out.
        terminal.say(_purge_warning())
        require_consent(terminal, yes=False)
    from edgek.procedures.protect import redundant_replicas

    with as_failure():
        host.uninstall(_step, purge=purge, export=export, redundant=redundant_replicas.names)
    click.echo("edgek is uninstalled.")
    if export:
        terminal.say(
            f"The volumes are plain folders in {export.target}, which only root can enter."
        )
    if manager.package_differs():
        click.echo("Its Debian package is still there. To remove it, run: sudo apt remove edgek")
    if not purge and STATE.exists():
        click.echo(f"Its data stays in {STATE}, where `edgek install` will find it again.")
    elif purge and linked:
        click.echo(f"{STATE} was a link. The data in {linked} stays until you delete it.")
    if MANIFESTS.is_dir() and any(MANIFESTS.iterdir()):
        click.echo(f"Your files in {MANIFESTS} stay.")


def _purge_warning() -> str:
    from edgek.cli.cluster import stranded

    warning = f"This deletes all objects, Secrets, images and volumes in {STATE}."
    if claims := stranded.of_this_host(below=STATE):
        warning += f" That includes the volumes {', '.join(claims)}."
    return f"{warning} Folders elsewhere stay.{_way_back()}"


def _way_back() -> str:
    """Return the sentence that names this host's adopted projects, or "" if it has none."""
    from edgek.procedures.docker.record import IN_DOCKER, read_all

    with contextlib.suppress(Failure, OSError):  # A damaged record must not prevent a removal.
        if names := ", ".join(it.project for it in read_all().values() if it.state != IN_DOCKER):
            return f" To give {names} back to Docker, run `sudo edgek adopt --undo` first."
    return ""


def _check_platform(*, despite_selinux: bool) -> None:
    """Print this host's limits. Raise InstallError if no pod can run on a new installation."""
    from edgek.procedures.doctor import platform, programs

    with contextlib.suppress(PermissionError):  # The next step asks for root.
        if refusals.settings().get("witness"):
            return
    found = platform.read(USER, None)
    has_podman, version = programs.podman_version()
    errors = []
    for finding in platform.check(found, version if has_podman else ""):
        text = "\n    ".join((finding.message, *finding.fix))
        if finding.severity == ERROR and not record.FILE.exists():  # An upgrade harms nothing.
            errors.append(text)
        else:
            _step(text)
    if errors:
        raise InstallError("\n".join(("No pod could run here. Nothing was changed.", *errors)))
    if found.is_enforcing and not despite_selinux and not record.FILE.exists():
        raise InstallError(
            "SELinux is enforcing. edgek is untested with that, and its pods and its proxy "
            "probably do not start. Nothing was changed.\n  To try it all the same, add --yes."
        )
    for note in (platform.how_tested(os.uname().machine), *platform.notes(found)):
        _step(note)


def _check_state_lasts() -> None:
    """Raise InstallError if a new installation would lose its data at a boot."""
    if where := volatile.find((STATE, STATE / "volumes")):
        problem = f"{where}, so what edgek stores there is gone after a boot."
        remedy = f"To keep it, {volatile.REMEDY}."
        if not record.FILE.exists():
            raise InstallError(f"{problem} Nothing was changed.\n  {remedy}")
        _step(f"{problem} {remedy}")  # An upgrade or a repair harms nothing.


def _check_members() -> None:
    """Raise Failure if an upgrade would split the cluster. A repair is never refused."""
    if os.geteuid() != 0 or acceptance.is_installed():  # The next step asks for root.
        return
    from edgek.procedures.hosts import older_members, running_members

    settings = refusals.settings()
    socket = Path(settings.get("run_dir", RUN), "edgek.sock")
    state_dir = Path(settings.get("state_dir", STATE))
    if state_dir.is_dir():
        older_members.refuse(running_members.membership(socket, state_dir))


def _offer_packages(extra: tuple[packages.Package, ...], agreed: bool) -> None:
    absent, needed = manager.offered(extra), packages.missing(extra)
    if not absent and not manager.was_interrupted():
        return
    with exclusive():  # It refuses all but root. The question must not keep other commands out.
        names = ", ".join(package.apt for package in absent) or "those of an interrupted run"
        _step(f"System packages are missing: {names}")
    if agreed or _confirm("Install them? Their services stay off.", default=True):
        with exclusive():
            try:
                manager.install(absent, _step)
            except InstallError as error:
                if needed:
                    raise
                _step(f"{error}\nedgek runs without them, so the installation goes on.")


def _confirm(question: str, *, default: bool = False) -> bool:
    return Terminal(asks_on_stdout=True).confirm(question, default=default)


def _join(token: str) -> None:
    from edgek.cluster.security import tokens

    cluster = json.loads(run(_EDGEK, "init", "-o", "json").stdout)
    with contextlib.suppress(EdgekError):  # `edgek join` says what is wrong with a token.
        same = tokens.decode(token).fingerprint.hex() == cluster["caFingerprint"]
        if same and cluster["members"] > 1:
            _step("This host is already a member of that cluster.")
            return
    # A lone host runs without these ports, but a member's agent would not start.
    for finding in json.loads(run(_EDGEK, "doctor", "-o", "json", check=False).stdout)["findings"]:
        if finding.get("setting") in CLUSTER_PORTS:
            raise Failure("edgek is installed, but this host cannot join.", finding["message"])
    _step("Joining the cluster")
    _edgek("join", "-", stdin=token.encode())


def _offer_grant(name: str, reason: str) -> None:
    """Offer the grant that lets pods through a firewall, or print its command."""
    _step(reason)
    if sys.stdin.isatty() and _confirm("Let that traffic through?", default=True):
        _edgek("host", name)
    else:
        _step(f"To let it through, run: sudo edgek host {name}")


def _wait_for_node() -> str:
    node: str = json.loads(run(_EDGEK, "init", "-o", "json").stdout)["node"]
    status = json.loads(run(_EDGEK, "status", "-o", "json", check=False).stdout or "{}")
    if status.get("role") != "witness":  # A witness has no Node.
        ready = ("wait", "--for=condition=Ready", f"node/{node}", "--timeout=90s")
        if run(_EDGEK, *ready, check=False).returncode != 0:
            path = 'jsonpath={.status.conditions[?(@.type=="Ready")].message}'
            why = run(_EDGEK, "get", "node", node, "-o", path, check=False).stdout.strip()
            raise InstallError(
                f"The node is not ready: {why or 'no answer'}\n"
                "  To find out more, run: sudo edgek doctor"
            )
    return node


def _run_sample(images: list[bytes]) -> None:
    _step("Starting the sample")
    for image in images:
        _edgek("image", "import", "-", stdin=image)
    # A Deployment of that name may be the user's own, or the sample with the user's changes.
    if run(_EDGEK, "get", "deployment", "hello", check=False).returncode != 0:
        _edgek("apply", "-f", str(VENV / "share" / "hello.yaml"))
    _edgek("rollout", "status", "deployment/hello", _TIMEOUT)
    service = run(_EDGEK, "get", "service", "hello", "-o", "jsonpath={.spec.clusterIP}")
    click.echo(f"The sample answers at http://{service.stdout.strip()}/")


def _edgek(*argv: str, stdin: bytes = b"") -> None:
    """Run the installed command, which prints its own progress and errors."""
    code = subprocess.run([_EDGEK, *argv], input=stdin).returncode
    if code != 0:
        raise Failure(f"edgek is installed, but `edgek {argv[0]}` failed.", code=code)


def _step(message: str) -> None:
    with contextlib.suppress(OSError):  # The work must go on when an SSH connection is lost.
        click.echo(f"==> {message}")
