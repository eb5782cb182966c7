"""Debian's ufw and firewalld, running in a test's network namespace.

The packages are downloaded and unpacked, never installed. They are visible only in a private mount
namespace, which also has its own /etc, /run and system bus, so the machine itself gets no firewall.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support import isolation

PACKAGES = (
    "ufw firewalld python3-firewall python3-nftables python3-dbus python3-gi gir1.2-glib-2.0 "
    "libgirepository-1.0-1 dbus-daemon dbus-system-bus-common libdbus-1-3 libglib2.0-0"
)
BUS = """<busconfig><type>system</type><listen>unix:path=/run/bus</listen>
<policy context="default"><allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/>
</policy></busconfig>"""
MOUNT = """set -e
mkdir upper work
mount -t overlay overlay -o "lowerdir=$1/usr:/usr" /usr
mount -t overlay overlay -o "lowerdir=$1/etc:/etc,upperdir=upper,workdir=work" /etc
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /var/log
echo ready
read line
"""
START = {
    "ufw": """
cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf /etc/ufw/
sed -i 's/^IPT_SYSCTL=.*/IPT_SYSCTL=/' /etc/default/ufw
ufw --force enable
""",
    "firewalld": f"""
echo '{BUS}' > /run/bus.conf
dbus-daemon --config-file=/run/bus.conf --fork
firewalld --nofork --nopid >/run/firewalld.log 2>&1 &
for attempt in $(seq 100); do firewall-cmd --state && exit; sleep 0.2; done
cat /run/firewalld.log >&2
exit 1
""",
}


def unpack(folder: Path) -> Path:
    """Return a tree with the packages' files, or skip the test."""
    if not shutil.which("apt-get") or not shutil.which("iptables-nft"):
        pytest.skip("needs apt-get, to download ufw and firewalld, and iptables")
    argv = ["apt-get", "download", *PACKAGES.split()]
    with isolation.machine_network():
        done = subprocess.run(argv, cwd=folder, capture_output=True, text=True, check=False)
    if done.returncode:
        pytest.skip(f"cannot download ufw and firewalld: {done.stderr.strip()[-200:]}")
    tree = folder / "tree"
    for package in folder.glob("*.deb"):
        subprocess.run(["dpkg", "-x", package, tree], check=True)
    shutil.copytree(tree / "lib", tree / "usr/lib", symlinks=True, dirs_exist_ok=True)
    return tree


@contextlib.contextmanager
def shell(host, tree: Path, scratch: Path):
    """Yield a function that runs a script, as a user would paste it, on the test's host."""
    argv = ["nsenter", f"--net={host.path}", "unshare", "--mount", "--pid", "--fork"]
    argv += ["--mount-proc", "--kill-child", "sh", "-c", MOUNT, "sh", str(tree)]
    with subprocess.Popen(argv, cwd=scratch, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as held:
        assert held.stdout.readline() == b"ready\n"
        spaces = f"/proc/{held.pid}/ns"
        assert os.stat(f"{spaces}/net").st_ino == os.stat(host.path).st_ino
        enter = ["nsenter", f"--net={spaces}/net", f"--mount={spaces}/mnt"]
        enter.append(f"--pid={spaces}/pid_for_children")
        env = {"PATH": "/usr/sbin:/usr/bin", "DBUS_SYSTEM_BUS_ADDRESS": "unix:path=/run/bus"}

        def run(script: str) -> str:
            command = [*enter, "bash", "-ec", f'sudo() {{ "$@"; }}\n{script}']
            done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
            assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
            return done.stdout

        yield run  # Closing its input ends the first process, and with it all the others.
