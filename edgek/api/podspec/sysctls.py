"""The kernel settings that a pod may choose, and their rules.

Each belongs to a namespace of the pod. SAFE has Kubernetes' safe ones, which affect no other pod.
Source: k8s.io/kubernetes/pkg/kubelet/sysctl/safe_sysctls.go; the kernel's ip-sysctl.rst.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from edgek.api.container import PodSecurityContext, Sysctl
from edgek.api.machinery.fields import did_you_mean
from edgek.api.machinery.rules import Findings, show

PING_GROUPS = "net.ipv4.ping_group_range"
FIRST_OPEN_PORT = "net.ipv4.ip_unprivileged_port_start"

# A pattern for the value, and the same in words. The kernel checks the numbers' ranges.
_ONE = (r"\d{1,10}", "a number")
_TWO = (r"\d{1,10}[ \t]+\d{1,10}", "two numbers with a space between them")
_THREE = (r"\d{1,10}([ \t]+\d{1,10}){0,2}", "up to three numbers with spaces between them")
_PORTS = (r"(\d{1,5}(-\d{1,5})?(,\d{1,5}(-\d{1,5})?)*)?", 'ports such as "8080,9000-9100"')
SAFE: Mapping[str, tuple[str, str]] = {
    "kernel.shm_rmid_forced": _ONE,
    "net.ipv4.ip_local_port_range": _TWO,
    "net.ipv4.ip_local_reserved_ports": _PORTS,
    FIRST_OPEN_PORT: _ONE,
    PING_GROUPS: _TWO,
    "net.ipv4.tcp_fin_timeout": _ONE,
    "net.ipv4.tcp_keepalive_intvl": _ONE,
    "net.ipv4.tcp_keepalive_probes": _ONE,
    "net.ipv4.tcp_keepalive_time": _ONE,
    "net.ipv4.tcp_notsent_lowat": _ONE,
    "net.ipv4.tcp_rmem": _THREE,
    "net.ipv4.tcp_slow_start_after_idle": _ONE,
    "net.ipv4.tcp_syncookies": _ONE,
    "net.ipv4.tcp_wmem": _THREE,
}
# What VPNs and busy servers need. Only an administrator may set them.
UNSAFE = (
    "net.core.somaxconn",
    "net.ipv4.conf.all.forwarding",
    "net.ipv4.conf.all.src_valid_mark",
    "net.ipv4.ip_forward",
    "net.ipv6.conf.all.disable_ipv6",
    "net.ipv6.conf.all.forwarding",
    "net.ipv6.conf.default.disable_ipv6",
    "net.ipv6.conf.default.forwarding",
)
ALLOWED = {**SAFE, **dict.fromkeys(UNSAFE, _ONE)}


def unsafe(context: PodSecurityContext | None) -> str:
    """Name the unsafe sysctls of a pod, or return ""."""
    return ", ".join(s.name for s in context.sysctls if dotted(s.name) in UNSAFE) if context else ""


def dotted(name: str) -> str:
    """Kubernetes takes net/ipv4/tcp_rmem for net.ipv4.tcp_rmem."""
    return name.replace("/", ".")


def validate(found: Findings, at: str, sysctls: Sequence[Sysctl], *, host_network: bool) -> None:
    for n, sysctl in enumerate(sysctls):
        here, name = f"{at}[{n}]", dotted(sysctl.name)
        if name not in ALLOWED:
            found.bad(
                f"{here}.name",
                f"{show(sysctl.name)} is not one of the sysctls that a pod may set",
                did_you_mean(name, ALLOWED) or f"remove it; a pod may set {', '.join(ALLOWED)}",
                "FieldValueNotSupported",
            )
        elif host_network and name.startswith("net."):
            found.bad(
                f"{here}.name",
                f"{name} cannot be set in a pod with hostNetwork",
                "set it on the host, in /etc/sysctl.d",
            )
        elif not re.fullmatch(ALLOWED[name][0], sysctl.value.strip(), re.ASCII):
            found.bad(f"{here}.value", f"expected {ALLOWED[name][1]}, got {show(sysctl.value)}")
    found.unique([(f"{at}[{n}].name", dotted(s.name)) for n, s in enumerate(sysctls)], "sysctl")
