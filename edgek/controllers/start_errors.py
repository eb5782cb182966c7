"""Reads why a container has not started or has ended, and says how to raise a host's limit."""

from __future__ import annotations

import re
from typing import NamedTuple

from edgek.api.pod import ContainerStateTerminated, ContainerStateWaiting, ContainerStatus
from edgek.api.remedies.steps import Command, Step


class _Limit(NamedTuple):
    pattern: str  # the words of Podman, conmon or the OCI runtime
    title: str
    remedy: str = ""
    sysctls: tuple[str, ...] = ()


NO_IMAGE = ("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName")
INPUTS_FETCHING = "InputsFetching"
INPUTS_AWAY, INPUTS_LOST, INPUTS_FAILED = "InputsAway", "InputsLost", "InputsFailed"
NO_INPUTS = (INPUTS_AWAY, INPUTS_LOST, INPUTS_FAILED)
_LASTING = (
    *NO_INPUTS,
    "MissingObject",
    "MissingItem",
    "HostPath",
    "Share",
    "Disk",
    "Folder",
    "RuntimeHandler",
    "CdiSpec",
)
MESSAGE_CHARS_MAX = 300  # of a termination message or a waiting message
# Podman 4.3 reads `cdiVersion` up to 0.5.0, and 5.4 up to 0.8.0. Toolkit 1.19 writes 0.7.0.
CDI_REJECTED = "CdiRejected"
# By the cause in a container's facts. The first match counts.
_LIMITS = {
    "KeyLimit": _Limit(
        "(keyring|session key).*quota exceeded",
        "kernel keys",
        sysctls=("kernel.keys.maxkeys=20000", "kernel.keys.maxbytes=2000000"),
    ),
    "LockLimit": _Limit(
        "exceeded num_locks", "Podman's locks", "raise num_locks; see podman-system-renumber(1)"
    ),
    "InotifyLimit": _Limit(
        "create inotify|inotify_init",
        "inotify instances",
        sysctls=("fs.inotify.max_user_instances=8192",),
    ),
    "FileLimit": _Limit(
        "too many open files", "open files", "raise fs.file-max, or LimitNOFILE of user@.service"
    ),
    "ProcessLimit": _Limit(
        "(fork|clone|pthread_create).*resource temporarily unavailable",
        "processes",
        "stop others, or raise TasksMax of user edgek's slice and LimitNPROC of user@.service",
    ),
}


def classify(error: str) -> str:
    """Return the cause that the text of the runtime's or the kernel's error names, or "Other"."""
    for cause, limit in _LIMITS.items():
        if re.search(limit.pattern, error, re.IGNORECASE):
            return cause
    return CDI_REJECTED if "unresolvable CDI devices" in error else "Other"


def cause_of(state: ContainerStateWaiting | ContainerStateTerminated) -> str:
    """Return why a container did not start."""
    return state.facts.get("cause", "")


def limit_remedy(cause: str, node: str) -> Step | None:
    """Return None unless the cause is a limit of the host."""
    if (limit := _LIMITS.get(cause)) is None:
        return None
    reached = f"the limit on {limit.title} is reached:"
    if not limit.sysctls:
        return Step(f"{reached} {limit.remedy}", host=node)
    raising = Command(("sudo", "sysctl", "-w", *limit.sysctls))
    return Step(f"{reached} run", raising, ", and keep that in /etc/sysctl.d", host=node)


def waits_for_a_person(state: ContainerStateWaiting) -> bool:
    """Return whether a container waits for something that only a person can provide."""
    return cause_of(state) in (*_LIMITS, *_LASTING)


def last_exit(container: ContainerStatus) -> str:
    """Describe the latest exit, with the runtime's error or the termination message."""
    ended = container.state.terminated or container.last_state.terminated
    if ended is None:
        return "last exit unknown"
    signal = f", signal {ended.signal}" if ended.signal else ""
    detail = (ended.message or "").strip().partition("\n")[0][:MESSAGE_CHARS_MAX]
    message = f": {detail}" if detail else ""
    return f"last exit code {ended.exit_code}{signal} ({ended.reason or 'no reason'}){message}"
