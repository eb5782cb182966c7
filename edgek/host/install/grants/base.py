"""What a type of grant consists of, and how it makes its files."""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Callable, Collection, Sequence
from pathlib import Path

from edgek.api.grant import Grant
from edgek.host.install.system import InstallError, has_systemd, run
from edgek.util import atomic
from edgek.util.classes import frozen


@frozen
class Files:
    """Makes the files of one grant. Each path is recorded first, and removed with the grant."""

    _record: Callable[[str], object]
    _known: Callable[[], Collection[str]]  # the recorded paths of all grants

    def write(self, path: Path, text: str, mode: int = 0o644) -> bool:
        """Return whether the file has changed."""
        if os.path.lexists(path) and str(path) not in self._known():
            raise InstallError(f"{path} exists, and edgek did not make it. Move it away first.")
        self.directory(path.parent)
        self._record(str(path))
        content = os.fsencode(text)
        changed = not path.is_file() or path.read_bytes() != content
        if changed:
            atomic.write(path, content, mode=mode)
        reload([str(path)])  # An interrupted run may have written it without this.
        return changed

    def directory(self, path: Path, mode: int = 0o755) -> None:
        for folder in (*reversed(path.parents), path):
            missing = not folder.is_dir()
            if missing or f"{folder}/" in self._known():  # The last grant to use it removes it.
                self._record(f"{folder}/")
            if missing:
                folder.mkdir(mode if folder == path else 0o755)


def _nothing(*_: object) -> None:
    pass


@frozen(kw_only=True)
class GrantType:
    """`apply` and `revoke` can be repeated, also after an interruption. All raise InstallError."""

    name: str
    check: Callable[[Grant, Sequence[Grant]], None] = _nothing  # It also gets the recorded grants.
    apply: Callable[[Grant, Files], None] = _nothing
    revoke: Callable[[Grant], None] = _nothing  # The grant's files are removed afterwards.
    check_revoke: Callable[[Grant], None] = _nothing  # Only `edgek host revoke` asks.
    # The recorded grants whose place a new one takes. They are revoked first.
    replaces: Callable[[Grant, Sequence[Grant]], list[Grant]] = lambda *_: []
    grows: bool = False  # Other options are applied on top of the old, without a revocation.
    warning: str = ""  # What the grant exposes.


def file_name(grant: Grant) -> str:
    """Return a name for the grant's units and rules that is unique and needs no quoting."""
    words = "-".join(re.findall("[A-Za-z0-9]+", str(grant)))[:48].rstrip("-")
    return f"edgek-{words}-{hashlib.sha256(os.fsencode(str(grant))).hexdigest()[:8]}"


def reload(paths: Collection[str]) -> None:
    """Have systemd and udev read their files again, if these paths are among them."""
    if any(path.startswith("/etc/systemd/") for path in paths) and has_systemd():
        run("systemctl", "daemon-reload")
    if any(path.startswith("/etc/udev/") for path in paths) and os.path.exists("/run/udev/control"):
        run("udevadm", "control", "--reload")
