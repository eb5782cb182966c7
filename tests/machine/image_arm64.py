"""Builds the disk image of an arm64 Debian 12 for qemu, once, without running any arm64 program.

Emulating the packages' own scripts would take a quarter of an hour. So the packages are only
unpacked and entered in dpkg's database, and this machine's tools do the few things of those scripts
that the guest needs. It has no Python.
"""

from __future__ import annotations

import hashlib
import shutil
from pathlib import Path

from tests.machine import image
from tests.machine.image import sh

CACHE = image.CACHE / "arm64"
ADDRESS = "192.0.2.200"  # on a rig's switch
_PACKAGES = (
    "?essential apt mawk systemd-sysv udev kmod openssh-server procps curl iproute2 passwd "
    "dbus dbus-user-session libpam-systemd podman crun catatonit uidmap busybox-static "
    "golang-github-containers-common haproxy age restic ca-certificates netbase"
)
_KERNEL = "linux-image-cloud-arm64"
_MASKED = (
    "systemd-networkd-wait-online.service systemd-journal-catalog-update.service getty.target "
    "ldconfig.service systemd-firstboot.service systemd-binfmt.service"
)
_PAM = "{0} required pam_unix.so\n"
_FILES = {
    "etc/hostname": "pi\n",
    "etc/hosts": "127.0.0.1 localhost\n127.0.1.1 pi\n",
    "etc/fstab": "/dev/vda / ext4 rw 0 0\n",
    "etc/resolv.conf": "nameserver 192.0.2.1\n",
    "etc/nsswitch.conf": "passwd: files\ngroup: files\nshadow: files\nhosts: files dns\n",
    "etc/subuid": "",
    "etc/subgid": "",
    "etc/pam.d/common-auth": _PAM.format("auth"),
    "etc/pam.d/common-account": _PAM.format("account"),
    "etc/pam.d/common-password": _PAM.format("password"),
    "etc/pam.d/common-session": _PAM.format("session") + "session optional pam_systemd.so\n",
    "etc/pam.d/common-session-noninteractive": _PAM.format("session"),
    "etc/sysusers.d/sshd.conf": "u sshd - - /run/sshd\n",
    "etc/ssh/sshd_config": "KexAlgorithms curve25519-sha256\nStrictModes no\n",
    "etc/systemd/network/ssh.network": "[Match]\nName=eth0\n[Network]\nAddress=10.0.2.15/24\n",
    "etc/systemd/network/lan.network": (
        f"[Match]\nName=eth1\n[Network]\nAddress={ADDRESS}/24\nGateway=192.0.2.1\n"
    ),
}


