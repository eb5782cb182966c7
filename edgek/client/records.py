"""Reads the agent's answers to long work on volumes, which are streams of JSON records."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator

from edgek.api.document import Doc
from edgek.client import caller
from edgek.client.failure import Failure, escaped, one_line
from edgek.client.http import Client

WARNINGS = "workWarnings"  # as in `util/progress.py`, which is slow to import
Show = Callable[[str, int, int], None]  # the phase, and the bytes that are done and in all


def show_warnings(answer: Doc) -> None:
    """Tell the caller what long work has warned of."""
    for warning in answer.get(WARNINGS, ()):
        caller.current.warn(one_line(warning))


def read_records(
    client: Client, method: str, path: str, show: Show, body: bytes = b""
) -> Iterator[Doc]:
    """Yield the records of an answer up to "done". A "data" record has its bytes as `data`."""
    answer = client.stream(path) if method == "GET" else client.request(method, path, body)
    chunks, buffer = answer.chunks(), bytearray()

    def read_more() -> None:
        if (chunk := next(chunks, None)) is None:
            raise Failure("the agent's answer was cut short", reason="Disconnected")
        buffer.extend(chunk)

    while True:
        while (end := buffer.find(b"\n") + 1) == 0:
            read_more()
        record = json.loads(buffer[:end])
        if record["op"] == "data":
            while len(buffer) < end + record["size"]:
                read_more()
            record["data"] = buffer[end : end + record["size"]]
            end += record["size"]
        del buffer[:end]
        if record["op"] == "error":
            failure = Failure(escaped(record["message"]), record["hint"])
            failure.facts = record.get("facts", {})
            raise failure
        if record["op"] == "progress":
            show(record["phase"], record.get("done", 0), record.get("total", 0))
            continue
        show_warnings(record)
        yield record
        if record["op"] == "done":
            return
