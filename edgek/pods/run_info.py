"""The file in a pod's folder of results that says what has made them."""

from __future__ import annotations

import json

from edgek.api.container import Container
from edgek.api.kinds.job import COMPLETION_INDEX
from edgek.api.pod import Pod
from edgek.host.mounts.variables.expansion import expand

NAME = "edgek-run.info"  # It holds JSON, but a pattern for the user's own *.json must not find it.


def text_of(pod: Pod) -> bytes:
    """Return the file. Variables may hold secrets, so `$(NAME)` stays as it is written."""
    owner = pod.metadata.controller_ref()
    index = pod.metadata.annotations.get(COMPLETION_INDEX, "")
    about = {
        "job": owner.name if owner else None,
        "index": int(index) if index.isdecimal() else None,
        "pod": pod.metadata.name,
        "host": pod.spec.node_name,
        "containers": [_container(pod, container) for container in pod.spec.every_container],
    }
    return f"{json.dumps(about, indent=2, ensure_ascii=False)}\n".encode()


def _container(pod: Pod, container: Container) -> dict[str, object]:
    image_ids = {status.name: status.image_id for status in pod.status.every_container}
    digests = {volume.name: volume.inputs.digest for volume in pod.spec.volumes if volume.inputs}
    mounts = (mount for mount in container.volume_mounts if mount.name in digests)
    return {
        "name": container.name,
        "command": [expand(word, {}) for word in container.command],
        "args": [expand(word, {}) for word in container.args],
        "image": container.image,
        "imageID": image_ids.get(container.name) or None,  # It has none if it never started.
        "inputs": {mount.mount_path: digests[mount.name] for mount in mounts},
    }
