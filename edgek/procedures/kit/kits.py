"""The recovery kit: one private file with all that opens a site's repository.

It is YAML with instructions in its comments. Every value is text. No message quotes the file.
"""

from __future__ import annotations

import os
import re
import select
import textwrap
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import yaml

from edgek.client.failure import Failure
from edgek.procedures.backups.repository import SECRET_KEYS
from edgek.procedures.hosts import local_files, person
from edgek.util import bounded_yaml
from edgek.util.safe_text import ZERO_BYTES, decoded

FORMAT = "1"
PASSWORD = "RESTIC_PASSWORD"
BYTES_MAX = 1 << 20
WRITER_S = 3.0  # for a program to open a named pipe
_HINT = "expected the unchanged file that `edgek protect` wrote"
_MARK = "edgek-recovery-kit"
_KEY = re.compile(r"[\w.-]+:( |$)")
_CURLY_QUOTES = "\u2018\u2019"
_HEAD = """\
# The recovery kit of an edgek site. Keep it away from the site's hosts, as in a password manager.
# Nobody can open the backups without it. Whoever has it can read all their data and Secrets.
#
# To start again on a bare host:
#
#   1. Install edgek and restic. Mount the disks that had your projects, and the repository's.
#   2. Copy this file there, and run:  sudo edgek restore --kit THIS_FILE
#
# If the repository has moved, add --repository with its new address. It is an ordinary restic
# repository: `edgek help backup` shows how to read it with restic and the values below.

"""


class Kit(NamedTuple):
    repository: str
    schedule: str  # the name of the BackupSchedule
    site: str  # the fingerprint of the cluster's CA, which a restore keeps
    secret: Mapping[str, str]  # the keys of the schedule's Secret

    def __repr__(self) -> str:
        return f"Kit({self.repository!r}, {self.schedule!r}, {self.site!r}, ...)"

    def opens_the_same(self, other: Kit) -> bool:
        """Return whether this kit can replace the other without making any backup unreadable."""
        return self[:3] == other[:3] and self.secret[PASSWORD] == other.secret[PASSWORD]


def encode(kit: Kit) -> bytes:
    fields = {_MARK: FORMAT, "repository": kit.repository, "schedule": kit.schedule}
    fields |= {"site": kit.site, **{k: kit.secret[k] for k in SECRET_KEYS if k in kit.secret}}
    fields["end"] = _MARK  # It shows that no copy has cut the file short.
    return (_HEAD + "".join(_entry(key, text) for key, text in fields.items())).encode()


def _entry(key: str, text: str) -> str:
    lines = text.split("\n")
    if len(lines) > 1 and key != PASSWORD and all(map(str.isprintable, lines)):
        return f"{key}: |-\n{textwrap.indent(text, '  ')}\n"
    return str(yaml.safe_dump({key: text}, width=1 << 20))


def decode(data: bytes, name: str) -> Kit:
    """Raises Failure."""
    text = decoded(data, "replace")  # A mail around the kit may have another encoding.
    if not text.strip():
        raise Failure(f"{name} is no recovery kit: it is empty", _HINT)
    try:
        entries = _entries_in(text.replace("\xa0", " ").expandtabs(2))
        fields = bounded_yaml.load(entries, as_text=True)
    except bounded_yaml.Unreadable as error:
        if "\0" in text:
            message = f"{name} is no recovery kit: it has {ZERO_BYTES}"
            raise Failure(message, "if it is one, save it as UTF-8") from None
        where = f": line {error.line} cannot be read" if error.line else ""
        raise Failure(f"{name} is no recovery kit{where}", _HINT) from None
    if not isinstance(fields, dict) or _MARK not in fields:
        raise Failure(f"{name} is no recovery kit", _HINT)
    if str(fields[_MARK]).strip(_CURLY_QUOTES) != FORMAT:
        raise Failure(f"{name} is a recovery kit of an unknown format", "install a newer edgek")
    values = {key: value.strip() for key, value in fields.items() if isinstance(value, str)}
    for key in ("repository", "schedule", "site", PASSWORD, "end"):
        if not values.get(key):
            raise Failure(f"the recovery kit {name} is incomplete: it lacks `{key}`", _HINT)
    secret = {key: values[key] for key in SECRET_KEYS if key in values}
    for key in secret.keys() - {PASSWORD}:  # An editor may have added spaces to a key's lines.
        secret[key] = _without_end_spaces(secret[key])
    return Kit(values["repository"], values["schedule"], values["site"], secret)


def _entries_in(text: str) -> str:
    """Undo what mail does: it adds text around the kit, quotes it, wraps long lines, and drops
    indentation. Each line keeps its number."""
    lines = text.splitlines()
    start = next((n for n, line in enumerate(lines) if re.match(rf"[> ]*{_MARK}:", line)), None)
    if start is None:
        return text
    quoting = lines[start].partition(_MARK)[0]
    entries = [""] * start
    for line in lines[start:]:
        line = "" if line.strip() == quoting.strip() else line.removeprefix(quoting)
        is_in_place = not line or line.startswith((" ", "#")) or _KEY.match(line)
        entries.append(line if is_in_place else f"  {line}")
        if line.startswith("end:"):
            break
    return "\n".join(entries)


def _without_end_spaces(text: str) -> str:
    return "\n".join(line.rstrip() for line in text.splitlines())


def read(path: Path) -> Kit:
    """Read a file, or a pipe such as that of a password manager. Raises Failure."""
    try:
        with open(path, "rb", opener=_open_without_waiting) as file:
            select.select([file], [], [], WRITER_S)  # A pipe that still has no writer is empty.
            os.set_blocking(file.fileno(), True)
            data = file.read(BYTES_MAX + 1)
    except OSError as error:
        raise Failure(f"cannot read {path}: {error.strerror}", _HINT) from None
    if len(data) > BYTES_MAX:
        raise Failure(f"{path} is no recovery kit: it is too large", _HINT)
    return decode(data, str(path))


def _open_without_waiting(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_NONBLOCK | os.O_NOCTTY)


def write(path: Path, kit: Kit) -> None:
    """Write the file durably, for the person alone. Raises Failure or OSError."""
    login = person.login()
    with local_files.draft(path) as file:
        with suppress(PermissionError):  # A memory stick may have no owners.
            os.fchown(file.fileno(), login.pw_uid, login.pw_gid)
        file.write(encode(kit))
