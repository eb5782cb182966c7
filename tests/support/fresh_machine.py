"""Hides what an installation or an earlier run has left on the machine from tests that compute.

They run in a mount namespace with a copy of /etc that knows no user or group `edgek`, and in
which edgek's directories are empty. A mount on /etc/passwd alone would end as soon as the machine
gains a user. A process that may not make a namespace only filters Python's `pwd` and `grp`, so
the programs that it starts still see the user.
"""

import ctypes
import grp
import os
import pwd
import shutil
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path
from unittest import mock

from trio._core import _thread_cache

from tests.support import privileges
from tests.support.paths import ROOT

USER = "edgek"
TABLES = ("passwd", "shadow", "group", "gshadow", "subuid", "subgid")
PARENTS = ("/opt", "/run", "/var/lib")
CLONE_FS, CLONE_NEWNS = 0x200, 0x20000

_libc = ctypes.CDLL(None, use_errno=True)
_undo: ExitStack | None = None


def pretend(is_fresh: bool) -> None:
    """Begin or end the hiding, for this thread and what it starts from now on."""
    global _undo
    if is_fresh and _undo is None:
        with ExitStack() as undo:
            if privileges.lacking():
                _filter_lookups(undo, pwd, "getpwnam", "getpwuid", "getpwall")
                _filter_lookups(undo, grp, "getgrnam", "getgrgid", "getgrall")
            else:
                _enter_namespace(undo)
                _replace_etc()
                _cover_directories()
            _undo = undo.pop_all()
    elif not is_fresh and _undo is not None:
        _undo.close()
        _undo = None


def _enter_namespace(undo: ExitStack) -> None:
    machine = undo.enter_context(open("/proc/thread-self/ns/mnt", "rb"))  # noqa: SIM115
    _switch(_libc.unshare, CLONE_NEWNS)
    undo.callback(_return_to, machine.fileno())
    _mount("--make-rslave", "/")


def _return_to(namespace: int) -> None:
    directory = os.getcwd()
    _switch(_libc.unshare, CLONE_FS)  # The kernel moves no thread that shares its directory.
    _switch(_libc.setns, namespace, CLONE_NEWNS)
    os.chdir(directory)


def _switch(call, *arguments: int) -> None:
    if call(*arguments):
        raise OSError(ctypes.get_errno(), call.__name__)
    _thread_cache.THREAD_CACHE = _thread_cache.ThreadCache()  # Idle threads stay where they were.


def _replace_etc() -> None:
    with tempfile.TemporaryDirectory() as copy:
        _mount("-t", "tmpfs", "etc", copy)
        # It complains of a file that goes away meanwhile, such as the lock of useradd.
        subprocess.run(["cp", "-a", "/etc/.", copy], check=False)
        _mount("--move", copy, "/etc")
    shutil.rmtree("/etc/edgek", ignore_errors=True)
    uids = [str(user.pw_uid) for user in pwd.getpwall() if user.pw_name == USER]
    for table in filter(Path.exists, (Path("/etc", name) for name in TABLES)):
        rows = [line.split(":") for line in table.read_text().splitlines()]
        kept = [":".join(map(_without_user, row)) for row in rows if row[0] not in (USER, *uids)]
        mode = table.stat().st_mode
        table.unlink()  # It may be a link to a file of the machine.
        table.touch(mode)
        table.write_text("".join(f"{line}\n" for line in kept))


def _without_user(members: str) -> str:
    return ",".join(name for name in members.split(",") if name != USER)


def _cover_directories() -> None:
    for parent in PARENTS:
        for directory in filter(Path.is_dir, Path(parent).glob("edgek*")):
            if not ROOT.is_relative_to(directory):  # A clone may be in /opt/edgek-source.
                _mount("-t", "tmpfs", "-o", "mode=755", "empty", directory)


def _mount(*arguments) -> None:
    subprocess.run(["mount", "--no-mtab", *arguments], check=True)


def _filter_lookups(undo: ExitStack, module, by_name: str, by_id: str, listing: str) -> None:
    def filtered(look_up):
        def find(key):
            if (entry := look_up(key))[0] == USER:
                raise KeyError(key)
            return entry

        return find

    list_all = getattr(module, listing)
    lookups = {name: filtered(getattr(module, name)) for name in (by_name, by_id)}
    lookups[listing] = lambda: [entry for entry in list_all() if entry[0] != USER]
    undo.enter_context(mock.patch.multiple(module, **lookups))
