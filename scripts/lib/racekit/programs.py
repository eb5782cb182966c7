"""Fetches the peers into the scratch folder. Nothing is installed on the machine."""

from __future__ import annotations

import shutil
from pathlib import Path

import hostkit

from racekit.commands import RaceError, run, say

CONDA = {
    "k8s": ("kubernetes-server=1.34", "kubernetes-node=1.34", "etcd"),
    # Before you raise this, compare its `env_` fingerprinters with the denylist in nomad.py.
    "nomad": ("nomad=1.11",),
}
DEBIAN = ("docker.io", "containerd", "tini")
BINARIES = ("deb/usr/bin", "deb/usr/sbin", "k8s/bin", "nomad/bin")


def search_path(folder: Path) -> str:
    fetched = [str(folder / "opt" / part) for part in BINARIES]
    return ":".join([*fetched, "/usr/sbin", "/usr/bin", "/sbin", "/bin"])


def fetch(folder: Path, part: str) -> None:
    """Fill FOLDER/opt/PART, unless that was done. PART is "deb" or a key of `CONDA`."""
    into = folder / "opt" / part
    with hostkit.in_turn(folder / "opt.lock"):
        if (into / "complete").exists():
            return
        tool = "micromamba" if part in CONDA else "apt-get"
        if not shutil.which(tool):
            raise RaceError(f"fetching it needs {tool}")
        say(f"fetching {', '.join(CONDA.get(part, DEBIAN))}")
        shutil.rmtree(into, ignore_errors=True)
        if part in CONDA:
            channel = "--override-channels", "--channel", "conda-forge"
            run(tool, "create", "--quiet", "--yes", "--prefix", into, *channel, *CONDA[part])
        else:
            into.mkdir(parents=True)
            run(tool, "download", *DEBIAN, cwd=into)
            for package in list(into.glob("*.deb")):
                run("dpkg", "--extract", package, into)
                package.unlink()
        (into / "complete").touch()
