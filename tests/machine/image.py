"""Builds the disk image of a fresh Debian 12 for qemu, once, and keeps it in a cache folder.

The guest has no network of its own (qemu's user network is closed to the outside), so the
packages that scripts/quickstart would fetch are put in beforehand: Debian's by apt in a chroot,
Python's as wheels in /opt/wheels. Everything else quickstart does itself, inside the guest.
Tests that are not about quickstart find the same wheels installed in LIBRARIES.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from tests.installed.harness.cache import add_python
from tests.support import isolation
from tests.support.paths import ROOT

CACHE = Path(os.environ.get("EDGEK_MACHINE_CACHE", "/var/cache/edgek-machine"))
MIRROR = os.environ.get("EDGEK_DEBIAN_MIRROR", "")  # "": debootstrap's own default
DISK_MB = 4096
LIBRARIES = "/opt/site"
_BASE = (
    "systemd-sysv,udev,dbus,dbus-user-session,libpam-systemd,iproute2,"
    "iputils-ping,openssh-server,python3-venv,python3-pip,procps,curl,git,ca-certificates,kmod"
)
_EXTRA = (
    "podman catatonit crun uidmap fuse-overlayfs golang-github-containers-common netavark "
    "busybox-static nftables dnsutils haproxy rsync age "
    # The cloud kernel has no USB. The servers are the guest's own NAS.
    "linux-image-amd64 nfs-kernel-server samba cifs-utils acl"
)
_INITRD_MODULES = "virtio_pci virtio_blk ext4 crc32c_generic"  # A small initrd unpacks faster.


def sh(*argv: str | Path, **kw) -> str:
    with isolation.machine_network():
        done = subprocess.run([str(a) for a in argv], capture_output=True, text=True, **kw)
    if done.returncode != 0:
        raise RuntimeError(
            f"{' '.join(map(str, argv))}: {done.stdout[-2000:]}{done.stderr[-2000:]}"
        )
    return done.stdout


def build() -> tuple[Path, Path, Path, Path]:
    """(disk image, kernel, initrd, ssh key). A few minutes the first time, then at once."""
    CACHE.mkdir(parents=True, exist_ok=True)
    wheels = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    stamp = hashlib.sha256(f"{Path(__file__).read_text()}{wheels}".encode()).hexdigest()[:12]
    disk, kernel, initrd = CACHE / f"{stamp}.img", CACHE / "vmlinuz", CACHE / "initrd"
    key = CACHE / "ssh_key"
    if not key.exists():
        sh("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
    if not disk.exists():
        rootfs = CACHE / "rootfs"
        _debian(rootfs)
        add_python(rootfs)
        _wheels(rootfs / "opt" / "wheels")
        _libraries(rootfs / "opt" / "wheels", Path(f"{rootfs}{LIBRARIES}"), wheels)
        _configure(rootfs, key)
        for old in CACHE.glob("*.img"):
            old.unlink()
        shutil.copy(next((rootfs / "boot").glob("vmlinuz-*")), kernel)
        shutil.copy(next((rootfs / "boot").glob("initrd.img-*")), initrd)
        partial = CACHE / "disk.partial"
        partial.unlink(missing_ok=True)
        sh("mkfs.ext4", "-q", "-F", "-d", rootfs, partial, f"{DISK_MB}M")
        partial.rename(disk)
    return disk, kernel, initrd, key


def _debian(rootfs: Path) -> None:
    done = rootfs / "etc" / "edgek-machine-base"
    if done.exists() and done.read_text() == _BASE + _EXTRA:
        return
    shutil.rmtree(rootfs, ignore_errors=True)
    mirror = [MIRROR] if MIRROR else []
    sh(
        "unshare", "--mount",  # Its mounts end with the namespace, also if it is interrupted.
        "debootstrap", "--variant=minbase", f"--include={_BASE}", "bookworm", rootfs, *mirror,
    )  # fmt: skip
    shutil.copy("/etc/resolv.conf", rootfs / "etc" / "resolv.conf")
    (rootfs / "usr" / "sbin" / "policy-rc.d").write_text("#!/bin/sh\nexit 101\n")
    (rootfs / "usr" / "sbin" / "policy-rc.d").chmod(0o755)
    initramfs = rootfs / "etc" / "initramfs-tools"
    (initramfs / "conf.d").mkdir(parents=True)
    (initramfs / "conf.d" / "small").write_text("MODULES=list\n")
    (initramfs / "modules").write_text(_INITRD_MODULES.replace(" ", "\n") + "\n")
    sh(
        "chroot", rootfs, "env", "DEBIAN_FRONTEND=noninteractive",
        "apt-get", "install", "-y", "-qq", "--no-install-recommends", *_EXTRA.split(),
    )  # fmt: skip
    (rootfs / "usr" / "sbin" / "policy-rc.d").unlink()
    sh("chroot", rootfs, "apt-get", "clean")
    done.write_text(_BASE + _EXTRA)


def _wheels(into: Path) -> None:
    """What `pip install edgek` needs, for the guest's Python, which has this one's version."""
    shutil.rmtree(into, ignore_errors=True)
    into.mkdir(parents=True)
    sh(sys.executable, "-m", "venv", "--clear", CACHE / "pip")
    sh(
        CACHE / "pip" / "bin" / "pip", "wheel", "-q", "--disable-pip-version-check",
        "-w", into, str(ROOT), "setuptools>=65", "wheel", "pip",
    )  # fmt: skip
    for own in into.glob("edgek-*.whl"):
        own.unlink()


def _libraries(wheels: Path, into: Path, requirements: list[str]) -> None:
    shutil.rmtree(into, ignore_errors=True)
    sh(
        CACHE / "pip" / "bin" / "pip", "install", "-q", "--disable-pip-version-check",
        "--no-index", "--find-links", wheels, "--target", into, *requirements,
    )  # fmt: skip
    sh("chmod", "-R", "a+rX", into)


def _configure(rootfs: Path, key: Path) -> None:
    def write(path: str, text: str, mode: int = 0o644) -> None:
        file = rootfs / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(mode)

    write("etc/hostname", "shelf1\n")
    write("etc/hosts", "127.0.0.1 localhost\n127.0.1.1 shelf1\n")
    write("etc/fstab", "/dev/vda / ext4 rw,errors=remount-ro 0 1\n")
    write("root/.ssh/authorized_keys", key.with_suffix(".pub").read_text(), 0o600)
    write("etc/ssh/sshd_config.d/test.conf", "PermitRootLogin prohibit-password\nUseDNS no\n")
    write("etc/pip.conf", "[global]\nno-index = true\nfind-links = /opt/wheels\n")
    write(
        "etc/systemd/network/10-wired.network",
        "[Match]\nName=en* eth*\n[Network]\nAddress=10.0.2.15/24\nGateway=10.0.2.2\n",
    )
    write("etc/resolv.conf", "nameserver 10.0.2.3\n")
    write("etc/apt/sources.list", "")  # apt would wait minutes for a mirror that it cannot reach.
    sh("chroot", rootfs, "systemctl", "enable", "systemd-networkd", "ssh", "serial-getty@ttyS0")
    sh("chroot", rootfs, "systemctl", "disable", "haproxy")  # as quickstart does
    sh("chroot", rootfs, "systemctl", "disable", "nfs-server", "smbd", "nmbd", "samba-ad-dc")
    sh("chroot", rootfs, "systemctl", "mask", "apt-daily.timer", "apt-daily-upgrade.timer",
       "systemd-networkd-wait-online.service", "e2scrub_reap.service")  # fmt: skip
    sh("chroot", rootfs, "passwd", "-d", "root")


if __name__ == "__main__":
    print(*build(), sep="\n")
