"""Checks whether IPv6 is enabled in this host's kernel. edgek never enables it by itself."""

from __future__ import annotations

from pathlib import Path

SWITCHES = Path("/proc/sys/net")  # of the calling thread's network namespace


def ipv6_missing(switches: Path = SWITCHES) -> str:
    """Why this host carries no IPv6, as messages; "" when it does."""
    conf = switches / "ipv6" / "conf"
    for name in ("all", "default"):  # new devices, and so ours, begin as `default` says
        try:
            off = (conf / name / "disable_ipv6").read_text().strip() != "0"
        except OSError:
            return "the kernel has no IPv6 support"
        if off:
            return f"net.ipv6.conf.{name}.disable_ipv6 is set"
    return ""
