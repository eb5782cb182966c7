"""Opens a WebSocket with the numbered channels of Kubernetes' exec, and reads how it ends."""

from __future__ import annotations

import base64
import os
from typing import TYPE_CHECKING

from edgek.client.http import Client, failure_in, failure_of

if TYPE_CHECKING:
    from edgek.client.websocket import WebSocket

STDIN, STDOUT, STDERR, ERROR, RESIZE, CLOSE = 0, 1, 2, 3, 4, 255


def open_socket(client: Client, path: str) -> WebSocket:
    """Upgrade a request to a WebSocket. Raises Failure if the agent refuses."""
    from edgek.client.websocket import WebSocket  # wsproto is slow to import.

    headers = {
        "connection": "Upgrade",
        "upgrade": "websocket",
        "sec-websocket-version": "13",
        "sec-websocket-key": base64.b64encode(os.urandom(16)).decode(),
        "sec-websocket-protocol": "v5.channel.k8s.io",
    }
    answer = client.send("GET", path, None, headers)
    if answer.status != 101:
        raise failure_of(answer)
    raw, ahead = client.raw()
    raw.settimeout(None)
    return WebSocket(raw, ahead)


def exit_code(status: dict) -> int:  # type: ignore[type-arg]
    """Read the Status that ends a session. Raises Failure if the program never ran."""
    if status.get("status") == "Success":
        return 0
    for cause in (status.get("details") or {}).get("causes") or ():
        if cause.get("reason") == "ExitCode":
            return int(cause["message"])
    failure = failure_in({"message": "exec failed", **status})
    failure.reason = ""  # Callers decide by the reason whether the request itself was refused.
    raise failure
