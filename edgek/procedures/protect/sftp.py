"""Makes the key with which the hosts log in to an SFTP server, and gets it installed there."""

from __future__ import annotations

import base64
import hashlib
import os
import re
import shlex
import subprocess
import tempfile
from contextlib import suppress
from typing import NamedTuple

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519

from edgek.client.failure import Failure
from edgek.host.install import packages
from edgek.procedures.hosts import person

_ADDRESS = re.compile(r"sftp:(?://([\w.-]+)@(\[.*?\]|[\w.-]+)(?::(\d+))?/|([\w.-]+)@([\w.-]+):)")
_KEY_TYPES = ("ssh-ed25519", "ecdsa-sha2-nistp256", "ssh-rsa")  # the best first
_OPENSSH = 'restrict,command="internal-sftp"'
# Dropbear has no SFTP server of its own, and knows `restrict` only since 2022.
_SERVER_PATH = "/usr/lib/openssh:/usr/libexec:/usr/libexec/openssh:/usr/lib/ssh:/usr/lib"
_DROPBEAR = (
    "no-port-forwarding,no-agent-forwarding,no-X11-forwarding,no-pty,"
    f'command="env PATH={_SERVER_PATH} sftp-server"'
)
# It reads the line, and then the line's end with the key and its comment. A server obeys the first
# line that has a key, so edgek's earlier one is removed. The empty line ends a last one that lacks
# its newline.
_INSTALL = (
    "umask 077; read -r line; read -r key; mkdir -p .ssh; file=.ssh/authorized_keys; "
    'grep -qsxF "$line" $file || { grep -qsF "$key" $file && sed -i "\\#$key#d" $file; '
    'printf "\\n%s\\n" "$line" >> $file; } && echo installed'
)
# The same for a login without a shell. `reput` only appends, and any failure ends the batch.
_INSTALL_BY_SFTP = """\
get .ssh/authorized_keys keys
!grep -qxF "$LINE" keys || printf '\\n%s\\n' "$LINE" >> keys
reput keys .ssh/authorized_keys
"""
_SSH_FAILED = 255


class Server(NamedTuple):
    host_key: str  # as a line of known_hosts
    is_dropbear: bool


class Login(NamedTuple):
    user: str
    host: str
    port: str

    def __str__(self) -> str:
        return f"{self.user}@{self.host}"


def login_of(address: str) -> Login:
    match = _ADDRESS.match(address)
    assert match is not None, "the agent has checked the address"
    return Login(match[1] or match[4], (match[2] or match[5]).strip("[]"), match[3] or "22")


def new_identity() -> str:
    key = ed25519.Ed25519PrivateKey.generate()
    form = serialization.Encoding.PEM, serialization.PrivateFormat.OpenSSH
    return key.private_bytes(*form, serialization.NoEncryption()).decode().strip()


def authorized_line(identity: str, server: Server) -> str:
    """Return the line for authorized_keys, which allows SFTP and nothing else. Raises Failure."""
    try:
        key = serialization.load_ssh_private_key(f"{identity}\n".encode(), None).public_key()
    except ValueError, TypeError:
        raise Failure("`identity` is no OpenSSH private key without a passphrase") from None
    public = key.public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH)
    return f"{_DROPBEAR if server.is_dropbear else _OPENSSH} {public.decode()} edgek-backup"


def server_of(login: Login) -> Server:
    """Ask the server for its key and its make. Raises Failure."""
    # Each type takes a connection, and Dropbear allows an address five at once.
    argv = ["ssh-keyscan", "-T", "15", "-t", "ed25519,ecdsa,rsa", "-p", login.port]
    try:
        done = subprocess.run([*argv, "--", login.host], capture_output=True)
    except FileNotFoundError:
        hint = f"run: {packages.install_command([packages.SSH])}"
        raise Failure("this machine has no ssh", hint) from None
    is_dropbear = b" SSH-2.0-dropbear" in done.stdout + done.stderr
    for key_type in _KEY_TYPES:
        for line in done.stdout.decode(errors="replace").splitlines():
            if line.split()[1:2] == [key_type]:
                return Server(line, is_dropbear)
    hint = "check its address and that it runs sshd; an alias from ~/.ssh/config does not work"
    raise Failure(f"no SSH server answers at {login.host}, port {login.port}", hint)


def fingerprint(known_host: str) -> str:
    """Return the key's type and fingerprint, as ssh shows it."""
    _, key_type, key = known_host.split()[:3]
    digest = base64.b64encode(hashlib.sha256(base64.b64decode(key)).digest()).decode()
    return f"{key_type} SHA256:{digest.rstrip('=')}"


def install(login: Login, line: str, *, can_ask: bool) -> None:
    """Try to add the line with the person's own ssh, which says what goes wrong."""
    options = _options(login, can_ask=can_ask)
    argv = ["ssh", "-T", *options, "--", str(login), shlex.join(["sh", "-c", _INSTALL])]
    data = f"{line}\n{' '.join(line.split()[-2:])}\n".encode()
    with suppress(FileNotFoundError):
        done = subprocess.run(argv, input=data, stdout=subprocess.PIPE, **person.process_options())
        if done.returncode != _SSH_FAILED and b"installed" not in done.stdout.split():
            _install_by_sftp(login, line, options)


def _install_by_sftp(login: Login, line: str, options: list[str]) -> None:
    argv = ["sftp", "-q", *options, "-b", "-", "--", _sftp_target(login)]
    as_person = person.process_options()
    as_person["env"] = as_person.get("env", os.environ) | {"LINE": line, "SHELL": "/bin/sh"}
    with tempfile.TemporaryDirectory() as folder:
        os.chown(folder, person.login().pw_uid, -1)
        batch = _INSTALL_BY_SFTP.encode()
        subprocess.run(argv, input=batch, cwd=folder, stdout=subprocess.DEVNULL, **as_person)


def _options(login: Login, *, can_ask: bool) -> list[str]:
    return [
        f"-oPort={login.port}",
        "-oRemoteCommand=none",
        "-oConnectTimeout=30",
        "-oServerAliveInterval=20",
        "-oStrictHostKeyChecking=accept-new",  # The person has seen the fingerprint.
        f"-oBatchMode={'no' if can_ask else 'yes'}",
    ]


def _sftp_target(login: Login) -> str:
    return f"{login.user}@[{login.host}]" if ":" in login.host else str(login)


def browse_command(login: Login) -> str:
    """Return a command that lists the top folders as the login sees them over SFTP."""
    port = [] if login.port == "22" else ["-P", login.port]
    return f"printf 'pwd\\nls /\\n' | {shlex.join(['sftp', *port, _sftp_target(login)])}"


def by_hand(login: Login, line: str, server: Server) -> str:
    file = "~/.ssh/authorized_keys"
    if server.is_dropbear and login.user == "root":
        file += " (on OpenWrt, /etc/dropbear/authorized_keys)"
    return f"add this line to {file} of {login}, and run this command again:\n  {line}"
