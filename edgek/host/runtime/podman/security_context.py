"""Translates `securityContext` into Podman's settings for a container's user and privileges.

A container's fields override the pod's. The defaults are the image's user, the runtime's
capabilities and seccomp filter, and a writable root file system. Everything runs in rootless
Podman's user namespace, so even a privileged container has only the rights of the agent's user on
the host.

Source: Kubernetes, pkg/securitycontext/util.go, pkg/kubelet/kuberuntime/security_context.go.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

from edgek.api.container import Container, PodSecurityContext, SeccompProfile, SecurityContext
from edgek.api.grant import PRIVILEGED, host_command
from edgek.api.pod import Pod
from edgek.api.podspec.options import DOCKER_DEFAULTS, entries
from edgek.api.podspec.sysctls import FIRST_OPEN_PORT, PING_GROUPS, dotted
from edgek.api.podspec.validation_security import DOCKER_CAPABILITIES, ID_MAX, capability
from edgek.errors import ConfigError
from edgek.host.runtime.ids import Ids
from edgek.host.runtime.model import Image
from edgek.util.classes import frozen


@frozen
class Allowed:
    """The node's security settings for all containers."""

    privileged: bool = False
    seccomp_dir: Path = Path("/nonexistent")  # where Localhost profiles are


def confine(pod: Pod, container: Container, image: Image, allowed: Allowed) -> dict[str, Any]:
    """Return the user and privilege fields of the creation request. Raises ConfigError if the
    container is not allowed to run with them."""
    of_pod = pod.spec.security_context or PodSecurityContext()
    own = container.security_context or SecurityContext()
    out: dict[str, Any] = {}
    uid = _either(own.run_as_user, of_pod.run_as_user)
    gid = _either(own.run_as_group, of_pod.run_as_group)
    if _either(own.run_as_non_root, of_pod.run_as_non_root):
        _verify_non_root(container, uid, image)
    if uid is not None or gid is not None:
        user = image.user.partition(":")[0] or "0" if uid is None else str(uid)
        out["user"] = user if gid is None else f"{user}:{gid}"
    groups = [*of_pod.supplemental_groups, *([] if of_pod.fs_group is None else [of_pod.fs_group])]
    if groups:
        out["groups"] = [str(group) for group in dict.fromkeys(groups)]
    if own.read_only_root_filesystem:
        out["read_only_filesystem"] = True
    if own.allow_privilege_escalation is False:
        out["no_new_privileges"] = True
    if own.capabilities is not None:
        out["cap_add"] = list(own.capabilities.add)
        out["cap_drop"] = list(own.capabilities.drop)
    if (container.name,) in entries(pod.metadata.annotations, DOCKER_DEFAULTS):
        out |= _as_docker(out, image)
    if own.privileged:
        if not allowed.privileged:
            raise ConfigError(
                f"container {container.name} is privileged, which this node does not allow; "
                f"run `{host_command(PRIVILEGED)}` on it"
            )
        out["privileged"] = True
    profile = _either(own.seccomp_profile, of_pod.seccomp_profile)
    if profile is not None:
        out |= _seccomp(profile, allowed.seccomp_dir)
    return out


def _as_docker(out: dict[str, Any], image: Image) -> dict[str, Any]:
    """Without a user, Podman gives root no groups. It adds an unknown user to /etc/passwd, by
    default with the working directory as its home."""
    dropped = {*map(capability, out.get("cap_drop", ()))}
    more = () if "ALL" in dropped else sorted(DOCKER_CAPABILITIES - dropped)
    return {
        "cap_add": list(dict.fromkeys((*out.get("cap_add", ()), *more))),
        "user": out.get("user") or image.user or "0",
        "passwd_entry": "$USERNAME:*:$UID:$GID::/:/bin/sh",
    }


@frozen
class User:
    """Who a container runs as. An id is None where only the image's /etc/passwd knows it."""

    name: str  # as the image calls it
    uid: int | None
    gid: int | None
    groups: tuple[int, ...]


def user_of(pod: Pod, container: Container, image: Image) -> User:
    of_pod = pod.spec.security_context or PodSecurityContext()
    own = container.security_context or SecurityContext()
    name, _, group = image.user.partition(":")
    uid = _either(own.run_as_user, of_pod.run_as_user)
    gid = _either(own.run_as_group, of_pod.run_as_group)
    if uid is None:
        uid, gid = _number(name or "root"), _either(gid, _number(group))
    groups = (*of_pod.supplemental_groups, *(() if of_pod.fs_group is None else (of_pod.fs_group,)))
    return User(name, uid, gid, groups)


def _number(name: str) -> int | None:
    return 0 if name == "root" else int(name) if name.isdecimal() else None


def verify_ids(pod: Pod, user: User | None, ids: Ids | None) -> None:
    """Raises ConfigError if the pod's groups or this user need an id that containers do not have
    on this host."""
    if ids is None:
        return
    of_pod = pod.spec.security_context or PodSecurityContext()
    asked = [("fsGroup", of_pod.fs_group, ids.groups)]
    if user is not None:
        asked += [("supplementalGroups", group, ids.groups) for group in of_pod.supplemental_groups]
        asked += [("runAsUser", user.uid, ids.users), ("runAsGroup", user.gid, ids.groups)]
    for field, id, known in asked:
        if id is not None and known.on_host(id) is None:
            file = "/etc/subuid" if field == "runAsUser" else "/etc/subgid"
            raise ConfigError(
                f"id {id} is out of range: containers on this host have the ids 0 to "
                f"{known.highest}. Set securityContext.{field} to one of these, or give the "
                f"agent's user at least {id} subordinate ids in {file} and reboot"
            )


def sysctls(pod: Pod, ids: Ids | None) -> dict[str, str]:
    """Return the pod's sysctls. By default, as with Docker and containerd, every user in a pod with
    its own network may listen on any port and send pings."""
    out = {} if pod.spec.host_network else {FIRST_OPEN_PORT: "0", PING_GROUPS: f"0 {ID_MAX}"}
    of_pod = pod.spec.security_context or PodSecurityContext()
    out |= {dotted(s.name): " ".join(s.value.split()) for s in of_pod.sysctls}
    if PING_GROUPS in out:  # the kernel refuses a range that ends at a group the pod does not have
        low, high = map(int, out[PING_GROUPS].split())
        high = min(high, ids.groups.highest if ids is not None else 0)
        out[PING_GROUPS] = f"{low} {high}" if low <= high else "1 0"  # "1 0" means nobody
    return {name: value for name, value in out.items() if value}


def _either[T](own: T | None, of_pod: T | None) -> T | None:
    return of_pod if own is None else own


def _verify_non_root(container: Container, uid: int | None, image: Image) -> None:
    named = image.user.partition(":")[0]
    if uid == 0:
        raise ConfigError("container's runAsUser breaks non-root policy")
    if uid is not None:
        return
    if named in ("", "0", "root"):
        raise ConfigError(
            f"container {container.name} has runAsNonRoot and image will run as root",
            hint="set securityContext.runAsUser, or use an image with a USER",
        )
    if not named.isdecimal():
        raise ConfigError(
            f"container {container.name} has runAsNonRoot and image has non-numeric user "
            f"({named}), cannot verify user is non-root",
            hint="set securityContext.runAsUser to its number",
        )


def _seccomp(profile: SeccompProfile, place: Path) -> dict[str, str]:
    if profile.type == "Unconfined":
        return {"seccomp_profile_path": "unconfined"}
    if profile.type == "Localhost":
        return {"seccomp_profile_path": str(place / (profile.localhost_profile or ""))}
    return {}  # RuntimeDefault
