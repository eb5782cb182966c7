"""Mounts an NFS export or an SMB share with a systemd mount unit.

Only its automount unit is enabled, so no boot waits for the server, and nothing can be written to
the bare mount point. The directory above it lets only the group edgek in: SMB has one login for
all users of a host.

With NFS and all_squash, containers see the files as nobody's, and chown fails. With SMB, chown and
chmod do nothing.

Source: systemd.mount(5), systemd.automount(5), nfs(5), mount.cifs(8).
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

from edgek.api import share
from edgek.api.grant import Grant, host_command
from edgek.host.install import packages
from edgek.host.install.grants.base import Files, GrantType
from edgek.host.install.grants.text import unit_name, unit_value
from edgek.host.install.system import USER, InstallError, has_systemd, run

UNITS, CREDENTIALS = Path("/etc/systemd/system"), Path("/var/lib/edgek-install")
TIMEOUT_S = 15  # less than the agent waits for a disk, so that it learns that the mount failed
_SERVER = r"[A-Za-z0-9][\w.-]*"
_SOURCE = re.compile(rf"(?:{_SERVER}|\[[0-9A-Fa-f:.]+\]):/.*|//{_SERVER}/[^/,\\][^,\\]*", re.ASCII)
_NFS = packages.Package("nfs-common", "nfs-utils", ("mount.nfs",))
_SMB = packages.Package("cifs-utils", "cifs-utils", ("mount.cifs",))


def grant_of(source: str, name: str, options: Sequence[str], user: str) -> Grant:
    """Raises InstallError for what cannot be mounted."""
    if not _SOURCE.fullmatch(source) or not source.isprintable() or ".." in source.split("/"):
        raise InstallError(f"{source!r} is neither SERVER:/PATH (NFS) nor //SERVER/SHARE (SMB).")
    name = name or re.sub(r"[^A-Za-z0-9.]+", "-", source).strip("-.")[:40]
    if not re.fullmatch(r"\w[\w.-]{0,39}", name, re.ASCII):
        raise InstallError("A share's name is up to 40 letters, digits, dots and hyphens.")
    every = [each for each in ",".join(options).split(",") if each]
    for option in (each for each in every if not share.is_allowed(each)):
        key = option.partition("=")[0]  # The value may be a password.
        raise InstallError(f"The mount option {key!r} is not allowed. For a login, use --user.")
    if user and not share.is_smb(source):
        raise InstallError("NFS has no login. Leave out --user.")
    fields = {"source": source, "options": ",".join(every), "user": user}
    return Grant(type=share.TYPE, name=name, options={k: v for k, v in fields.items() if v})


def secrets(grant: Grant, password: str) -> dict[Path, str]:
    user = grant.options["user"]
    if not f"{user}{password}".isprintable():
        raise InstallError("The user and the password must not have control characters.")
    return {_credentials(grant): f"username={user}\npassword={password}\n"}


def check(grant: Grant, others: Sequence[Grant]) -> None:
    source = grant.options["source"]
    for other in (each for each in others if (each.type, each.name) == (grant.type, grant.name)):
        if other.options["source"] != source:
            raise InstallError(
                f"The share {grant.name} is {other.options['source']}. Give another --name, or run "
                f"`{host_command('revoke', share.TYPE, grant.name)}`."
            )
    if not has_systemd():
        raise InstallError("Shares need systemd. Mount it through /etc/fstab instead.")
    if packages.locate(package := _SMB if share.is_smb(source) else _NFS) is None:
        raise InstallError(f"This host cannot mount it. Run: {packages.install_command([package])}")
    _check_place()


def try_out(grant: Grant, login: Mapping[Path, str]) -> None:
    """Mount it in a namespace of its own, so that a wrong name or password changes nothing."""
    source = grant.options["source"]
    mount = ("mount", "-t", _type(grant), "-o", _options(grant, "/dev/stdin"), source, "/mnt")
    limit = ("timeout", "--signal=KILL", str(2 * TIMEOUT_S))
    done = run(*limit, "unshare", "--mount", *mount, check=False, input="".join(login.values()))
    if done.returncode != 0:
        raise InstallError(
            f"{source} cannot be mounted: {done.stderr.strip() or 'the server does not answer'}\n"
            "Nothing was changed. If the server is only switched off, add --no-check."
        )


def apply(grant: Grant, files: Files) -> None:
    _check_place()
    point = share.point(grant.name)
    Path(share.DIRECTORY).mkdir(mode=0o750, parents=True, exist_ok=True)
    Path(share.DIRECTORY).chmod(0o750)  # It may have been there before.
    shutil.chown(share.DIRECTORY, group=USER)
    head = f"# Written by `edgek host share`.\n[Unit]\nDescription=edgek share {grant.name}\n"
    files.write(
        UNITS / _unit(grant, "mount"),
        f"{head}StartLimitIntervalSec=0\n\n[Mount]\nWhat={unit_value(grant.options['source'])}\n"
        f"Where={point}\nType={_type(grant)}\nOptions={_options(grant, _credentials(grant))}"
        f",nofail\nTimeoutSec={TIMEOUT_S}\nLazyUnmount=yes\n",
    )
    files.write(
        UNITS / _unit(grant, "automount"),
        f"{head}\n[Automount]\nWhere={point}\n\n[Install]\nWantedBy=multi-user.target\n",
    )
    run("systemctl", "enable", "--now", _unit(grant, "automount"))


def mount_again(grant: Grant) -> None:
    """A mount keeps the password that it was made with. Containers keep their own mounts."""
    run("systemctl", "restart", _unit(grant, "mount"), check=False)


def revoke(grant: Grant) -> None:
    # Stopping the automount would have PID 1 unmount it, and hang for minutes on a silent server.
    detach = ("umount", "--lazy", "--no-canonicalize", "--internal-only", share.point(grant.name))
    run("timeout", "--signal=KILL", str(TIMEOUT_S), *detach, check=False)
    units = _unit(grant, "mount"), _unit(grant, "automount")
    for verb in ("disable", "stop", "reset-failed"):
        for unit in units:
            run("systemctl", verb, unit, check=False)
    for directory in (share.point(grant.name), share.DIRECTORY):
        with contextlib.suppress(OSError):  # It is gone, or holds another share.
            os.rmdir(directory)


def _check_place() -> None:
    directory = Path(share.DIRECTORY)
    for path in filter(os.path.lexists, (directory.parent, directory)):
        found = path.lstat()  # A link has the mode 777.
        if found.st_mode & 0o022 or path.owner() == USER:
            raise InstallError(f"{path} must be a directory that only its owner, root, can change.")


def _options(grant: Grant, credentials: Path | str) -> str:
    defaults = "retry=0"
    if share.is_smb(grant.options["source"]):
        login = f"credentials={credentials}" if "user" in grant.options else "guest"
        defaults = f"{login},uid={USER},gid={USER},file_mode=0666,dir_mode=0777,noperm"
    return ",".join(filter(None, (defaults, grant.options.get("options"), "nosuid,nodev")))


def _type(grant: Grant) -> str:
    return "cifs" if share.is_smb(grant.options["source"]) else "nfs"


def _unit(grant: Grant, suffix: str) -> str:
    return unit_name(Path(share.point(grant.name)), suffix)


def _credentials(grant: Grant) -> Path:
    return CREDENTIALS / f"share-{grant.name}.credentials"


SHARE = GrantType(name=share.TYPE, check=check, apply=apply, revoke=revoke)
