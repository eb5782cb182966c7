"""Validates the securityContext of a pod and of a container.

Source: k8s.io/kubernetes/pkg/apis/core/validation (ValidateSecurityContext) and capabilities(7).
"""

from __future__ import annotations

from edgek.api.container import PodSecurityContext, SeccompProfile, SecurityContext
from edgek.api.machinery.rules import Findings, relative_path_problem
from edgek.api.podspec import sysctls

ID_MAX = 2**31 - 1
GROUPS_MAX = 64  # supplemental groups of one pod
CAPABILITIES = (
    "ALL", "AUDIT_CONTROL", "AUDIT_READ", "AUDIT_WRITE", "BLOCK_SUSPEND", "BPF",
    "CHECKPOINT_RESTORE", "CHOWN", "DAC_OVERRIDE", "DAC_READ_SEARCH", "FOWNER", "FSETID",
    "IPC_LOCK", "IPC_OWNER", "KILL", "LEASE", "LINUX_IMMUTABLE", "MAC_ADMIN", "MAC_OVERRIDE",
    "MKNOD", "NET_ADMIN", "NET_BIND_SERVICE", "NET_BROADCAST", "NET_RAW", "PERFMON", "SETFCAP",
    "SETGID", "SETPCAP", "SETUID", "SYSLOG", "SYS_ADMIN", "SYS_BOOT", "SYS_CHROOT", "SYS_MODULE",
    "SYS_NICE", "SYS_PACCT", "SYS_PTRACE", "SYS_RAWIO", "SYS_RESOURCE", "SYS_TIME",
    "SYS_TTY_CONFIG", "WAKE_ALARM",
)  # fmt: skip
# The capabilities that the Pod Security Standards allow at the level baseline.
BASELINE_CAPABILITIES = frozenset(
    (
        "AUDIT_WRITE",
        "CHOWN",
        "DAC_OVERRIDE",
        "FOWNER",
        "FSETID",
        "KILL",
        "MKNOD",
        "NET_BIND_SERVICE",
        "SETFCAP",
        "SETGID",
        "SETPCAP",
        "SETUID",
        "SYS_CHROOT",
    )
)
# What Docker and containerd give a container, and Podman does not. NET_RAW is safe here: a pod has
# a link of its own, on which the host drops forged sources and ignores router advertisements.
DOCKER_CAPABILITIES = frozenset(("AUDIT_WRITE", "MKNOD", "NET_RAW"))


def capability(name: str) -> str:
    """The usual spelling: runtimes also take "all" and "CAP_MKNOD". Unknown names stay as given."""
    usual = name.upper().removeprefix("CAP_")
    return usual if usual in CAPABILITIES else name


def pod_security(
    found: Findings, at: str, value: PodSecurityContext, *, host_network: bool
) -> None:
    _ids(found, at, value)
    sysctls.validate(found, f"{at}.sysctls", value.sysctls, host_network=host_network)
    found.at_least(f"{at}.fsGroup", value.fs_group, 0, ID_MAX)
    policies = ("OnRootMismatch", "Always")
    found.one_of(f"{at}.fsGroupChangePolicy", value.fs_group_change_policy, policies)
    if len(value.supplemental_groups) > GROUPS_MAX:
        found.bad(f"{at}.supplementalGroups", f"expected at most {GROUPS_MAX} groups")
    for n, group in enumerate(value.supplemental_groups):
        found.at_least(f"{at}.supplementalGroups[{n}]", group, 0, ID_MAX)


def container_security(found: Findings, at: str, value: SecurityContext) -> None:
    _ids(found, at, value)
    capabilities = value.capabilities
    added = capabilities.add if capabilities is not None else ()
    dropped = capabilities.drop if capabilities is not None else ()
    for wire, names in (("add", added), ("drop", dropped)):
        for n, name in enumerate(names):
            found.one_of(f"{at}.capabilities.{wire}[{n}]", name, CAPABILITIES)
    if value.allow_privilege_escalation is not False:
        return
    for wide, what in ((value.privileged, "privileged"), ("SYS_ADMIN" in added, "SYS_ADMIN")):
        if wide:
            found.bad(f"{at}.allowPrivilegeEscalation", f"cannot be false together with {what}")


def _ids(found: Findings, at: str, value: PodSecurityContext | SecurityContext) -> None:
    found.at_least(f"{at}.runAsUser", value.run_as_user, 0, ID_MAX)
    found.at_least(f"{at}.runAsGroup", value.run_as_group, 0, ID_MAX)
    if value.seccomp_profile is not None:
        _seccomp(found, f"{at}.seccompProfile", value.seccomp_profile)


def _seccomp(found: Findings, at: str, value: SeccompProfile) -> None:
    found.one_of(f"{at}.type", value.type, ("RuntimeDefault", "Unconfined", "Localhost"))
    if value.type == "Localhost":
        why = "required with type Localhost"
        found.required(
            f"{at}.localhostProfile", value.localhost_profile, relative_path_problem, why
        )
    elif value.localhost_profile is not None:
        found.forbidden(f"{at}.localhostProfile", "is allowed only with type Localhost")
