"""Finds the single file of edgek for a host's architecture, and installs it there."""

from __future__ import annotations

import hashlib
import re
import sys
from pathlib import Path

from edgek import __version__
from edgek.cli.cluster.hosts import Host, step
from edgek.cli.failure import Failure
from edgek.install.system import VENV

# One line, because not every login shell can quote a line break.
_INSTALL = (
    "d=$(mktemp -d /var/tmp/edgek.XXXXXX) || exit; trap 'rm -rf $d' EXIT; trap 'exit 1' HUP INT "
    'TERM PIPE; cat > $d/edgek || exit; echo "$0  $d/edgek" | sha256sum -c --status || '
    '{ echo The copy is damaged.; exit 1; }; sh $d/edgek install "$@"'
)


def number(version: str) -> list[int]:
    return [int(part) for part in re.findall("[0-9]+", version)]


def _header(file: Path) -> tuple[str, str]:
    """Its version and architecture, which are empty for any other file."""
    with file.open("rb") as stream:
        text = stream.read(4096).decode(errors="replace")
    found = dict(re.findall(r"^(version|arch)=(\S+)$", text, re.MULTILINE))
    return found.get("version", ""), found.get("arch", "")


class Builds:
    """The files of one version: the running one, that of `given`, or the newest in that folder."""

    def __init__(self, given: Path | None) -> None:
        self.version = __version__
        beside = Path(sys._xoptions.get("edgek_file", "")).parent.absolute()  # from its header
        self._folders = [Path(sys.prefix, "share"), VENV / "share", Path.cwd(), beside]
        self._given: dict[tuple[str, str], Path] = {}
        if given:
            self._folders = [given if given.is_dir() else given.parent]
            files = given.glob("edgek-*-a??64") if given.is_dir() else [given]
            self._given = {head: file for file in files if all(head := _header(file))}
            if not self._given:
                raise Failure(f"{given} is no file edgek-VERSION-ARCH, and no folder with one")
            self.version = max((version for version, _ in self._given), key=number)

    def find(self, host: Host) -> Path:
        wanted, name = (self.version, host.arch), f"edgek-{self.version}-{host.arch}"
        for file in (self._given.get(wanted), *(folder / name for folder in self._folders)):
            if file and file.is_file() and _header(file) == wanted:
                return file
        raise Failure(
            f"{host.name} needs {name}, which is not in "
            + " or ".join(dict.fromkeys(map(str, self._folders))),
            f"get it where you got edgek, or make it with `scripts/build {host.arch}` in edgek's "
            "source; then name it with --file",
        )

    def install(self, host: Host, *options: str) -> None:
        data = (file := self.find(host)).read_bytes()
        step(f"Copying {file} ({len(data) / 1e6:.0f} MB) to {host.name}, and installing it")
        if not host.show(
            "sh", "-c", _INSTALL, hashlib.sha256(data).hexdigest(), *options, data=data
        ):
            message = f"the installation on {host.name} failed"
            raise Failure(message, "correct what it says above, and run the command again")
