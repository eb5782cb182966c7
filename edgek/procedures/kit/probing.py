"""Judges the hosts' probes of a repository, and gives the agent its directory on this host."""

from __future__ import annotations

import os
import shlex
import subprocess
from collections.abc import Callable, Iterable, Sequence

from edgek.api.answers.backups import Disk, Probe
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import backups
from edgek.procedures.hosts import local_files
from edgek.storage.offsite import states

Agree = Callable[[Iterable[str]], None]  # shows a step that must precede the plan, and asks

_SMB = ("cifs", "smb3")
_WINDOWS_DISKS = ("vfat", "msdos", "exfat", "ntfs", "ntfs3", "fuseblk")


class NotWritable(Failure):
    """Not even root can let the agent write to the directory, as its disk is mounted now."""


def require_programs(answers: Sequence[Probe]) -> None:
    """Raise Failure if a host could not even look, or lacks restic or ssh."""
    for answer in answers:
        if answer["state"] == states.UNUSABLE:
            raise Failure(f"nothing was changed: on {answer['node']}, {answer['message']}")
    lacking = [answer for answer in answers if answer["state"] == states.NO_PROGRAM]
    if lacking:
        nodes = " and ".join(answer["node"] for answer in lacking)
        commands = (f"on {answer['node']}, run: {answer['message']}" for answer in lacking)
        message = f"nothing was changed: backups need a program that is missing on {nodes}"
        raise Failure(message, "\n  ".join(commands))


def directory_command(client: Client, path: str, answer: Probe) -> list[str]:
    """Return root's command that makes the directory the agent's, or [] if it is already.

    Raises Failure if the directory is out of reach, or has other files than a repository's."""
    nearest, node = answer["disk"]["nearest"], answer["node"]
    uid, gid = str(answer["uid"]), str(answer["gid"])
    if answer["state"] == states.BLOCKED:
        if has_mount_options(answer):
            raise not_writable(nearest, answer)
        hint = f"mount the disk below /mnt, or run: sudo chmod o+x {shlex.quote(nearest)}"
        raise Failure(f"the user edgek may not enter {nearest} on {node}", hint)
    if answer["state"] not in (states.NO_DIRECTORY, states.CLOSED):
        return []
    if nearest not in (path, os.path.dirname(path)):
        hint = "mount its disk, or correct the path"
        raise Failure(f"there is no directory {os.path.dirname(path)} on {node}", hint)
    if answer["disk"].get("isReadOnly"):
        raise not_writable(path, answer)
    if not client.remote:
        path = str(local_files.real_path(path))
    if answer["state"] == states.NO_DIRECTORY:
        return ["install", "-d", "-m", "700", "-o", uid, "-g", gid, "--", path]
    if client.remote:
        raise Failure(f"the user edgek may not write to {path} on {node}", "run this on that host")
    listing = _as_root(["ls", "-A", "--", path])
    if listing.returncode:
        raise not_writable(path, answer, listing.stderr)
    names = {*listing.stdout.splitlines()}
    if names and not {"config", "keys"} <= names:
        hint = f"name a directory of its own, such as {os.path.join(path, 'edgek')}"
        raise Failure(f"{path} has files, and is no restic repository", hint)
    return ["chown", "-hR", f"{uid}:{gid}", "--", path]


def shown(command: list[str]) -> str:
    return shlex.join(["sudo", *command])


def run(client: Client, command: list[str], node: str) -> None:
    """Run a `directory_command`, and judge it by whether the agent may write afterwards. Some file
    systems refuse a new owner although anybody may write, and others ignore it. Raises Failure."""
    if client.remote:
        raise Failure("the repository needs a directory", f"run on {node}: {shown(command)}")
    path = command[-1]
    local_files.real_path(path)  # A person may have taken long to agree.
    done = _as_root(command)
    answer = backups.probe(client, node, path, {})
    if answer["state"] in (states.NO_DIRECTORY, states.CLOSED, states.BLOCKED):
        raise not_writable(path, answer, done.stderr)
    if answer["state"]:
        raise Failure(f"on {node}, {answer['message']}")


def has_mount_options(answer: Probe) -> bool:
    """Return whether the options of the disk's mount say who may write, instead of its files."""
    return answer["disk"].get("type") in (*_SMB, *_WINDOWS_DISKS)


def not_writable(path: str, answer: Probe, errors: str = "") -> NotWritable:
    """Explain it by the mount. `errors` is what root's command has said."""
    disk, gid = answer["disk"], answer["gid"]
    point = disk.get("mountPoint", disk["nearest"])
    quoted = shlex.quote(point)
    if disk.get("isReadOnly"):
        cause = f"{point} is mounted read-only"
        remedy = "check the disk, and mount it for writing"
    elif has_mount_options(answer):
        cause = f"the files on {point} have no owners of their own, only those of its mount options"
        remedy = (
            f"set {_group_options(disk, gid)} among the options of {point} in /etc/fstab, which "
            f"keeps its owner, and run: sudo umount {quoted} && sudo mount {quoted}"
        )
    else:
        said = f" ({errors.strip().splitlines()[-1]})" if errors.strip() else ""
        cause = f"the file system of {point} does not let root give it another owner{said}"
        remedy = f"mount or export it so that the uid {answer['uid']} or the gid {gid} may write"
    return NotWritable(
        f"the user edgek may not write to {path} on {answer['node']}: {cause}", remedy
    )


def _group_options(disk: Disk, gid: int) -> str:
    """Return the mount options that give the group all rights, and others those that they have."""
    mode = disk["mode"] & 0o007 | 0o770
    if disk["type"] in _SMB:
        return f"gid={gid},dir_mode=0{mode:o},file_mode=0{mode:o}"
    return f"gid={gid},dmask={0o777 - mode:04o},fmask={0o777 - mode:04o}"


def _as_root(command: list[str]) -> subprocess.CompletedProcess[str]:
    """Raises Failure if the command could not be started as root, but not if it fails."""
    argv = command if os.geteuid() == 0 else ["sudo", *command]
    hint = "run this command as root"
    try:
        done = subprocess.run(argv, capture_output=True, text=True, errors="replace")
    except OSError as error:
        raise Failure(f"`{shown(command)}` failed: {error.strerror}", hint) from None
    has_run = any(line.startswith(f"{command[0]}: ") for line in done.stderr.splitlines())
    if done.returncode and not has_run:
        raise Failure(f"`{shown(command)}` failed: {done.stderr.strip()}", hint)
    return done
