"""Tells a terminal of the files outside volumes that a stop discards, and Docker would keep.

Most Compose containers are kept. A Job's or a VPN client's is not, nor any beside an older member.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence
from contextlib import suppress

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.objects import ending
from edgek.cli.output.formats import warn
from edgek.client.failure import Failure, escaped
from edgek.client.http import Client

SHOWN_MAX = 5
PAUSE_S = 5  # A question would hold up the scripts that people run on a terminal.


def has_audience() -> bool:
    return options.on_terminal(sys.stderr)


def warn_of_discarding(client: Client, pods: Sequence[Doc]) -> None:
    """Name the newest such files of each container, and leave time for Ctrl-C."""
    namespaces = {pod["metadata"]["namespace"] for pod in pods}
    away = {node for name in namespaces for node in ending.unreachable_hosts(client, name)}
    kept = {name: ending.kept_pods(client, name) for name in namespaces}
    has_warned = False
    for pod in {pod["metadata"]["uid"]: pod for pod in pods}.values():
        if pod["spec"].get("nodeName") in away:
            continue
        staying = kept[pod["metadata"]["namespace"]].get(pod["metadata"]["name"], ())
        for status in pod.get("status", {}).get("containerStatuses", ()):
            is_lost = "running" in status.get("state", {}) and status["name"] not in staying
            paths = _written(pod, status["name"]) if is_lost else []
            if paths:
                shown = ", ".join(map(escaped, paths[:SHOWN_MAX]))
                more = " and more" if len(paths) > SHOWN_MAX else ""
                warn(f"service {status['name']} wrote outside its volumes: {shown}{more}")
                has_warned = True
    if has_warned:
        sys.stderr.write(
            f"These files and the log are discarded in {PAUSE_S} seconds. "
            "To save them first with `edgek cp`, press Ctrl-C.\n"
        )
        sys.stderr.flush()
        time.sleep(PAUSE_S)


def _written(pod: Doc, container: str) -> list[str]:
    """Ask as root, or else as the container's user. Nothing that fails here prevents a stop."""
    from edgek.cli.volumes.places import session
    from edgek.client.routes.volumes import FilesAddress

    meta = pod["metadata"]
    for user in ("0", ""):
        place = FilesAddress("pod", meta["namespace"], meta["name"], "/", container, user)
        with suppress(Failure), session("written", place) as records:
            return [entry["path"] for entry in records.until("done")]
    return []
