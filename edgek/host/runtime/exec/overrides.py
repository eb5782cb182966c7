"""Gives a command another user, directory or environment than its container has, as Docker does.

Sources: passwd(5), group(5), and "process" in config.md of the OCI runtime specification.
"""

from __future__ import annotations

import os
import re
import stat
from contextlib import ExitStack
from typing import Any, NamedTuple

from edgek.api.container import Container, PodSecurityContext, SecurityContext
from edgek.api.podspec.spec import PodSpec
from edgek.errors import BadRequest, Forbidden
from edgek.host.mounts.variables.expansion import expand
from edgek.host.runtime.ids import ids_of
from edgek.util.classes import field, frozen

TABLE_BYTES_MAX = 1 << 20  # of /etc/passwd or /etc/group


@frozen(kw_only=True)
class Overrides:
    """How a command differs from its container's main process."""

    user: str = ""  # USER[:GROUP], each a name or a number
    directory: str = ""
    variables: tuple[str, ...] = field(default=(), repr=False)  # NAME=VALUE
    detach: bool = False  # The command outlives its session, and has no streams.
    keep_running: bool = False  # It outlives its session, and has streams until then.
    expands: bool = False  # $(NAME) in the command and `variables` is the container's variable.
    non_root: bool = False  # `user` may not be root.
    groups: tuple[int, ...] = ()  # those that the pod gives to every user


NONE = Overrides()


class _Account(NamedTuple):
    name: str
    uid: int
    gid: int
    home: str


class _Group(NamedTuple):
    name: str
    gid: int
    members: list[str]


def rules_of(pod: PodSpec, container: Container) -> Overrides:
    """Return overrides that have only the pod's rules for the users of one of its containers."""
    of_pod = pod.security_context or PodSecurityContext()
    own = container.security_context or SecurityContext()
    non_root = of_pod.run_as_non_root if own.run_as_non_root is None else own.run_as_non_root
    groups = (*of_pod.supplemental_groups, of_pod.fs_group)
    return Overrides(
        non_root=bool(non_root), groups=tuple(gid for gid in groups if gid is not None)
    )


def apply(overrides: Overrides, process: dict[str, Any], pid: int) -> None:
    """Change an OCI process for the container of `pid`. Raises BadRequest or Forbidden."""
    if overrides.user:
        _set_user(overrides, process, pid)
    if overrides.directory:
        if not overrides.directory.startswith("/") or "\0" in overrides.directory:
            raise BadRequest("exec: the working directory must be an absolute path")
        process["cwd"] = overrides.directory
    variables = overrides.variables
    if overrides.expands:
        own = dict(entry.split("=", 1) for entry in process.get("env", ()) if "=" in entry)
        process["args"] = [expand(argument, own) for argument in process["args"]]
        variables = tuple(expand(entry, own) for entry in variables)
    for entry in variables:
        if not re.fullmatch("[^=\0]+=[^\0]*", entry):
            raise BadRequest("exec: a variable must have the form NAME=VALUE")
        set_variable(process, entry)


def set_variable(process: dict[str, Any], entry: str) -> None:
    """Put NAME=VALUE into the environment of an OCI process, in place of any earlier value."""
    prefix = entry.partition("=")[0] + "="
    others = [old for old in process.get("env", ()) if not old.startswith(prefix)]
    process["env"] = [*others, entry]


def _set_user(overrides: Overrides, process: dict[str, Any], pid: int) -> None:
    """Set the process's ids, and the capabilities and home directory that go with them."""
    user, _, group = overrides.user.partition(":")
    accounts = _accounts(pid)
    groups = _groups(pid)
    account = _find_account(user or "0", accounts)
    gid = _find_gid(group, groups) if group else account.gid
    if overrides.non_root and account.uid == 0:
        raise Forbidden("exec: this container must not run as root", hint="name another user")
    _check_mapped(pid, account.uid, gid)
    memberships = [] if group else [it.gid for it in groups if account.name in it.members]
    former = _find_account(str(process["user"]["uid"]), accounts)
    additional = sorted({gid, *memberships, *overrides.groups})
    process["user"] |= {"uid": account.uid, "gid": gid, "additionalGids": additional}
    bounding = process.get("capabilities", {}).get("bounding", [])
    held = bounding if account.uid == 0 else []
    process["capabilities"] = {"bounding": bounding, "effective": held, "permitted": held}
    homes = {entry for entry in process.get("env", ()) if entry.startswith("HOME=")}
    if homes <= {f"HOME={former.home}", "HOME="}:  # Any other was set on purpose.
        set_variable(process, f"HOME={account.home}")


def _find_account(user: str, accounts: list[_Account]) -> _Account:
    """Return the account with this name or number. A number needs no entry."""
    if _is_id(user):
        unlisted = _Account(user, int(user), 0, "/")
        return next((it for it in accounts if it.uid == unlisted.uid), unlisted)
    for account in accounts:
        if account.name == user:
            return account
    raise _unknown("user", user, "passwd")


def _find_gid(group: str, groups: list[_Group]) -> int:
    if _is_id(group):
        return int(group)
    for listed in groups:
        if listed.name == group:
            return listed.gid
    raise _unknown("group", group, "group")


def _unknown(what: str, name: str, table: str) -> BadRequest:
    message = f"exec: unable to find {what} {name[:64]} in the container's /etc/{table}"
    return BadRequest(message, hint="correct the name, or write its number")


def _check_mapped(pid: int, uid: int, gid: int) -> None:
    """Raise BadRequest if the container's user namespace lacks one of the ids."""
    ids = ids_of(pid)
    if ids is None:
        return
    for id, known in ((uid, ids.users), (gid, ids.groups)):
        if known.on_host(id) is None:
            hint = f"containers on this host have the ids 0 to {known.highest}"
            raise BadRequest(f"exec: id {id} is out of range", hint=hint)


def _is_id(text: str) -> bool:
    return re.fullmatch("[0-9]{1,10}", text) is not None


def _accounts(pid: int) -> list[_Account]:
    rows = (row for row in _read_table(pid, "passwd") if len(row) > 5)
    valid = (row for row in rows if _is_id(row[2]) and _is_id(row[3]))
    return [_Account(row[0], int(row[2]), int(row[3]), row[5]) for row in valid]


def _groups(pid: int) -> list[_Group]:
    rows = (row for row in _read_table(pid, "group") if len(row) > 3 and _is_id(row[2]))
    return [_Group(row[0], int(row[2]), row[3].split(",")) for row in rows]


def _read_table(pid: int, name: str) -> list[list[str]]:
    """Return the rows of a file in the container's /etc, or none unless it is a regular file.

    Links are not followed, because they would lead to the host's files."""
    try:
        with ExitStack() as stack:
            etc = os.open(f"/proc/{pid}/root/etc", os.O_PATH | os.O_NOFOLLOW | os.O_DIRECTORY)
            stack.callback(os.close, etc)
            table = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=etc)
            stack.callback(os.close, table)
            if not stat.S_ISREG(os.fstat(table).st_mode):
                return []
            opened = os.open(f"/proc/self/fd/{table}", os.O_RDONLY | os.O_NONBLOCK)
            stack.callback(os.close, opened)
            text = os.read(opened, TABLE_BYTES_MAX).decode(errors="replace")
    except OSError:
        return []
    return [line.split(":") for line in text.splitlines()]
