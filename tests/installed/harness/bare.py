"""A Debian as it is before edgek: systemd, sudo, sshd and the user pi, without Python or Podman.

pi may use sudo without a password, and may log in from any bare rig to any other of that version.
Its apt has empty lists, and takes packages from /srv/apt/SUITE. Debian 12 has 13's packages too.
"""

from __future__ import annotations

import hashlib
import tempfile
from pathlib import Path

from tests.installed.harness import cache
from tests.installed.harness.cache import sh

SUITES = {12: "bookworm", 13: "trixie"}
INSTALLED = "systemd systemd-sysv sudo openssh-server"
AVAILABLE = (
    "podman crun catatonit uidmap iproute2 dbus-user-session libpam-systemd ca-certificates "
    "haproxy age restic busybox-static curl python3-venv fuse-overlayfs procps rsync patchelf"
)
SETUP = """
useradd --create-home --shell /bin/bash --groups sudo pi
echo 'pi ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/pi
install -d -o pi -g pi -m 700 /home/pi/.ssh
runuser -u pi -- ssh-keygen -q -t ed25519 -N '' -f /home/pi/.ssh/id_ed25519
cp -p /home/pi/.ssh/id_ed25519.pub /home/pi/.ssh/authorized_keys
echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" > /etc/ssh/ssh_known_hosts
echo force-unsafe-io > /etc/dpkg/dpkg.cfg.d/rig
echo 'deb [trusted=yes] file:/srv/apt/{suite} ./' > /etc/apt/sources.list
"""


def system(version: int) -> Path:
    suite = SUITES[version]

    def build(into: Path) -> None:
        cache._debian(into, INSTALLED, SETUP.format(suite=suite), cache._base(suite))
        for later in (name for number, name in SUITES.items() if number >= version):
            _repository(into, later)

    return cache._cached(f"bare{version}", (suite, INSTALLED, AVAILABLE, SETUP), build)


def _repository(root: Path, suite: str) -> None:
    """Download what `root` needs to become `suite` and to install AVAILABLE, and index it."""
    folder = root / "srv/apt" / suite
    folder.mkdir(parents=True)
    with tempfile.TemporaryDirectory(dir=root) as work:
        for name in ("etc/apt/preferences.d", "var/lib/apt/lists", "var/cache/apt/archives"):
            Path(work, name).mkdir(parents=True)
        if not (mirror := "".join(cache._mirror())):
            raise cache.RigError("apt names no mirror of Debian here: set EDGEK_DEBIAN_MIRROR")
        key = "signed-by=/usr/share/keyrings/debian-archive-keyring.gpg"
        Path(work, "etc/apt/sources.list").write_text(f"deb [{key}] {mirror} {suite} main\n")
        apt = ["apt-get", "-y", f"-oDir={work}", f"-oDir::State::status={root}/var/lib/dpkg/status"]
        sh(*apt, "update")
        sh(*apt, "--download-only", "--no-install-recommends", "dist-upgrade", *AVAILABLE.split())
        entries = []
        for number, file in enumerate(sorted(Path(work).glob("var/cache/apt/archives/*.deb"))):
            deb = file.rename(folder / f"{number}.deb")
            data = deb.read_bytes()
            entries.append(
                f"{sh('dpkg-deb', '--field', deb)}Filename: ./{deb.name}\nSize: {len(data)}\n"
                f"SHA256: {hashlib.sha256(data).hexdigest()}\n"
            )
    (folder / "Packages").write_text("\n".join(entries))
