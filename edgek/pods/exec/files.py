"""Describes a container to `storage/container_files.py`: where its files are, and who uses them."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any

from edgek.api.container import Container, PodSecurityContext, SecurityContext
from edgek.api.pod import Pod
from edgek.config import Config
from edgek.errors import BadRequest, NotFound, RuntimeFailed
from edgek.host.mounts.prepare import empty_dir, memory_dir
from edgek.host.mounts.usage import MEMORY
from edgek.host.runtime.exec import oci
from edgek.host.runtime.exec.overrides import Overrides
from edgek.storage.files.owners import UNMAPPED_ID
from edgek.storage.programs import python_module


def program(
    config: Config,
    pod: Pod,
    container: Container,
    pid: int,
    verb: str,
    overrides: Overrides,
    layer: str = "",
) -> list[str]:
    """Return the program's command. `pid` is 0 if the container does not run. Raises BadRequest,
    Forbidden or RuntimeFailed, as an exec with these overrides would."""
    where = f"container {container.name} of pod {pod.metadata.name}"
    process = _process(pid, overrides)
    if process is None:
        if overrides.user and verb != "upload":
            raise BadRequest(f"{where} is not running, so no user of it can be chosen")
        pid = 0
        process = _stopped_process(pod, container, overrides)
    user = process["user"]
    capabilities = process.get("capabilities") or {}
    job = {
        "verb": verb,
        "where": where,
        "pid": pid,
        "layer": layer,
        "cwd": process["cwd"],
        "uid": user["uid"],
        "gid": user["gid"],
        "groups": user.get("additionalGids") or [],
        "holds": capabilities.get("ambient" if user["uid"] else "bounding") or [],
        "mounts": _mounts(config, pod, container),
    }
    return [*python_module("edgek.storage.container_files"), json.dumps(job)]


def _process(pid: int, overrides: Overrides) -> dict[str, Any] | None:
    """Return the OCI process that an exec would be, or None if the container does not run."""
    if not pid:
        return None
    try:
        return oci.process_of(pid, overrides)
    except RuntimeFailed:
        with suppress(NotFound):
            oci.check_running(pid)
            raise
    return None


def _stopped_process(pod: Pod, container: Container, rules: Overrides) -> dict[str, Any]:
    """Return who reads the emptyDirs of a stopped container: the user that its manifest names.
    Without one it is root, or nobody where an exec could not be root."""
    of_pod = pod.spec.security_context or PodSecurityContext()
    own = container.security_context or SecurityContext()
    fallback = UNMAPPED_ID if rules.non_root else 0
    uid = _first(own.run_as_user, of_pod.run_as_user, fallback)
    if rules.non_root and uid == 0:
        uid = fallback
    gid = _first(own.run_as_group, of_pod.run_as_group, uid)
    drop = own.capabilities.drop if own.capabilities else ()
    dropped = {name.upper().removeprefix("CAP_") for name in drop}
    holds = [] if dropped & {"ALL", "DAC_OVERRIDE"} else ["CAP_DAC_OVERRIDE"]
    return {
        "cwd": container.working_dir or "/",
        "user": {"uid": uid, "gid": gid, "additionalGids": list(rules.groups)},
        "capabilities": {"bounding": holds},
    }


def _first(*ids: int | None) -> int:
    return next(id for id in ids if id is not None)


def _mounts(config: Config, pod: Pod, container: Container) -> list[dict[str, str]]:
    """Return the container's mounts, with the host's directory for those of emptyDirs."""
    directories = {}
    for volume in pod.spec.volumes:
        if volume.empty_dir is not None:
            place = memory_dir if volume.empty_dir.medium == MEMORY else empty_dir
            directories[volume.name] = str(place(config, pod.metadata.uid or "", volume.name))
    return [
        {
            "path": mount.mount_path,
            "subPath": mount.sub_path or "",
            "emptyDir": "" if mount.sub_path_expr else directories.get(mount.name, ""),
        }
        for mount in container.volume_mounts
    ]