def build() -> tuple[Path, Path, Path, Path]:
    """(disk image, kernel, initrd, ssh key). About a minute the first time, then at once."""
    stamp = hashlib.sha256(Path(__file__).read_bytes()).hexdigest()[:12]
    disk, kernel, initrd = CACHE / f"{stamp}.img", CACHE / "vmlinuz", CACHE / "initrd"
    key, root = CACHE / "ssh_key", CACHE / "rootfs"
    if not disk.exists():
        debs = _download()
        if not key.exists():
            sh("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
        _unpack(debs, root)
        _configure(root, key)
        shutil.copy(next(root.glob("boot/vmlinuz-*")), kernel)
        _initrd(root, initrd)
        for old in CACHE.glob("*.img"):
            old.unlink()
        sh("mkfs.ext4", "-q", "-F", "-d", root, CACHE / "disk.partial", f"{image.DISK_MB}M")
        (CACHE / "disk.partial").rename(disk)
        shutil.rmtree(root)
    return disk, kernel, initrd, key


def _download() -> list[Path]:
    folder = CACHE / "apt"
    for name in ("lists/partial", "archives/partial", "none"):
        (folder / name).mkdir(parents=True, exist_ok=True)
    (folder / "status").touch()
    listing = sh("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian")
    mirror = image.MIRROR or listing.split()[0]
    keyring = "/usr/share/keyrings/debian-archive-keyring.gpg"
    (folder / "sources.list").write_text(f"deb [signed-by={keyring}] {mirror} bookworm main\n")
    (folder / "apt.conf").write_text(f"""
        APT {{ Architecture arm64; Architectures {{ arm64; }}; Install-Recommends false; }};
        Dir {{ State "{folder}"; State::status "{folder}/status"; Cache "{folder}"; }};
        Dir::Etc {{ SourceList "{folder}/sources.list"; SourceParts "{folder}/none"; }};
        #clear APT::Update; #clear DPkg;
    """)
    apt = ("-c", folder / "apt.conf", "-o", "APT::Architectures=arm64", "-qq")
    sh("apt-get", *apt, "update")
    sh("apt-get", *apt, "autoclean")
    sh("apt-get", *apt, "install", "--download-only", "-y", "usr-is-merged", *_PACKAGES.split())
    kernel = sh("apt-cache", *apt[:-1], "depends", _KERNEL).split("Depends:")[1].split()[0]
    sh("apt-get", *apt, "download", kernel, cwd=folder / "archives")  # without initramfs-tools
    return sorted(folder.glob("archives/*.deb"))


def _unpack(debs: list[Path], root: Path) -> None:
    shutil.rmtree(root, ignore_errors=True)
    for name in ("bin", "sbin", "lib"):
        (root / "usr" / name).mkdir(parents=True)
        (root / name).symlink_to(f"usr/{name}")
    database, status = root / "var/lib/dpkg", ""
    (database / "info").mkdir(parents=True)
    (database / "info/format").write_text("1\n")
    extract = 'dpkg-deb --fsys-tarfile "$0" | tar -xv --keep-directory-symlink -C "$1"'
    for deb in debs:
        files, control = sh("sh", "-c", extract, deb, root), sh("dpkg-deb", "--field", deb)
        if not (name := deb.name.partition("_")[0]).startswith("linux-image"):
            status += f"{control}Status: install ok installed\n\n"
            name += ":arm64" * ("Multi-Arch: same" in control)
            paths = (line[1:].rstrip("/") or "/." for line in files.splitlines())
            (database / f"info/{name}.list").write_text("\n".join(paths) + "\n")
    (database / "status").write_text(status)


def _configure(root: Path, key: Path) -> None:
    own = {
        "root/.ssh/authorized_keys": key.with_suffix(".pub").read_text(),
        "etc/machine-id": f"{1:032x}\n",
    }
    for name, text in (_FILES | own).items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    for name in ("passwd", "group"):
        shutil.copy(root / f"usr/share/base-passwd/{name}.master", root / "etc" / name)
    (root / "usr/bin/awk").symlink_to("mawk")
    sh("systemd-sysusers", f"--root={root}")
    sh("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", root / "etc/ssh/ssh_host_ed25519_key")
    sh("systemctl", f"--root={root}", "enable", "systemd-networkd.service")
    (root / "etc/systemd/system/multi-user.target.wants/ssh.service").symlink_to(
        "/lib/systemd/system/ssh.service"
    )
    sh("systemctl", f"--root={root}", "mask", *_MASKED.split())


def _initrd(root: Path, initrd: Path) -> None:
    """BusyBox and the drivers of the disk."""
    version, folder = next(root.glob("lib/modules/*")).name, CACHE / "initrd.d"
    sh("depmod", "-b", root, version)
    shutil.rmtree(folder, ignore_errors=True)
    (folder / "new").mkdir(parents=True)
    shutil.copy(root / "bin/busybox", folder)
    drivers = ("virtio_pci", "virtio_blk", "crc32c_generic", "ext4")
    needed = sh("modprobe", "-d", root, "-S", version, "--show-depends", "-a", *drivers)
    script = "#!/busybox sh\n"
    for file in dict.fromkeys(word for word in needed.split() if word.endswith(".ko")):
        script += f"/busybox insmod /{Path(shutil.copy(file, folder)).name}\n"
    (folder / "init").write_text(f"""{script}/busybox mount -t devtmpfs dev /dev
        /busybox mount -t ext4 /dev/vda /new
        exec /busybox switch_root /new /sbin/init\n""")
    (folder / "init").chmod(0o755)
    sh("sh", "-c", 'find . | busybox cpio -o -H newc > "$0"', initrd, cwd=folder)


if __name__ == "__main__":
    print(*build(), sep="\n")
