"""Remembers which Compose service had each pod address, so that its next pod gets the same one.

The file is in the run directory, because pods keep their addresses through a reboot anyway.
"""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.util import atomic


def _service(pod: Pod) -> str:
    name = pod.metadata.labels.get(COMPOSE_SERVICE)
    return f"{pod.key.namespace}/{name}" if name and not pod.spec.host_network else ""


class KeptAddresses:
    def __init__(self, run_dir: Path) -> None:
        self._file = run_dir / "addresses.json"
        self.owners: dict[str, str] = {}  # by address, with the most recently used one last
        with suppress(OSError, ValueError, TypeError):
            self.owners = dict(json.loads(self._file.read_bytes()))

    def of(self, pod: Pod) -> list[str]:
        """Return the addresses that the pod's service has had, the most recent first."""
        service = _service(pod)
        return [address for address, owner in reversed(self.owners.items()) if owner == service]

    def note(self, pod: Pod, address: str, *, ends: bool = False) -> None:
        """Record that the pod has the address, or with `ends` that it was the last to use it.

        An end changes no owner, because a finished pod's address may have been given to another."""
        service, owner = _service(pod), self.owners.get(address, "")
        is_news = (bool(service) and owner in ("", service)) if ends else owner != service
        if not address or not is_news:
            return
        self.owners.pop(address, None)
        self.owners |= {address: service} if service else {}
        with suppress(OSError):  # Then it is forgotten when the agent restarts.
            atomic.write(self._file, json.dumps(self.owners).encode(), synced=False)
