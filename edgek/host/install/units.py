"""Runs edgek under systemd: its unit files, and starting and stopping them.

The agent, the fencer and the Ingress proxy are system units. Podman and the pods belong to the
user manager of user edgek, so restarting the agent touches no container.
"""

from __future__ import annotations

import contextlib
import pwd
import time
from collections.abc import Iterable
from pathlib import Path

from edgek.host.install.record import InstallRecord
from edgek.host.install.system import STATE, USER, InstallError, as_user, has_systemd, run
from edgek.util import atomic

_SOURCE = Path(__file__).parent / "systemd"
_SYSTEM = Path("/etc/systemd/system")
_USER_UNITS = STATE / ".config" / "systemd" / "user"
_PLACES = {
    "sysusers.d": Path("/etc/sysusers.d"),
    "tmpfiles.d": Path("/etc/tmpfiles.d"),
    "user": _USER_UNITS,
    "user.conf.d": _USER_UNITS.with_name("user.conf.d"),
}
_ORDERING = _SYSTEM / "edgek.service.d" / "10-user-manager.conf"
# No container outlives the user manager, but a restart of it keeps Podman's state. Podman 5 then
# refuses to start if a container was killed with its conmon. Without these files, it starts as
# after a boot. "+" keeps the command out of a login session.
_FRESH_PODMAN = f"""[Service]
ExecStartPre=-+setpriv --reuid={USER} --regid={USER} --clear-groups rm -rf \\
  /run/user/%i/libpod/tmp/alive /run/user/%i/libpod/tmp/pause.pid \\
  /run/user/%i/crun /run/user/%i/runc /dev/shm/libpod_rootless_lock_%i
"""
_ENABLED = ("edgek-fencer.service", "edgek-ingress.path", "edgek.service")
_DOCKER_WATCH = "edgek-adopted.service"  # It starts and stops with Docker.
_USER_SOCKETS = ("podman.socket", "edgek-exec.socket")
_USER_MANAGER = ("systemctl", "--user", "--machine", f"{USER}@")


def files() -> dict[Path, bytes]:
    """Return the content of each file of `systemd/`, by the path where it is installed."""
    found = {}
    for source in sorted(path for path in _SOURCE.resolve().rglob("*") if path.is_file()):
        first, *rest = source.relative_to(_SOURCE.resolve()).parts
        found[_PLACES[first].joinpath(*rest) if rest else _SYSTEM / first] = source.read_bytes()
    return found


def installed() -> dict[Path, bytes]:
    """Return what this host has now in the places of those files."""
    found = {}
    for path in files():
        user = as_user() if path.is_relative_to(STATE) else contextlib.nullcontext()
        with user, contextlib.suppress(OSError):
            found[path] = path.read_bytes()
    return found


def agent_pid() -> int | None:
    shown = run("systemctl", "show", "--value", "--property=MainPID", "edgek.service")
    return int(shown.stdout) or None


def log_end(since: float, unit: str = "edgek.service") -> str:
    """Older lines are left out, because they may tell of another version's failure."""
    lines = "-u", unit, f"--since=@{int(since)}", "-o", "cat"
    return "\n".join(run("journalctl", *lines, check=False).stdout.splitlines()[-25:])


def write(record: InstallRecord, contents: dict[Path, bytes]) -> None:
    """Write the files that differ. Those in the user's home go with its data, not by the record."""
    for path, content in contents.items():
        here = record.at(path)
        at_home = path.is_relative_to(STATE)
        if not at_home:
            record.own(path)
        if not here.is_file() or here.read_bytes() != content:
            record.need_restart()
            with as_user() if at_home and record.root == Path("/") else contextlib.nullcontext():
                here.parent.mkdir(parents=True, exist_ok=True)
                atomic.write(here, content, mode=0o666)


def enable(record: InstallRecord) -> None:
    """Start the user manager, and have systemd load and enable the units."""
    uid = pwd.getpwnam(USER).pw_uid
    # At shutdown the agent ends its pods, so it must be stopped before their user manager.
    write(record, {_ORDERING: f"[Unit]\nAfter=user@{uid}.service\n".encode()})
    write(record, {_SYSTEM / f"user@{uid}.service.d/edgek.conf": _FRESH_PODMAN.encode()})
    if not Path(f"/run/user/{uid}").exists():
        # Podman then starts as after a boot, and cannot restore pods whose locks are still taken.
        Path(f"/dev/shm/libpod_rootless_lock_{uid}").unlink(missing_ok=True)
    if run("systemctl", "is-active", "dbus.service", check=False).returncode != 0:  # It is new.
        run("systemctl", "restart", "dbus.service", "systemd-logind.service", check=False)
    run("loginctl", "enable-linger", USER)
    run("systemctl", "start", f"user@{uid}.service")
    if record.restart_needed:
        run("systemctl", "daemon-reload")
        run(*_USER_MANAGER, "daemon-reload")
    run(*_USER_MANAGER, "enable", "--now", *_USER_SOCKETS)
    run("systemctl", "enable", *_ENABLED)


def start(record: InstallRecord) -> None:
    """Start the enabled units, or restart them if anything has changed."""
    for unit in _ENABLED:
        verb, began = "restart" if record.restart_needed else "start", time.time()
        if run("systemctl", verb, unit, check=False).returncode != 0:
            raise InstallError(f"{unit} did not start. The end of its log:\n{log_end(began, unit)}")


def withdraw(paths: Iterable[Path]) -> None:
    """Stop these units and remove their files, for a rollback. `enable` then reloads systemd."""
    for path in paths:
        if path.parent == _SYSTEM:
            run("systemctl", "disable", "--now", path.name, check=False)
        with as_user() if path.is_relative_to(STATE) else contextlib.nullcontext():
            path.unlink(missing_ok=True)


def set_up_watch(contents: dict[Path, bytes]) -> None:
    """Enable the unit that watches Docker, unless a version without it was put back."""
    if _SYSTEM / _DOCKER_WATCH in contents:
        run("systemctl", "enable", _DOCKER_WATCH)
        watch_docker()


def watch_docker() -> None:
    """Have the unit that watches Docker start afresh. It ends at once if nothing is adopted."""
    if has_systemd():
        run("systemctl", "restart", "--no-block", _DOCKER_WATCH, check=False)


def stop() -> None:
    """Stop and disable the units, and stop the user manager, which stops every pod."""
    for unit in (_DOCKER_WATCH, *reversed(_ENABLED), "edgek-ingress.service"):
        if (_SYSTEM / unit).exists():
            run("systemctl", "disable", "--now", unit)
    with contextlib.suppress(KeyError):
        run("loginctl", "disable-linger", pwd.getpwnam(USER).pw_name)
        stop_user_manager()


def stop_user_manager() -> None:
    """Stop Podman and every container, and discard Podman's state as a reboot does."""
    uid = pwd.getpwnam(USER).pw_uid
    run("systemctl", "stop", f"user@{uid}.service", f"user-runtime-dir@{uid}.service")
