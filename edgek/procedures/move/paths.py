"""Finds the paths in a project's files that would lead elsewhere after a move. It is pure.

`edgek compose up` would start the service on an empty folder, or on the data that stayed behind.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Iterator, Mapping

from edgek.client.failure import Failure

_UPWARD = r"""["']?((?:\./)?\.\.(?:/[^:"',}#]*)?)"""
# A mount in the short syntax or in the long one, or the value in an env file.
_MOUNTED = re.compile(rf"[-\[,]\s*{_UPWARD}}}?:|(?:source:|device:|^\w+=)\s*{_UPWARD}")


def require_portable(
    files: Mapping[str, bytes],
    old: str,
    new: str,
    has_followed: Callable[[str], bool] | None = None,
) -> None:
    """Raise Failure unless the files mean the same data once the folder `old` is at `new`.

    For a folder that a person has moved already, `has_followed` says whether a path has files."""
    again = "run this again" if has_followed else "run `edgek compose up -d` and then this again"
    in_home = re.sub(r"^/(root|home/[^/]+)", "", old)
    old_path = rf"({re.escape(old)}|(~|\$HOME|\$\{{HOME\}}){re.escape(in_home)})"
    for place, line in _lines(files):
        if re.search(rf"(?<![\w./:]){old_path}(?![\w.-])", line):
            raise Failure(
                f"nothing was changed: {place} names the old path {old}",
                f"write that path relative to the folder, as in ./data, and {again}",
            )
    for place, line in _lines({name: text for name, text in files.items() if "/" not in name}):
        for written in ("".join(groups).strip() for groups in _MOUNTED.findall(line)):
            before, after = (posixpath.normpath(posixpath.join(top, written)) for top in (old, new))
            if before != after and not (has_followed and has_followed(after)):
                raise Failure(
                    f"nothing was changed: {written} in {place} would then mean {after}",
                    f"write it as {before}, and {again}",
                )


def _lines(files: Mapping[str, bytes]) -> Iterator[tuple[str, str]]:
    """Yield the place of each line, and the line without its comment."""
    for name, content in sorted(files.items()):
        for number, line in enumerate(content.decode("utf-8-sig", "replace").splitlines(), 1):
            yield f"line {number} of {name}", line.partition("#")[0]
