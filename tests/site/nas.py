"""A NAS: OpenSSH's SFTP server behind a slow link, which can stall, fill up and vanish.

All its state is in files, so any process finds a running one by its name. For example:

    with running("test1-nas", Switch.of_rig(host)) as nas:  # or Switch.of_cluster(name)
        nas.admit(host, "pi")
        host.run(f"sudo edgek protect --to {nas.repository()} --yes")
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from tests.installed.harness import rig
from tests.installed.harness.cache import sh
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until
from tests.support.storage import disks

USER, UID = "nas", 1900
SSHD, SFTP_SERVER = "/usr/sbin/sshd", "/usr/lib/openssh/sftp-server"
PORT = "nas"  # its port on the switch
MAC = "02:00:00:00:00:fa"
# In sshd's mount namespace, /home is the disk and /mnt has the settings and the log of requests.
# Its users are in an overlay, because a mount on /etc/passwd ends when this machine gains a user.
START = f"""
mount --bind "$0/disk" /home
mount -t overlay -o "lowerdir=$0/etc:/etc" overlay /etc
mount --bind "$0/etc" /mnt
mount -t tmpfs -o mode=755 tmpfs /run
mkdir /run/sshd
exec {SSHD} -D -e -f /mnt/sshd_config
"""
SETTINGS = """\
HostKey /mnt/host_key
AuthenticationMethods publickey
KexAlgorithms curve25519-sha256
DisableForwarding yes
Subsystem sftp internal-sftp
ForceCommand . /mnt/login
"""
# Each SFTP server joins a cgroup, whose freezing stops it while its sshd goes on answering.
LOGIN = f"""\
[ "$SSH_ORIGINAL_COMMAND" = internal-sftp ] || exec sh -c "$SSH_ORIGINAL_COMMAND"
echo $$ > {{cgroup}}/cgroup.procs
exec {SFTP_SERVER} -e -l DEBUG3 2>> /mnt/requests.log
"""


class Switch(NamedTuple):
    namespace: str
    bridge: str
    subnet: str  # the first three numbers of its addresses

    @classmethod
    def of_rig(cls, host: rig.Rig) -> Switch:
        return cls(host.switch, "lan", rig.SUBNET)

    @classmethod
    def of_cluster(cls, name: str) -> Switch:
        """Return the switch of the light hosts that scripts/cluster has made under this name."""
        return cls(f"ek-{name}-sw", "br0", "10.90.0")


def lacking() -> str:
    """Say why this machine cannot run a NAS, or nothing if it can."""
    for program in (SSHD, SFTP_SERVER):
        if not shutil.which(program):
            return f"a NAS needs {program}"
    return rig.lacking() or disks.lacking()


class Nas(rig.Rig):
    """It is a rig that is never booted, and runs this machine's sshd on a disk of its own."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.home = self.disk.place / USER  # where this machine finds the repositories
        self.identity = self.folder / "identity"  # the file with a private key that may log in
        self._etc = self.folder / "etc"
        self._servers = self.cgroup / "sftp"

    @property
    def address(self) -> str:
        return (self.folder / "address").read_text()

    def repository(self, name: str = "backups") -> str:
        """Return the address for restic of the folder `home / name`."""
        return f"sftp:{USER}@{self.address}:/home/{USER}/{name}"

    def secret(self) -> dict[str, str]:
        """Return the keys of a backup's Secret with which edgek can log in."""
        known = f"{self.address} {(self._etc / 'host_key.pub').read_text()}"
        return {"identity": self.identity.read_text(), "known_hosts": known}

    def admit(self, host: Host, user: str) -> None:
        """Let a user of a rig log in with ssh, as `edgek protect` does to install its own key."""
        install = "umask 077; mkdir -p .ssh; cat > .ssh/id_ed25519"
        host.run(f"runuser -l {user} -c '{install}'", self.identity.read_text())

    def start(self, switch: Switch, near: bool = False) -> None:
        self.folder.mkdir(parents=True)
        self.disk.create()
        self._write_settings()
        self._servers.mkdir(parents=True)
        for cgroup in (self.cgroup, self._servers):  # A move needs both.
            os.chown(cgroup / "cgroup.procs", UID, UID)
        sh("ip", "netns", "add", self.netns)
        sshd = "unshare", "--mount", "sh", "-ec", START, str(self.folder)
        self.spawn_in(self.netns, "sshd", *sshd)
        until(lambda: sh("ss", "--net", self.netns, "-Hltn"), "the NAS's sshd", PATIENCE_S)
        self.plug(switch, near)

    def _write_settings(self) -> None:
        self._etc.mkdir()
        for key in (self._etc / "host_key", self.identity):
            sh("ssh-keygen", "-q", "-ted25519", "-N", "", "-C", "", "-f", key)
        files = {
            "sshd_config": SETTINGS,
            "login": LOGIN.format(cgroup=self._servers),
            "requests.log": "",
            "passwd": (
                "root:*:0:0::/:/bin/false\nsshd:*:100:65534::/run/sshd:/bin/false\n"
                f"{USER}:*:{UID}:{UID}::/home/{USER}:/bin/sh\n"
            ),
        }
        for name, text in files.items():
            (self._etc / name).write_text(text)
        (self.home / ".ssh").mkdir(parents=True)
        shutil.copy(f"{self.identity}.pub", self.home / ".ssh/authorized_keys")
        sh("chown", "-R", f"{UID}:{UID}", self.home, self._etc / "requests.log")

    def plug(self, switch: Switch, near: bool = False) -> None:
        """Connect it to a switch, in place of its last cable. If `near`, the link is not slow."""
        for device in (("-n", self.netns, "link", "del", "eth0"), self._port("del")):
            subprocess.run(["ip", *device], capture_output=True)
        (self.folder / "address").write_text(f"{switch.subnet}.250")
        (self.folder / "switch").write_text(switch.namespace)
        if near:
            cable = f"link add eth0 type veth peer {PORT} netns {switch.namespace}"
            sh("ip", "-n", self.netns, *cable.split())
        else:
            ends = (self.netns, "eth0"), (switch.namespace, PORT)
            for namespace, device in ends:
                sh("ip", "-n", namespace, "tuntap", "add", device, "mode", "tap")
            link = sys.executable, "-m", "tests.site.link", *ends[0], *ends[1]
            self.spawn_in(self.netns, "link", *link)
        inside = f"link set eth0 address {MAC} up\naddress add {self.address}/24 dev eth0\n"
        sh("ip", "-n", self.netns, "-batch", "-", input=inside)
        sh("ip", *self._port("set"), "master", switch.bridge, "up")
        self._await_port()

    def _port(self, verb: str) -> tuple[str, ...]:
        """Return the arguments of an `ip link` command for its port on the switch."""
        file = self.folder / "switch"
        return "-n", file.read_text() if file.exists() else self.netns, "link", verb, PORT

    def _await_port(self) -> None:
        until(lambda: "state UP" in sh("ip", *self._port("show")), "the NAS's link", PATIENCE_S)

    def requests(self) -> int:
        """Return the number of SFTP requests that it has served since its start."""
        with (self._etc / "requests.log").open("rb") as log:
            return sum(1 for line in log if re.match(rb"debug\d: request \d+: (?!sent )", line))

    def stall(self) -> None:
        """Answer no SFTP request, as when its disk hangs. Logins and keep-alives still work."""
        disks.freeze(self._servers)

    def fill(self, leaving: int = 0) -> None:
        """Take all but that many bytes of the room on its disk."""
        self.disk.sync()
        with (self.disk.place / "filler").open("ab") as filler:
            while (free := shutil.disk_usage(self.home).free - leaving) >= 1 << 13:
                os.posix_fallocate(filler.fileno(), os.fstat(filler.fileno()).st_size, free // 2)

    def vanish(self) -> None:
        """Fall silent and forget its SFTP sessions, as when it is switched off."""
        sh("ip", *self._port("set"), "down")
        (self._servers / "cgroup.kill").write_text("1")

    def mend(self) -> None:
        """Undo `stall`, `fill` and `vanish`."""
        (self.disk.place / "filler").unlink(missing_ok=True)
        (self._servers / "cgroup.freeze").write_text("0")
        sh("ip", *self._port("set"), "up")
        self._await_port()

    def down(self) -> None:
        subprocess.run(["ip", *self._port("del")], capture_output=True)
        super().down()


@contextmanager
def running(name: str, switch: Switch, near: bool = False) -> Iterator[Nas]:
    nas = Nas(name)
    nas.down()  # A run that was killed may have left it.
    try:
        nas.start(switch, near)
        yield nas
    finally:
        nas.down()
