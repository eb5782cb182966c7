"""Finds out whether this process may make namespaces. In a container, root often may not."""

import functools
import os
import re
import shutil
import subprocess
from pathlib import Path

CAPABILITIES = {"CAP_SYS_ADMIN": 21, "CAP_NET_ADMIN": 12}


@functools.cache
def lacking() -> str:
    """Return why a test cannot make namespaces and mounts as root, or "" if it can."""
    if os.geteuid() != 0:
        return "needs root"
    effective = int(re.findall(r"CapEff:\s(\w+)", Path("/proc/self/status").read_text())[0], 16)
    for name, bit in CAPABILITIES.items():
        if not effective & (1 << bit):
            return f"needs {name}"
    if not shutil.which("unshare"):
        return "needs unshare"
    probe = subprocess.run(["unshare", "--mount", "--net", "true"], capture_output=True)
    return "needs namespaces, which the kernel refuses" if probe.returncode else ""
