"""Installs system packages with apt or dnf, without enabling or starting their services.

Both ask systemd's presets whether to enable the units of a new package, and start none that is
disabled. The preset files stay until the installation is complete, so they also hold if somebody
else finishes an interrupted one. They do not affect a package that was there before.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from edgek.host.install import packages
from edgek.host.install.system import STAMP, VENV, InstallError, has_systemd, run
from edgek.util import atomic

PRESETS = [Path(f"/etc/systemd/{kind}-preset/00-edgek.preset") for kind in ("system", "user")]
_PACKAGED = Path("/usr/lib/edgek/edgek")
_LOCK_WAIT_S = 900
_APT = ("apt-get", "-y", "--no-remove", "--no-install-recommends")
_UNATTENDED = {"DEBIAN_FRONTEND": "noninteractive", "NEEDRESTART_SUSPEND": "1", "LC_ALL": "C"}


def offered(extra: Sequence[packages.Package]) -> list[packages.Package]:
    """Return what is missing and can be installed. Only systemd can keep HAProxy from starting."""
    optional = [packages.CRUN, packages.CERTIFICATES, packages.AGE, packages.RESTIC]
    proxy = [packages.HAPROXY] if has_systemd() else []
    absent = packages.missing([*extra, *optional, *proxy])
    return absent if shutil.which("apt-get") or shutil.which("dnf") else []


def was_interrupted() -> bool:
    return PRESETS[0].exists()


def install(wanted: Sequence[packages.Package], report: Callable[[str], None]) -> None:
    resumed = was_interrupted()
    for path in PRESETS:
        path.parent.mkdir(parents=True, exist_ok=True)
        atomic.write(path, Path(__file__).with_name("packages.preset").read_bytes(), mode=0o644)
    report("Installing system packages. This can take some minutes")
    if shutil.which("apt-get"):
        _run(report, "apt-get", "update", check=False)  # One broken source need not matter.
        if resumed:
            _run(report, "dpkg", "--force-confold", "--configure", "-a", check=False)
            _run(report, *_APT, "--fix-broken", "install")
        _run(
            report, *_APT, "-oDPkg::Options::=--force-confold", "install", *(p.apt for p in wanted)
        )
    elif wanted:  # Without EPEL, RHEL has neither age nor restic.
        _run(report, "dnf", "-y", "--setopt=strict=0", "install", *(p.dnf for p in wanted))
    if packages.HAPROXY in wanted:  # One that was removed but not purged is still enabled.
        run("systemctl", "disable", "--now", "haproxy.service", check=False)
    for path in reversed(PRESETS):
        path.unlink()


def _run(report: Callable[[str], None], *argv: str, check: bool = True) -> None:
    """apt's own option waits for only one of its three locks, and dpkg has none."""
    for waited in range(_LOCK_WAIT_S):
        done = run(*argv, check=False, stdin=subprocess.DEVNULL, env=os.environ | _UNATTENDED)
        if not any(sign in done.stderr for sign in ("Could not get lock", "locked by another")):
            break
        if not waited:
            report("Waiting for another program that installs packages")
        time.sleep(1)
    if check and done.returncode != 0:
        end = "\n".join((done.stdout + done.stderr).splitlines()[-15:])
        raise InstallError(f"{argv[0]} could not install the system packages:\n{end}")


def package_differs() -> bool:
    """Whether the host has the Debian package edgek, and that is not the installed program."""
    if not _PACKAGED.exists() or os.environ.get("DPKG_MAINTSCRIPT_PACKAGE") == "edgek":
        return False
    stamp = VENV / STAMP
    with _PACKAGED.open("rb") as file:
        return not stamp.exists() or stamp.read_bytes() not in file.read(65536)
