"""Chooses a container when a pod has several and the user named none.

As in Kubernetes, the API refuses to choose and the client does it. The pod is fetched only after a
refusal, so a pod with one container costs one request.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import TypeVar

from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client

T = TypeVar("T")
DEFAULT = "kubectl.kubernetes.io/default-container"  # an annotation


def or_first(client: Client, namespace: str, pod: str, container: str, do: Callable[[str], T]) -> T:
    """Call `do(container)`. If a name is needed, use the pod's default or first container."""
    try:
        return do(container)
    except Failure as refusal:
        if container or refusal.reason != "BadRequest":
            raise
        name = default_of_several(client, namespace, pod)
        if not name:
            raise
        return do(name)


def default_of_several(client: Client, namespace: str, pod: str) -> str:
    """Return the pod's default or first container, or "" if it has only one."""
    doc = client.get(kinds.find("pods").path(namespace, pod))
    names: list[str] = [c["name"] for c in (doc.get("spec") or {}).get("containers") or ()]
    if len(names) < 2:
        return ""
    default: str = (doc["metadata"].get("annotations") or {}).get(DEFAULT, "")
    if default in names:
        return default
    sys.stderr.write(f'Defaulted container "{names[0]}" out of: {", ".join(names)}\n')
    return names[0]
