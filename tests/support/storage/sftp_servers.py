"""Real SSH servers of several makes, in a light host's network namespace and on its loopback."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.installed.harness.host import PATIENCE_S
from tests.support.polling import until

PORTS = {"openssh": 2200, "dropbear": 2201, "no-sftp": 2202, "chroot": 2203, "distant": 2204}
_SETTINGS = {
    "openssh": "Subsystem sftp internal-sftp",
    "no-sftp": "",
    "chroot": (
        "Subsystem sftp internal-sftp\nChrootDirectory /home\nForceCommand internal-sftp -d /box"
    ),
}
_UID = 1900
_USERS = f"""\
root:*:0:0::/home/root:/bin/sh
sshd:*:100:65534::/run/sshd:/bin/false
nas:*:{_UID}:{_UID}::/home/nas:/bin/sh
box:*:{_UID + 1}:{_UID}::/home/box:/usr/sbin/nologin
"""
# The users are in an overlay, because a mount on /etc/passwd ends when this machine gains a user.
_PRIVATE = """\
mount --bind "$0/home" /home
mount -t overlay -o "lowerdir=$0/etc:/etc" overlay /etc
exec "$@"
"""
_WITH_RUN = f"mount -t tmpfs -o mode=755 tmpfs /run; mkdir /run/sshd; {_PRIVATE}"


def lacking() -> str:
    missing = [name for name in ("/usr/sbin/sshd", "/usr/sbin/dropbear") if not shutil.which(name)]
    return f"needs {' and '.join(missing)}" if missing else ""


def as_person(folder: Path) -> list[str]:
    """Return the prefix of a command whose own ssh may log in as `nas` and as `box`."""
    return ["unshare", "--mount", "sh", "-ec", _PRIVATE, str(folder)]


@contextmanager
def running(netns: str, folder: Path) -> Iterator[None]:
    """Serve the homes in `folder`/home. The user `box` has no shell, and belongs to the chroot."""
    _make_users(folder)
    subprocess.run(["ssh-keygen", "-qN", "", "-ted25519", "-f", folder / "key"], check=True)
    make_key = ["dropbearkey", "-t", "ed25519", "-f", folder / "dropbear"]
    subprocess.run(make_key, check=True, capture_output=True)
    dropbear = ["/usr/sbin/dropbear", "-FEs", "-P", "/run/dropbear.pid", "-r", folder / "dropbear"]
    commands = [[*dropbear, "-p", f"127.0.0.1:{PORTS['dropbear']}"]]
    for name, settings in _SETTINGS.items():
        common = f"ListenAddress 127.0.0.1:{PORTS[name]}\nHostKey {folder}/key\n"
        (folder / name).write_text(f"{common}PasswordAuthentication no\n{settings}\n")
        commands.append(["/usr/sbin/sshd", "-Def", folder / name])
    relay = Path(__file__).with_name("slow_relay.py")
    commands.append([sys.executable, "-P", relay, str(PORTS["distant"]), str(PORTS["openssh"])])
    inside = ["ip", "netns", "exec", netns]
    with ExitStack() as stack:
        for command in commands:
            argv = [*inside, "unshare", "--mount", "sh", "-ec", _WITH_RUN, folder, *command]
            server = stack.enter_context(subprocess.Popen(argv, process_group=0))
            stack.callback(os.killpg, server.pid, signal.SIGKILL)

        def all_listen() -> bool:
            sockets = subprocess.check_output([*inside, "ss", "-Hltn"], text=True)
            return all(f":{port} " in sockets for port in PORTS.values())

        until(all_listen, "the SSH servers", PATIENCE_S)
        yield


def _make_users(folder: Path) -> None:
    (folder / "etc").mkdir()
    (folder / "etc/passwd").write_text(_USERS)
    identity = folder / "home/root/.ssh/id_ed25519"
    identity.parent.mkdir(parents=True)
    subprocess.run(["ssh-keygen", "-qN", "", "-ted25519", "-f", identity], check=True)
    for uid, user in enumerate(("nas", "box"), _UID):
        keys = folder / "home" / user / ".ssh/authorized_keys"
        keys.parent.mkdir(parents=True)
        shutil.copy(f"{identity}.pub", keys)
        for path in (keys, *keys.parents[:2]):
            os.chown(path, uid, _UID)
