"""A program that prints how a running host is set up, as one flat JSON object.

Run it as root, with the agent's pid, its state directory, its run directory and Podman's socket.
It uses only the standard library, because it also runs in a rig.
"""

from __future__ import annotations

import grp
import http.client
import json
import socket
import stat
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

STATUS = ("Umask", "CapInh", "CapPrm", "CapEff", "CapBnd", "CapAmb", "NoNewPrivs", "Seccomp")
# The other limits depend on the machine's memory and on the login of whoever runs the tests.
LIMITS = ("cpu time", "file size", "data size", "core file size", "open files", "address space")
VARIABLES = ("EDGEK_", "CONTAINERS_", "STORAGE_", "PODMAN_", "HOME=")


def agent(process: Path) -> dict[str, Any]:
    status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    words = (process / "cmdline").read_text().split("\0")
    variables = (process / "environ").read_text(errors="replace").split("\0")
    rows = (process / "limits").read_text().splitlines()
    limits = {row[:26].strip(): row[26:].split()[0] for row in rows}
    return {
        "status": {name: status[name].strip() for name in STATUS},
        "groups": sorted(grp.getgrgid(int(gid)).gr_name for gid in status["Groups"].split()),
        "flag": {word[2:].partition("=")[0]: word for word in words if word.startswith("--")},
        "variable": dict(each.split("=", 1) for each in variables if each.startswith(VARIABLES)),
        "limits": {name: limits[f"Max {name}"] for name in LIMITS},
        "oom_score_adj": (process / "oom_score_adj").read_text().strip(),
        "settings": settings(process / "root/etc/edgek", "agent.toml"),
    }


def settings(folder: Path, pattern: str) -> dict[str, Any]:
    files = folder.glob(pattern)
    return {str(file.relative_to(folder)): tomllib.loads(file.read_text()) for file in files}


def podman(path: str) -> dict[str, Any]:
    connection = http.client.HTTPConnection("podman")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.connect(path)
    connection.request("GET", "/v4.0.0/libpod/info")
    info = json.load(connection.getresponse())
    host, store = info["host"], info["store"]
    return {
        **{name: host[name] for name in ("cgroupManager", "cgroupVersion", "eventLogger")},
        **{name: host["security"][name] for name in ("rootless", "seccompEnabled")},
        **{name: store[name] for name in ("graphDriverName", "graphRoot", "volumePath")},
        "native_overlay": store["graphStatus"].get("Native Overlay Diff"),
        "runtime": host["ociRuntime"]["name"],
        "ids": {kind: [each["size"] for each in ids] for kind, ids in host["idMappings"].items()},
    }


def place(path: Path) -> dict[str, str]:
    kind = subprocess.check_output(["stat", "--file-system", "--format=%T", path], text=True)
    return {
        "owner": f"{path.owner()}:{path.group()}",
        "mode": stat.filemode(path.stat().st_mode),
        "file_system": kind.strip(),
    }


def flattened(tree: dict[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for name, value in tree.items():
        if isinstance(value, dict):
            yield from flattened(value, f"{prefix}{name}/")
        else:
            yield f"{prefix}{name}", value


def main(pid: str, state: str, run: str, podman_socket: str) -> None:
    facts = {
        "agent": agent(Path("/proc", pid)),
        "podman": podman(podman_socket),
        "containers": settings(Path(state, ".config/containers"), "**/*.conf"),
        "state": place(Path(state)),
        "run": place(Path(run)),
        "socket": place(Path(run, "edgek.sock")),
    }
    print(json.dumps(dict(flattened(facts)), indent=1).replace(state, "STATE").replace(run, "RUN"))


if __name__ == "__main__":
    main(*sys.argv[1:])
