"""Keeps what edgek needs when other software is removed, above all Docker.

apt removes a package with the last one that asked for it, so it is told which ones edgek uses.
That cannot protect runc, which Docker's own `containerd.io` contains. So edgek prefers crun, and
keeps a copy of runc for as long as its containers depend on that.
"""

from __future__ import annotations

import json
import os
import pwd
from pathlib import Path

from edgek.host.install import packages
from edgek.host.install.record import InstallRecord
from edgek.host.install.system import USER
from edgek.host.runtime import oci_runtimes
from edgek.util import atomic

APT_SETTINGS = Path("/etc/apt/apt.conf.d/50edgek")
SPARE_RUNC = Path(oci_runtimes.SPARE_DIRECTORY, "runc")
PODMAN_SETTINGS = Path("/etc/containers/containers.conf.d/10-edgek-runc.conf")


def protect_packages(record: InstallRecord) -> None:
    """Exempt the packages that edgek uses from `apt autoremove`, also those installed later.

    `apt-mark manual` would outlast edgek, and apt overwrites it while it installs edgek's .deb."""
    if record.at(APT_SETTINGS.parent).is_dir():
        names = "".join(f'  "^{name}$";\n' for name in packages.USED)
        text = f"// Written by `edgek install`.\nAPT::NeverAutoRemove {{\n{names}}};\n"
        _write(record, APT_SETTINGS, text.encode(), 0o644)


def keep_runc(record: InstallRecord) -> None:
    """Copy runc if a running container has it or there is no crun, and else remove the copy."""
    in_use = oci_runtimes.in_use(pwd.getpwnam(USER).pw_uid)
    wanted = sorted(path for path in in_use if os.path.basename(path) == SPARE_RUNC.name)
    if not wanted and packages.locate(packages.CRUN):
        for path in (PODMAN_SETTINGS, SPARE_RUNC):
            record.at(path).unlink(missing_ok=True)
    elif runc := oci_runtimes.locate(wanted[0] if wanted else "/usr/bin/runc"):
        _write(record, SPARE_RUNC, Path(runc).read_bytes(), 0o755)
        usual = (f"{directory}/runc" for directory in oci_runtimes.DIRECTORIES)
        paths = json.dumps(list(dict.fromkeys((*wanted, *usual))))
        text = f"# Written by `edgek install`.\n[engine.runtimes]\nrunc = {paths}\n"
        _write(record, PODMAN_SETTINGS, text.encode(), 0o644)


def _write(record: InstallRecord, path: Path, content: bytes, mode: int) -> None:
    record.own(path)
    here = record.at(path)
    if not here.is_file() or here.read_bytes() != content:
        atomic.write(here, content, mode=mode)
