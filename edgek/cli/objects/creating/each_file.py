"""Reads the file of `create job --each`: a line of arguments for each index."""

from __future__ import annotations

from edgek.api import arguments
from edgek.client import reading
from edgek.client.failure import Failure
from edgek.util.safe_text import decoded, undecodable

_TOO_MUCH = "put the values in a file of --inputs, and pick one by $JOB_COMPLETION_INDEX"


def read(file: str) -> list[str]:
    """Return the lines that have arguments. Raises Failure, which names the line of the file."""
    if file == "-":
        return lines_of(reading.standard_input(), "standard input")
    return lines_of(reading.content(file, _TOO_MUCH, arguments.BYTES_MAX), file)


def lines_of(data: bytes, file: str) -> list[str]:
    try:
        text = decoded(data)
    except UnicodeDecodeError as error:
        raise Failure(f"read {file}: {undecodable(error)}", "save it as UTF-8") from error
    lines = []
    for number, line in enumerate(text.split("\n"), 1):
        if arguments.is_blank(line):
            continue
        if problem := arguments.problem(line):
            raise Failure(f"{file}, line {number}: {problem}")
        lines.append(line)
        if len(lines) > arguments.LINES_MAX:
            raise Failure(f"{file} has more than {arguments.LINES_MAX} lines", _TOO_MUCH)
    if not lines:
        raise Failure(f"{file} has no line with arguments", "write one line for each index")
    return lines
