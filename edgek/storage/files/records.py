"""The protocol of the programs that work on single files.

Both streams consist of records: one line of JSON each, with the key "op". A tree is sent as

    tree = "link" | "hardlink" | "skipped" | "file" "data"* "end" | "directory" tree* "end"

and `size` raw bytes follow each "data" record. The answer ends with "done" or "error". Bytes of a
name that are not UTF-8 travel as surrogate escapes. The `target` of a "hardlink" is an earlier
file's path in the tree. A "file" that is `sparse` gets holes where its data is all zeros.
"""

from __future__ import annotations

import json
import stat
import sys
from collections.abc import Callable, Iterator, Mapping
from typing import IO, Any

from edgek.storage.trees.errors import Refused, naming

Record = dict[str, Any]
CHUNK_BYTES = 256 << 10
RECORD_BYTES_MAX = 1 << 20
_TREES = ("file", "directory", "link", "hardlink")
TYPES = {
    stat.S_IFREG: "file",
    stat.S_IFDIR: "directory",
    stat.S_IFLNK: "link",
    stat.S_IFIFO: "fifo",
    stat.S_IFSOCK: "socket",
    stat.S_IFCHR: "device",
    stat.S_IFBLK: "device",
}


class Records:
    """Reads and writes records."""

    def __init__(self, source: IO[bytes], sink: IO[bytes]) -> None:
        self._source = source
        self._sink = sink
        self.on_data: Callable[[int], None] = lambda _size: None
        self.on_skipped: Callable[[Record], None] = lambda _record: None
        self.on_file: Callable[[Record], None] = lambda _record: None  # It may change the record.

    def announced(self, record: Record) -> Record:
        """Pass a record that is sent or received to the callbacks, and return it."""
        if record["op"] in _TREES:
            self.on_file(record)
        if record["op"] == "skipped":
            self.on_skipped(record)
        return record

    def send(self, op: str, **fields: Any) -> None:
        self._sink.write(json.dumps(self.announced({"op": op, **fields})).encode() + b"\n")

    def send_data(self, data: bytes) -> None:
        """Write a "data" record, followed by its bytes."""
        self.send("data", size=len(data))
        self._sink.write(data)
        self.on_data(len(data))

    def flush(self) -> None:
        self._sink.flush()

    def receive(self) -> Record:
        """Read the next record. Raises Refused for an "error" record, and if the stream ends."""
        line = self._source.readline(RECORD_BYTES_MAX)
        if not line.endswith(b"\n"):
            raise Refused("the transfer was interrupted")
        record: Record = json.loads(line)
        if record["op"] == "error":
            raise Refused(record["message"])
        return self.announced(record)

    def until(self, op: str) -> Iterator[Record]:
        """Yield the records before the next one of type `op`, which is consumed."""
        while True:
            record = self.receive()
            if record["op"] == op:
                return
            yield record

    def receive_data(self) -> Iterator[bytes]:
        """Yield the contents of the file whose record was just received."""
        for record in self.until("end"):
            data = self._source.read(min(record["size"], CHUNK_BYTES))
            if len(data) != record["size"]:
                raise Refused("the transfer was interrupted")
            self.on_data(len(data))
            yield data


def serve(
    verbs: Mapping[str, Callable[[Records, Record, Record], None]],
    prepare: Callable[[Record], None] = lambda _job: None,
) -> None:
    """Carry out the job's verb, and end the answer with "done" or "error"."""
    job = json.loads(sys.argv[1])
    records = Records(sys.stdin.buffer, sys.stdout.buffer)
    try:
        with naming(job.get("root", "")):
            prepare(job)
            verbs[job["verb"]](records, job, records.receive())
        records.send("done")
    except Refused as refused:
        records.send("error", message=str(refused))
    except OSError as error:
        records.send("error", message=f"{error.filename}: {error.strerror}")
    records.flush()
    # Ending now would reset the connection of a client that still sends, and lose the message.
    while sys.stdin.buffer.read(CHUNK_BYTES):
        pass
