"""The steps of `edgek install` and `edgek uninstall`, in order.

An upgrade watches only the agent, and not the fencer. The previous version is put back with its
units and those of the grants, on the store as the new agent left it. A run that continues an
interrupted one puts back only the program. The new agent raises the store's level only once the
previous version is gone (`acceptance.py`).

If the previous version fails too, the fault may be the host's. The new version then stays
installed, and the store is intact.
"""

from __future__ import annotations

import contextlib
import os
import pwd
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

from edgek.host.install import (
    environment,
    independence,
    limits,
    network_managers,
    packages,
    plain_volumes,
    storage_driver,
    supervised,
    units,
)
from edgek.host.install.grants import ledger
from edgek.host.install.grants.replica_directory import Redundant
from edgek.host.install.record import InstallRecord, refuse_mounts_below, remove
from edgek.host.install.system import (
    MANIFESTS,
    PREFIX,
    RUN,
    STATE,
    USER,
    VENV,
    InstallError,
    exclusive,
    has_systemd,
    run,
)

COMMAND = Path("/usr/local/bin/edgek")
PACKAGED_COMMAND = Path("/usr/bin/edgek")  # a link that the Debian package has
SHARE = PREFIX / "share"
_SUPERVISED = supervised.Host(state_dir=STATE, run_dir=RUN, manifests_dir=MANIFESTS)
# How long a new agent must keep running. By then one that hangs has ended itself, and the
# Node's conditions are no longer those of the previous agent.
STEADY_S = 10.0

Report = Callable[[str], None]
Units = dict[Path, bytes]


class Before(NamedTuple):
    """The files that the previous version needs, if it is put back."""

    units: Units
    grants: Units


def write_files(root: Path, report: Report) -> None:
    """Write the program and the units below `root`. Make no user and start nothing."""
    os.umask(0o022)
    root.mkdir(parents=True, exist_ok=True)
    record, contents = InstallRecord(root), units.files()
    _install_program(record, report)
    environment.forget_previous(record)
    units.write(record, contents)
    network_managers.write(record)


def install(
    report: Report, ready: Callable[[], object], *, also_needed: tuple[packages.Package, ...] = ()
) -> None:
    """Install, upgrade or repair edgek on this host, and start it. No pod is restarted.

    `ready` raises InstallError unless the node becomes ready. An upgrade is undone if it does."""
    if packages.missing(also_needed):
        absent = packages.missing((*also_needed, packages.CRUN))
        raise InstallError(
            f"This host lacks system packages that edgek needs. Nothing was changed. Run:\n"
            f"  {packages.install_command(absent)}"
        )
    if packages.locate(packages.AGE) is None:
        report(f"Backups need age. To make them, run: {packages.install_command([packages.AGE])}")
    with exclusive():
        record = InstallRecord()
        contents = units.files()  # Now: the next step may replace the directory that we run from.
        supervised.ensure_user(STATE)
        STATE.chmod(0o711)
        before = Before(units.installed(), ledger.programs())
        record.make_directory(MANIFESTS)
        _doubt_unchecked(record, report, ready)
        ledger.rename_modules(record.at(VENV))
        _install_program(record, report, partial(_prepare_host, record, contents))
        if environment.has_previous(record):
            _upgrade(record, contents, before, report, ready)
        else:
            ledger.repair(report)
            _start(record, contents, report)


def _prepare_host(record: InstallRecord, contents: Units) -> None:
    """Do all that takes time before the program is switched. A running agent starts its helpers
    from the installed program, and takes their failure for that of a disk. So its restart must
    follow the switch at once."""
    limits.raise_all(record)
    network_managers.exclude_devices(record)
    independence.protect_packages(record)
    independence.keep_runc(record)
    _load_units(record, contents)


def _load_units(record: InstallRecord, contents: Units) -> None:
    if has_systemd():
        if (STATE / ".config").is_dir():  # `--root` and restored backups leave it to root.
            run("chown", "-hR", f"{USER}:", STATE / ".config")
        storage_driver.configure(STATE)
        units.write(record, contents)
        units.enable(record)


def _start(record: InstallRecord, contents: Units, report: Report) -> None:
    if has_systemd():
        report("Starting edgek.service")
        units.start(record)
        units.set_up_watch(contents)
    else:
        report("Starting the agent. This host has no systemd, so it will not start at boot.")
        if record.restart_needed:
            supervised.stop_agent(_SUPERVISED)
        supervised.launch(_SUPERVISED)
    record.need_restart(False)


