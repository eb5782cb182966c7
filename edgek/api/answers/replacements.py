"""The answer to a drain that asks for a pod's replacement to start first."""

from __future__ import annotations

from typing import Literal, TypedDict

BASE = "/apis/edgek.dev/v1/replacements"

# Gone     The pod is being deleted, or no longer exists.
# Moving   Its replacement has a node. The pod goes once that replacement is available.
# Waiting  It can get a replacement first, but not yet.
# Starting It is new and serves nobody yet. Once it does, it may get a replacement first.
# Stays    It gets no replacement while it runs.
State = Literal["Gone", "Moving", "Waiting", "Starting", "Stays"]


class Replacement(TypedDict):
    state: State
    reason: str  # why the pod is still there
    node: str  # of the replacement
    name: str  # of the replacement, once it exists
    service: str  # the pod's workload, Compose service or own name, for people
    hasOthers: bool  # Pods on other hosts do its work too, and its budget can spare it.
    isStranded: bool  # It could move, but no other host can take it.
    servesAtHostAddress: bool  # Its clients would not find a replacement on another host.


def path(namespace: str, pod: str) -> str:
    return f"{BASE}/{namespace}/{pod}"
