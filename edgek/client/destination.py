"""Decides whether the CLI talks to the local socket or to a node in a kubeconfig.

KUBECONFIG and ~/.kube/config may be there for another cluster. So they count only when a context
is asked for, or when their current context is from `edgek user` and this machine has no edgek.
KUBECONFIG with such a context also counts on a host, for an account that may not open the socket.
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
SOCKET_DEFAULT = "/run/edgek/edgek.sock"
SIGNS_OF_AN_AGENT = ("/run/edgek", "/var/lib/edgek")


def remote() -> Remote | None:
    """The node to connect to, or None for the socket. Raises Failure for a bad kubeconfig."""
    get = os.environ.get
    if get(SOCKET):
        return None
    asked = bool(get(KUBECONFIG) or get(CONTEXT))
    is_host = not asked and any(map(os.path.exists, SIGNS_OF_AN_AGENT))
    if is_host and not (get("KUBECONFIG") and _is_socket_forbidden()):
        return None
    paths = get(KUBECONFIG) or get("KUBECONFIG") or os.path.expanduser("~/.kube/config")
    return _load(paths, get(CONTEXT, ""), asked)


def _is_socket_forbidden() -> bool:
    """A missing socket is not: an agent that is down must not send a command elsewhere."""
    try:
        os.stat(SOCKET_DEFAULT)
    except OSError as error:
        return isinstance(error, PermissionError)
    return not os.access(SOCKET_DEFAULT, os.W_OK)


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
