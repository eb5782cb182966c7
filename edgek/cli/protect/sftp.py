"""Makes the key with which the hosts log in to an SFTP server, and gets it installed there."""

from __future__ import annotations

import base64
import hashlib
import re
import shlex
import subprocess
import sys
from contextlib import suppress
from typing import NamedTuple

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519

from edgek.cli import options, person
from edgek.cli.failure import Failure
from edgek.install import packages

_ADDRESS = re.compile(r"sftp:(?://([\w.-]+)@(\[.*?\]|[\w.-]+)(?::(\d+))?/|([\w.-]+)@([\w.-]+):)")
_KEY_TYPES = ("ssh-ed25519", "ecdsa-sha2-nistp256", "ssh-rsa")  # the best first
# It reads the line from its input. The empty line ends a last one that lacks its newline.
_INSTALL = (
    'umask 077; read -r key; mkdir -p .ssh; file=.ssh/authorized_keys; grep -qsxF "$key" $file'
    ' || printf "\\n%s\\n" "$key" >> $file'
)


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


def authorized_line(identity: str) -> str:
    """Return the line for authorized_keys, which allows SFTP and nothing else. Raises Failure."""
    try:
        key = serialization.load_ssh_private_key(f"{identity}\n".encode(), None).public_key()
    except (ValueError, TypeError):
        raise Failure("`identity` is no OpenSSH private key without a passphrase") from None
    public = key.public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH)
    return f'restrict,command="internal-sftp" {public.decode()} edgek-backup'


def host_key(login: Login) -> str:
    """Ask the server for its key, and return that as a line of known_hosts. Raises Failure."""
    argv = ["ssh-keyscan", "-T", "15", "-p", login.port, "--", login.host]
    try:
        lines = subprocess.run(argv, capture_output=True, text=True).stdout.splitlines()
    except FileNotFoundError:
        hint = f"run: {packages.install_command([packages.SSH])}"
        raise Failure("this machine has no ssh", hint) from None
    for key_type in _KEY_TYPES:
        for line in lines:
            if line.split()[1:2] == [key_type]:
                return line
    hint = "check its address and that it runs sshd; an alias from ~/.ssh/config does not work"
    raise Failure(f"no SSH server answers at {login.host}, port {login.port}", hint)


def fingerprint(known_host: str) -> str:
    """Return the key's type and fingerprint, as ssh shows it."""
    _, key_type, key = known_host.split()[:3]
    digest = base64.b64encode(hashlib.sha256(base64.b64decode(key)).digest()).decode()
    return f"{key_type} SHA256:{digest.rstrip('=')}"


def install(login: Login, line: str) -> None:
    """Try to add the line with the person's own ssh, which says what goes wrong."""
    argv = ["ssh", "-T", "-p", login.port, "-oRemoteCommand=none", "-oConnectTimeout=30"]
    argv.append("-oStrictHostKeyChecking=accept-new")  # The person has seen the fingerprint.
    if not options.on_terminal(sys.stdin):
        argv.append("-oBatchMode=yes")
    argv += ["--", str(login), shlex.join(["sh", "-c", _INSTALL])]
    with suppress(FileNotFoundError):
        data = f"{line}\n".encode()
        subprocess.run(argv, input=data, stdout=subprocess.DEVNULL, **person.process_options())


def by_hand(login: Login, line: str) -> str:
    return (
        f"add this line to ~/.ssh/authorized_keys of {login}, and run this command again:\n  {line}"
    )
