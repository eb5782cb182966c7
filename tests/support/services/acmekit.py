"""A real CA (pebble) and a real name server (BIND) for tests, in a network namespace of theirs."""

from __future__ import annotations

import base64
import contextlib
import json
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

ZONE = "example.test"
TSIG_NAME, TSIG_ALGORITHM = "edgek", "HMACSHA256"
TSIG_SECRET = base64.b64encode(b"the key that may update the zone").decode()
EAB_KEY_ID = "kid-1"
EAB_KEY = base64.urlsafe_b64encode(b"the key that binds an account..!").decode().rstrip("=")
NAMED = shutil.which("named") or shutil.which("named", path="/usr/sbin")


def _inside(netns: str, *argv: object) -> list[str]:
    return ["nsenter", f"--net={netns}", *map(str, argv)]


@contextlib.contextmanager
def _running(argv: list[str], log: Path, probe: list[str], env=None) -> Iterator[None]:
    with log.open("w") as output:
        process = subprocess.Popen(argv, stdout=output, stderr=output, env=env)
    try:
        for _ in range(1200):
            if subprocess.run(probe, capture_output=True).returncode == 0:
                break
            with contextlib.suppress(subprocess.TimeoutExpired):
                pytest.fail(f"it ended with {process.wait(0.1)}: {log.read_text()}")
        else:
            pytest.fail(f"it does not answer: {log.read_text()}")
        yield
    finally:
        process.kill()
        process.wait()


@contextlib.contextmanager
def bind(
    netns: str,
    folder: Path,
    address: str = "127.0.0.1",
    records: Sequence[str] = (),
    zones: Sequence[str] = (ZONE,),
) -> Iterator[None]:
    """Serves `zones` on port 53 of `address`, and takes updates that are signed with the TSIG key.

    `netns` is the path of a network namespace. `records` are lines for every zone's file, such
    as "notes A 192.0.2.1". The server asks no other."""
    if not NAMED:
        pytest.skip("needs bind9")
    folder.mkdir(parents=True, exist_ok=True)
    config = f"""
        options {{ directory "{folder}"; pid-file none; session-keyfile none; recursion no;
            dnssec-validation no; notify no;
            listen-on {{ {address}; }}; listen-on-v6 {{ none; }}; }};
        controls {{ }};
        key {TSIG_NAME} {{ algorithm hmac-sha256; secret "{TSIG_SECRET}"; }};"""
    for zone in zones:
        head = ["$TTL 1", "@ SOA ns admin 1 60 60 60 1", "@ NS ns", f"ns A {address}"]
        (folder / f"{zone}.zone").write_text("\n".join([*head, *records, ""]))
        config += f"""zone "{zone}" {{ type primary; file "{zone}.zone";
            allow-update {{ key {TSIG_NAME}; }}; }};"""
    (folder / "named.conf").write_text(config)
    argv = _inside(netns, NAMED, "-g", "-n", 1, "-c", folder / "named.conf")
    ask = f"grep -q ' running$' {folder}/named.log"
    with _running(argv, folder / "named.log", ["sh", "-c", ask]):
        yield


class Pebble:
    def __init__(self, netns: str, folder: Path, address: str, port: int) -> None:
        self.directory = f"https://{address}:{port}/dir"
        self.ca_bundle = (folder / "tls.crt").read_text()  # for the directory's own TLS
        self.log = folder / "pebble.log"
        self.curl = _inside(netns, "curl", "-sf", "--noproxy", "*", "--cacert", folder / "tls.crt")
        self._roots = f"https://{address}:{port + 1000}/roots"

    def root(self, number: int = 0) -> str:
        """The PEM of the root of what it issues. Number 1 is that of the alternative chain."""
        return subprocess.check_output([*self.curl, f"{self._roots}/{number}"], text=True)


@contextlib.contextmanager
def pebble(
    netns: str,
    folder: Path,
    address: str = "127.0.0.1",
    port: int = 14000,
    *,
    http_port: int = 80,
    lifetime_s: int = 90 * 86400,
    binding: bool = False,
) -> Iterator[Pebble]:
    """Runs a CA that asks the name server at `address`, and validates HTTP-01 on `http_port`."""
    if not shutil.which("pebble"):
        pytest.skip("needs pebble")
    folder.mkdir(parents=True, exist_ok=True)
    key, certificate = folder / "tls.key", folder / "tls.crt"
    make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble"
    names = ["-addext", f"subjectAltName=IP:{address}", "-keyout", key, "-out", certificate]
    subprocess.run([*make.split(), *names], check=True, capture_output=True)
    settings = {
        "listenAddress": f"{address}:{port}",
        "managementListenAddress": f"{address}:{port + 1000}",
        "certificate": str(certificate),
        "privateKey": str(key),
        "httpPort": http_port,
        "tlsPort": 443,
        "certificateValidityPeriod": lifetime_s,
        "externalAccountBindingRequired": binding,
        "externalAccountMACKeys": {EAB_KEY_ID: EAB_KEY},
    }
    (folder / "pebble.json").write_text(json.dumps({"pebble": settings}))
    argv = _inside(
        netns, "pebble", "-config", folder / "pebble.json", "-dnsserver", f"{address}:53"
    )
    env = {"PATH": "/usr/bin:/bin", "PEBBLE_VA_NOSLEEP": "1", "PEBBLE_ALTERNATE_ROOTS": "1"}
    env |= {"PEBBLE_WFE_NONCEREJECT": "0", "PEBBLE_AUTHZREUSE": "100"}
    ca = Pebble(netns, folder, address, port)
    with _running(argv, ca.log, [*ca.curl, ca.directory], env):
        yield ca
