"""Finds the cron lines and systemd units that still drive a project through Docker.

A job counts together with the scripts that it names. Only its place and the names that it mentions
are shown, because such a line often holds a password.
"""

from __future__ import annotations

import os
import pwd
import re
import stat
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from glob import glob
from typing import NamedTuple

from edgek.procedures.docker.docker import Container

CRONTABS = ("/etc/crontab", "/etc/anacrontab", "/etc/cron.d/*")
USERS_CRONTABS = ("/var/spool/cron/crontabs/*", "/var/spool/cron/*")  # Each has its user's name.
WHOLE_FILES = (
    "/etc/cron.*ly/*",
    "/etc/rc.local",
    "/etc/systemd/system/*.service",
    "/etc/systemd/system/*.service.d/*.conf",
    "/etc/systemd/user/*.service",
    "/root/.config/systemd/user/*.service",
    "/home/*/.config/systemd/user/*.service",
)
FILE_BYTES_MAX = 256 << 10
_COMMENT = re.compile(r"^[ \t]*#.*", re.MULTILINE)
_WORD = re.compile(r"""[^\s"'`;&|<>()=]+""")
_HOME = re.compile(r"^(~|\$HOME|\$\{HOME\}|%h)(?=/)")
_DOCKER = re.compile(r"\bdocker\b(?!\.(service|socket))")
_COMPOSE = re.compile(r"\bdocker[ -]compose\b(?!\.)")


class Job(NamedTuple):
    place: str  # a file, or FILE:LINE
    text: str  # without comments, and with the scripts that it names


def jobs() -> list[Job]:
    """Return this host's cron lines and units that use Docker."""
    found = []
    for path in _paths((*CRONTABS, *USERS_CRONTABS)):
        for number, line in enumerate(_read(path).split("\n"), 1):
            users = (os.path.basename(path), *line.split()[1:6:4], "root")
            found.append(Job(f"{path}:{number}", _with_scripts(line, _first_home(users))))
    for path in _paths(WHOLE_FILES):
        if not os.path.basename(path).startswith("edgek"):
            home = path.partition("/.config/")[0] if "/.config/" in path else "/root"
            found.append(Job(path, _with_scripts(_read(path), home)))
    return [job for job in found if _DOCKER.search(job.text)]


def notes(containers: Sequence[Container], among: Sequence[Job]) -> list[str]:
    """Return a note on the jobs that mention a project's containers, volumes or folder, if any.

    The name of the project or its folder counts only in a job that has `docker compose`."""
    names = {name for each in containers for name in (each.name, *each.volume_names)}
    of_compose = {word for c in containers for word in (c.project, os.path.basename(c.folder))}
    lines = []
    for job in among:
        wanted = names | of_compose if _COMPOSE.search(job.text) else names
        if named := sorted(name for name in wanted if name and _mentions(job.text, name)):
            lines.append(f"{job.place} mentions {', '.join(named)}")
    if not lines:
        return []
    heading = "These jobs use Docker, where they would fail, find old data or start a second copy:"
    return ["\n".join((heading, *lines, "Remove them, or change them to `edgek compose`."))]


def _mentions(text: str, name: str) -> bool:
    return re.search(rf"(?<![\w-]){re.escape(name)}(?![\w-])", text) is not None


def _paths(patterns: Iterable[str]) -> Iterator[str]:
    for pattern in patterns:
        yield from sorted(glob(pattern))


def _first_home(users: Iterable[str]) -> str:
    """Return the home directory of the first of these words that is a user's name."""
    for user in users:
        with suppress(KeyError, ValueError):
            return pwd.getpwnam(user).pw_dir
    return "/root"


def _with_scripts(text: str, home: str) -> str:
    """Append the scripts that a text names, also relative to a directory that it names."""
    words = [_HOME.sub(lambda _: home, word.lstrip("-@+!")) for word in _WORD.findall(text)]
    directories = [home, *(word for word in words if word.startswith("/") and os.path.isdir(word))]
    named = (word for word in words if "/" in word or word.endswith(".sh"))
    paths = sorted({os.path.join(directory, word) for word in named for directory in directories})
    return "\n".join((text, *filter(None, map(_script, paths))))


def _script(path: str) -> str:
    """Return a script's text. A log, or a program that the system has installed, gives ""."""
    if path.startswith(("/usr/bin/", "/usr/sbin/", "/usr/lib/", "/bin/", "/sbin/", "/proc/")):
        return ""
    return _read(path) if path.endswith(".sh") or os.access(path, os.X_OK) else ""


def _read(path: str) -> str:
    """Return a text file with its comment lines emptied, or "" for any other file."""
    with suppress(OSError, ValueError):
        if stat.S_ISREG(os.stat(path).st_mode):
            with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
                data = file.read(FILE_BYTES_MAX) or b""
            return "" if b"\0" in data else _COMMENT.sub("", data.decode(errors="replace"))
    return ""
