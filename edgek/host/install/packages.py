"""The system packages that edgek needs, and the command that installs the missing ones."""

from __future__ import annotations

import os
import shutil
from collections.abc import Sequence
from dataclasses import dataclass

from edgek.host.install.system import has_systemd

PROGRAM_DIRECTORIES = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


@dataclass(frozen=True)
class Package:
    """A package counts as present if any one of `provides` (programs or absolute paths) exists."""

    apt: str
    dnf: str
    provides: tuple[str, ...]


REQUIRED = (
    Package("podman", "podman", ("podman",)),
    Package("crun", "crun", ("crun", "runc")),
    Package("catatonit", "catatonit", ("catatonit", "/usr/libexec/podman/catatonit")),
    Package("uidmap", "shadow-utils", ("newuidmap",)),
    Package("passwd", "shadow-utils", ("usermod",)),
    Package("iproute2", "iproute", ("ip",)),
    Package("util-linux", "util-linux", ("nsenter",)),
    Package(
        "golang-github-containers-common",
        "containers-common",
        ("/etc/containers/policy.json", "/usr/share/containers/policy.json"),
    ),
)
# Rootless Podman runs in a systemd user session, which needs these two.
WITH_SYSTEMD = (
    Package("dbus-user-session", "dbus-common", ("/usr/lib/systemd/user/dbus.socket",)),
    Package(
        "libpam-systemd",
        "systemd-pam",
        ("/usr/share/pam-configs/systemd", "/usr/lib64/security/pam_systemd.so"),
    ),
)
CRUN = Package("crun", "crun", ("crun",))
CRUN_REASON = "This host has no crun, so removing Docker with its runc would remove Podman too."
HAPROXY = Package("haproxy", "haproxy", ("haproxy",))  # Only Ingresses need it.
AGE = Package("age", "age", ("age",))  # Only backups need it.
RESTIC = Package("restic", "restic", ("restic",))  # Only off-site backups need it.
CERTIFICATES = Package(  # Only registries need it.
    "ca-certificates", "ca-certificates", ("update-ca-certificates", "update-ca-trust")
)
KUSTOMIZE = Package("kustomize", "kustomize", ("kustomize", "kubectl"))
GIT = Package("git", "git-core", ("git",))  # GitSources need these three.
SSH = Package("openssh-client", "openssh-clients", ("ssh",))
GPG = Package("gpg", "gnupg2", ("gpg",))
BUSYBOX = Package("busybox-static", "busybox", ("busybox",))  # Only the sample needs it.
_OPTIONAL = (HAPROXY, AGE, RESTIC, CERTIFICATES, GIT, SSH, GPG, BUSYBOX)
# Debian's names of all that edgek can use. The last ones serve grants, images on some file
# systems, and an installation from a wheel.
USED = (
    *(package.apt for package in (*REQUIRED, *WITH_SYSTEMD, *_OPTIONAL)),
    *("iptables", "bindfs", "nfs-common", "cifs-utils", "fuse-overlayfs", "python3-venv"),
)


def missing(extra: Sequence[Package] = ()) -> list[Package]:
    """Return the required packages, and those of `extra`, that this host lacks."""
    wanted = (*REQUIRED, *(WITH_SYSTEMD if has_systemd() else ()), *extra)
    absent = {package.apt: package for package in wanted if locate(package) is None}
    return list(absent.values())


def locate(package: Package) -> str | None:
    """Return the path of the first program or file of the package that exists."""
    for name in package.provides:
        if os.path.isabs(name) and os.path.exists(name):
            return name
        if path := shutil.which(name, path=PROGRAM_DIRECTORIES):
            return path
    return None


def install_command(packages: Sequence[Package]) -> str:
    """Return the dnf command on a host that has dnf and no apt, and otherwise the apt command."""
    if shutil.which("dnf") and not shutil.which("apt-get"):
        return "sudo dnf install " + " ".join(dict.fromkeys(p.dnf for p in packages))
    return "sudo apt-get install " + " ".join(p.apt for p in packages)
