"""The lines of a Job's `each`: arguments that are split as a shell would, and never run by one."""

from __future__ import annotations

import re
import shlex

LINES_MAX = 10_000
LINE_BYTES_MAX = 16 << 10
BYTES_MAX = 1 << 20  # of all lines, as for a ConfigMap: every host holds them

# The words before a comment. shlex would also take the # in `a#b` for one, which a shell does not.
_WORDS = re.compile(
    r"""(?:[ \t]*+(?!\#)(?:[^ \t'"\\]++|\\.|'[^']*+'|"(?:[^"\\]++|\\.)*+")++)*+[ \t]*+"""
)


def _words_and_rest(line: str) -> tuple[str, str]:
    found = _WORDS.match(line)
    assert found is not None  # It matches the empty text.
    return found[0], line[found.end() :]


def split(line: str) -> list[str]:
    """Return the arguments of a line that has no `problem`."""
    return shlex.split(_words_and_rest(line)[0])


def is_blank(line: str) -> bool:
    """Return whether the line has only spaces, or only a comment."""
    return line.lstrip()[:1] in ("", "#")


def problem(line: str) -> str | None:
    if len(line.encode(errors="replace")) > LINE_BYTES_MAX:
        return f"expected at most {LINE_BYTES_MAX} bytes in a line"
    if any(character in line for character in "\n\r\0"):
        return "expected one line, without a line break or a zero byte"
    if is_blank(line):
        return "expected at least one argument"
    rest = _words_and_rest(line)[1]
    if rest.startswith("\\"):
        return "expected no backslash at the end, because each line stands alone"
    if rest.startswith(("'", '"')):
        return f"expected a closing {rest[0]}, or a backslash before the opening one"
    return None
