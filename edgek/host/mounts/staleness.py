"""Finds the containers whose variables or subPath files are older than their source.

Digests of what a container got are kept on tmpfs, where they outlive the agent and reach no disk.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path
from typing import Any

import orjson

from edgek.api.container import Container
from edgek.api.kinds.pod import CONFIG_CURRENT
from edgek.api.meta import Condition, ObjectKey
from edgek.api.pod import Pod
from edgek.api.podspec import references

Find = Callable[[ObjectKey], Any]  # returns the ConfigMap or Secret, or None


def digests(pod: Pod, container: Container, find: Find) -> dict[str, str]:
    """Return a digest for each object, of the values that the container reads only at its start."""
    values: dict[str, dict[str, str]] = {}
    for ref, keys in _read_once(pod, container):
        found = find(ObjectKey(ref.kind, pod.key.namespace, ref.name))
        data = {**found.data, **getattr(found, "binary_data", {})} if found else {}
        used = values.setdefault(f"{ref.kind} {ref.name}", {})
        used.update((key, data[key]) for key in (data if keys is None else keys) if key in data)
    return {
        name: blake2b(ascii(sorted(v.items())).encode()).hexdigest() for name, v in values.items()
    }


def note(folder: Path, container: str, taken: dict[str, str]) -> None:
    with suppress(OSError):  # The container starts all the same, and nothing is said about it.
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        (folder / container).write_bytes(orjson.dumps(taken))


def condition(pod: Pod, running: Iterable[Container], folder: Path, find: Find) -> Condition | None:
    found = []
    objects = set[str]()
    for container in running:
        with suppress(OSError, ValueError):  # Nothing was noted.
            taken = orjson.loads((folder / container.name).read_bytes())
            stored = digests(pod, container, find)
            changed = [name for name in stored if taken.get(name) != stored[name]]
            objects.update(changed)
            if names := " and ".join(changed):
                found.append(
                    f"container {container.name} runs on older values of {names} than are stored"
                )
    older = Condition(
        type=CONFIG_CURRENT,
        status="False",
        reason="Changed",
        message="; ".join(found),
        facts={"objects": ",".join(sorted(objects))},
    )
    return older if found else None


def is_stale(older: Condition, key: ObjectKey) -> bool:
    """Return whether ConfigCurrent says that a container runs on older values of this object."""
    if "objects" not in older.facts:  # An earlier release has stored it, so it may mean any object.
        return True
    return f"{key.kind} {key.name}" in older.facts["objects"].split(",")


def _read_once(
    pod: Pod, container: Container
) -> Iterator[tuple[references.Reference, list[str] | None]]:
    """Yield each reference with the keys that are read, or with None for all."""
    for ref in references.of_environment(container):
        yield ref, [ref.source.key] if hasattr(ref.source, "key") else None
    volumes = {volume.name: volume for volume in pod.spec.volumes}
    for mount in (m for m in container.volume_mounts if m.sub_path or m.sub_path_expr):
        for ref in references.of_volume(volumes[mount.name]) if mount.name in volumes else ():
            path, items = mount.sub_path, ref.source.items
            keys = [item.key for item in items if f"{item.path}/".startswith(f"{path}/")]
            yield ref, None if not path else keys if items else [path]
