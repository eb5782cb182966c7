"""Records the real API server's answers to the script. Run it with `scripts/reference --api`."""

from __future__ import annotations

import json
import signal
import ssl
import sys
from functools import partial
from http.client import HTTPSConnection
from urllib.parse import urlsplit

import trio

from tests.reference import exchanges, scripts
from tests.support.server import kubernetes


class Server:
    def __init__(self, plane: kubernetes.ControlPlane) -> None:
        self.plane = plane
        context = ssl.create_default_context(cafile=plane.certificate)
        self.connect = partial(HTTPSConnection, urlsplit(kubernetes.URL).netloc, context=context)
        self.kept = self.connect(timeout=60)

    def _send(self, connection, method, path, body, headers):
        # Compact, because a ControllerRevision's data must keep its exact bytes.
        text = None if body is None else json.dumps(body, separators=(",", ":"))
        headers = {**headers, "authorization": f"Bearer {self.plane.token}"}
        connection.request(method, path, text, headers)
        return connection.getresponse()

    async def ask(self, method, path, body, headers):
        answer = self._send(self.kept, method, path, body, headers)
        self.body, self.warnings = answer.read(), answer.getheader("warning", "")
        return answer.status, answer.reason, json.loads(self.body)

    async def watch(self, path):
        answer = self._send(self.connect(timeout=60), "GET", path, None, {})

        async def receive():
            return json.loads(answer.readline())

        return receive


def main(prefixes: list[str]) -> None:
    if why := kubernetes.why_not():
        sys.exit(f"scripts/reference {why} (see --help)")
    known = (*filter(exchanges.kind_of, exchanges.OBJECTS), *scripts.SPECIAL)
    cases = [case for case in known if case.startswith(tuple(prefixes) or "")]
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # It stops the server too.
    with kubernetes.control_plane(controllers=False) as plane:
        header = f"# Recorded from Kubernetes {plane.version()} by scripts/reference --api.\n"
        for case in cases:
            answers = trio.run(scripts.script(Server(plane), case).play)
            exchanges.recording(case).write_text(header + exchanges.dumps(answers))
            print(f"recorded {case}", flush=True)


if __name__ == "__main__":
    main(sys.argv[1:])
