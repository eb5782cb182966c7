"""Decides whether the CLI talks to the local socket or to a node in a kubeconfig.

KUBECONFIG and ~/.kube/config may be there for another cluster. So they count only when a context
is asked for, or when this machine has no edgek and their current context is from `edgek user`.
"""

from __future__ import annotations

import os
from functools import lru_cache

from edgek.client.failure import Failure

TYPE_CHECKING = False
if TYPE_CHECKING:
    from edgek.client.kubeconfig import Remote

SOCKET, KUBECONFIG, CONTEXT = "EDGEK_SOCKET", "EDGEK_KUBECONFIG", "EDGEK_CONTEXT"
FLAGS = {"--socket": SOCKET, "--kubeconfig": KUBECONFIG, "--context": CONTEXT}
SIGNS_OF_AN_AGENT = ("/run/edgek", "/var/lib/edgek")


def remote() -> Remote | None:
    """The node to connect to, or None for the socket. Raises Failure for a bad kubeconfig."""
    get = os.environ.get
    if get(SOCKET):
        return None
    asked = bool(get(KUBECONFIG) or get(CONTEXT))
    if not asked and any(map(os.path.exists, SIGNS_OF_AN_AGENT)):
        return None
    paths = get(KUBECONFIG) or get("KUBECONFIG") or os.path.expanduser("~/.kube/config")
    return _load(paths, get(CONTEXT, ""), asked)


@lru_cache(1)
def _load(paths: str, context: str, asked: bool) -> Remote | None:
    if not asked and not any(map(os.path.exists, paths.split(os.pathsep))):
        return None
    from edgek.client import kubeconfig

    try:
        found = kubeconfig.load(paths, context)
    except Failure:
        if asked:
            raise
        return None
    return found if asked or found.is_edgek else None


def namespace(default: str = "default") -> str:
    """The namespace of the context. A bad kubeconfig is reported at the first request."""
    try:
        found = remote()
    except Failure:
        found = None
    return (found and found.namespace) or default
