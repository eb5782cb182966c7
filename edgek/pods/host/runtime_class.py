"""Decides whether this node serves the runtime class that a pod asks for."""

from __future__ import annotations

from collections.abc import Sequence

from edgek.api.kinds.runtimeclass import NVIDIA, NVIDIA_GPU, RuntimeClass, handler_of
from edgek.cluster.cache.snapshot import Snapshot
from edgek.errors import Unavailable

# These isolate a container in the same way, so either serves a pod that asks for the other.
_PLAIN = {"crun", "runc"}


def verify(name: str, snapshot: Snapshot, runtime: str, gpus: Sequence[str]) -> None:
    """Raises Unavailable unless `runtime`, which Podman uses, serves the class, or the `gpus` of
    the CDI specs do."""
    handler = handler_of(name, snapshot.get(RuntimeClass, "", name))
    if not handler:
        raise Unavailable(
            f'RuntimeClass "{name}" not found: create it, or remove runtimeClassName'
        ).with_facts(cause="MissingObject", kind="RuntimeClass", name=name)
    if handler == runtime or {handler, runtime} <= _PLAIN:
        return
    if handler != NVIDIA:
        raise Unavailable(
            f'RuntimeClass "{name}" needs the handler {handler}, but Podman on this node '
            f"runs containers with {runtime or 'an unknown runtime'} (the setting `runtime` in "
            "containers.conf)"
        ).with_facts(cause="RuntimeHandler")
    if not gpus:
        raise Unavailable(
            f'RuntimeClass "{name}" needs a CDI spec with a GPU of this node'
        ).with_facts(cause="CdiSpec")


def visible_gpus(
    name: str, snapshot: Snapshot, runtime: str, gpus: Sequence[str], visible: str
) -> Sequence[str]:
    """Return the CDI devices that NVIDIA's runtime would give a container of this class whose
    NVIDIA_VISIBLE_DEVICES is `visible`. Raises Unavailable if the node has lost its GPUs."""
    if runtime == NVIDIA or handler_of(name, snapshot.get(RuntimeClass, "", name)) != NVIDIA:
        return ()
    verify(name, snapshot, runtime, gpus)
    asked = [word.strip().removeprefix(f"{NVIDIA_GPU}=") for word in visible.split(",")]
    if "all" in asked:
        return gpus
    return [f"{NVIDIA_GPU}={word}" for word in asked if word not in ("", "none", "void")]
