"""The ledger's client. It writes all the time, at whichever host answers."""

import http.client
import itertools
import threading
import time
from collections.abc import Callable
from contextlib import closing

from tests.soak.hosts.base import NODES, Hosts
from tests.soak.laptop import on_laptop
from tests.soak.ledger.project import PORT
from tests.soak.observations import Answer, Data, File, Write, upload_of

PAUSE_S = 0.4
CONNECT_S = 1.0
ANSWER_S = 10.0


class Client:
    """Writes while it is entered."""

    def __init__(self, hosts: Hosts, log: Callable[[str], None]) -> None:
        self.writes: list[Write] = []  # those that were acknowledged
        self._hosts = hosts
        self._log = log
        self._latest: Write | None = None  # None if the last attempt has failed
        self._done = threading.Event()
        self._thread = threading.Thread(target=self._keep_writing, daemon=True)

    def __enter__(self) -> Client:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._done.set()
        self._thread.join()

    def answer_since(self, since: float) -> Answer | None:
        """Return who acknowledged the last attempt, unless it failed or began before that time."""
        latest = self._latest
        return latest.answer if latest and latest.sent >= since else None

    def read(self, node: str) -> Data | None:
        lines = self._ask(node, "read")
        if lines is None:
            return None
        data = Data()
        for line in lines:
            match line.split(":"):
                case ["row", number, note]:
                    data.rows.add(int(number))
                    if note != "intact":
                        data.damaged.add(int(number))
                case ["file", path, owner, inode]:
                    data.files[path] = File(int(owner), int(inode))
                case ["line", path, text] if path in data.files:
                    data.files[path].lines.add(text)
        return data

    def _keep_writing(self) -> None:
        nodes = itertools.cycle(NODES)
        node = next(nodes)
        for number in itertools.count(1):
            before = self.answer_since(0)
            self._latest = self._write(node, number)
            if self._latest:
                self.writes.append(self._latest)
            else:
                node = next(nodes)
            if self.answer_since(0) != before:
                self._log(f"from write {number} on: {self.answer_since(0) or 'no answer'}")
            if self._done.wait(PAUSE_S):
                return

    def _write(self, node: str, number: int) -> Write | None:
        upload = upload_of(number)
        sent = time.time()
        lines = self._ask(node, f"write?{number},{upload.path},{upload.owner},{upload.link}")
        if not lines:
            return None
        version, setting = map(int, lines[0].split())
        return Write(number, sent, time.time(), Answer(node, version, setting))

    def _ask(self, node: str, request: str) -> list[str] | None:
        """Return the lines of a complete answer, or None."""
        connection = http.client.HTTPConnection(self._hosts.address(node), PORT, CONNECT_S)
        with on_laptop(self._hosts), closing(connection):
            try:
                connection.request("GET", f"/cgi-bin/{request}")
                connection.sock.settimeout(ANSWER_S)
                with connection.getresponse() as response:
                    lines = response.read().decode(errors="replace").splitlines()
            except OSError, http.client.HTTPException:
                return None
        return lines[:-1] if lines[-1:] == ["end"] else None
