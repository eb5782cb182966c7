"""What the tests that install edgek on a bare Debian share."""

from __future__ import annotations

from tests.installed.host import Host, eventually

APT = "DEBIAN_FRONTEND=noninteractive apt-get -y"
PYTHONS = {12: "3.11", 13: "3.13"}


def assert_serves(host: Host) -> None:
    eventually(lambda: host.attempt("edgek get service hello").returncode == 0, "the Service")
    ask = f"exec 3<>/dev/tcp/{host.service_address('hello')}/80"
    ask += r"; printf 'GET / HTTP/1.0\r\n\r\n' >&3; cat <&3"
    eventually(lambda: "hello-" in host.attempt(f'timeout 3 bash -c "{ask}"').stdout, "the sample")