def _upgrade(
    record: InstallRecord,
    contents: Units,
    before: Before,
    report: Report,
    ready: Callable[[], object],
) -> None:
    """Keep the new version only if its agent works, or if the previous one does not work either."""

    def start_new() -> None:
        _start(record, contents, report)
        ledger.repair(report)

    if error := _attempt(start_new, report, ready):
        report("The new agent did not become ready. Putting the previous version back")
        try:
            record.need_restart()
            ledger.put_back(before.grants)
            if has_systemd():
                units.withdraw(path for path in contents if path not in before.units)
            _load_units(record, before.units)
        except (InstallError, OSError) as problem:  # Its agent must start all the same.
            report(f"Not all units were put back. Run that version's `install` later: {problem}")
        environment.go_back(record)
        if again := _attempt(partial(_start, record, before.units, report), report, ready):
            environment.go_forward(record)  # Only it may be able to open the store by now.
            ledger.repair(report)
            with contextlib.suppress(InstallError):
                _load_units(record, contents)
                _start(record, contents, report)
            error += f"\nThe previous version failed too, so the new one stays installed. {again}"
        else:
            error += "\nThe upgrade was undone, and the previous version is running again."
    environment.forget_previous(record)
    if error:
        raise InstallError(error)


def _doubt_unchecked(record: InstallRecord, report: Report, ready: Callable[[], object]) -> None:
    """After an interrupted check, keep the previous version unless the installed one works."""
    if environment.has_previous(record) and not record.restart_needed:
        record.need_restart(bool(_attempt(lambda: None, report, ready)))


def _attempt(start: Callable[[], None], report: Report, ready: Callable[[], object]) -> str:
    """Call `start`, and watch the installed version. Return why it fails, or ""."""
    agent_pid = units.agent_pid if has_systemd() else partial(supervised.agent_pid, _SUPERVISED)
    began = time.time()
    try:
        start()
        report(f"Checking that the agent keeps running for {STEADY_S:g} seconds")
        first = agent_pid()
        time.sleep(STEADY_S)
        if first is None or agent_pid() != first:
            log = units.log_end(began) if has_systemd() else supervised.tail(_SUPERVISED.log)
            return f"The agent ended soon after its start. The end of its log:\n{log}"
        ready()
    except (InstallError, OSError) as error:
        return str(error)
    return ""


def uninstall(
    report: Report,
    *,
    purge: bool,
    export: plain_volumes.Export | None = None,
    redundant: Redundant = tuple,
) -> None:
    """Stop edgek and its pods and remove the program. With `purge`, delete its data and user."""
    with exclusive():
        record = InstallRecord()
        if purge and not STATE.is_symlink():
            refuse_mounts_below(STATE)
        ledger.refuse_last_copies(ledger.recorded(), redundant)
        if export:
            plain_volumes.check(export)
        if environment.is_ours(record):
            record.own(VENV)
        report("Stopping the agent and its pods")
        if has_systemd():
            units.stop()
        elif _user_exists():
            supervised.stop_agent(_SUPERVISED)
            supervised.kill_host(_SUPERVISED)
        if export:
            plain_volumes.write(export, report)
        ledger.take_back_all(report)
        _remove_network(report)
        remove(RUN)
        if purge:
            report(f"Deleting {STATE} and the user {USER}")
            remove(STATE)
            if _user_exists():
                run("userdel", USER)
        report("Removing the program")
        record.remove_all()
        if has_systemd():
            run("systemctl", "daemon-reload")


def _install_program(
    record: InstallRecord, report: Report, before_switch: Callable[[], None] = lambda: None
) -> None:
    report(f"Installing the program in {record.at(VENV)}")
    if not environment.ensure(record, before_switch):
        report("It is up to date.")
    record.link(SHARE, VENV / "share")
    packaged = record.at(PACKAGED_COMMAND)
    if packaged.is_symlink() and packaged.readlink() == VENV / "bin" / "edgek":
        record.disown(PACKAGED_COMMAND)  # The package may have replaced the link for cron.
        return  # A link that an earlier version made stays, since scripts may name it.
    if not record.link(COMMAND, VENV / "bin" / "edgek"):
        report(f"{COMMAND} exists and was left alone. The installed command is {VENV}/bin/edgek.")
    elif os.access(packaged.parent, os.W_OK):  # Cron's PATH has only /usr/bin and /bin.
        record.link(PACKAGED_COMMAND, COMMAND)


def _remove_network(report: Report) -> None:
    # In a process of its own, because its libraries may not load after an upgrade of Python.
    done = run(sys.executable, "-m", "edgek.network.teardown", check=False, cwd="/")
    if done.returncode != 0:
        cause = done.stderr.strip().rpartition("\n")[2]
        report(f"edgek's links and nftables table stay until the next boot: {cause}")


def _user_exists() -> bool:
    try:
        pwd.getpwnam(USER)
    except KeyError:
        return False
    return True
