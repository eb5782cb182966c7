"""What the tests that install edgek on a bare Debian share."""

from __future__ import annotations

from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until

APT = "DEBIAN_FRONTEND=noninteractive apt-get -y"
PYTHONS = {12: "3.11", 13: "3.13"}


def assert_serves(host: Host) -> None:
    until(lambda: host.find("service hello"), "the Service", PATIENCE_S)
    ask = f"exec 3<>/dev/tcp/{host.service_address('hello')}/80"
    ask += r"; printf 'GET / HTTP/1.0\r\n\r\n' >&3; cat <&3"
    until(
        lambda: "hello-" in host.attempt(f'timeout 3 bash -c "{ask}"').stdout,
        "the sample",
        PATIENCE_S,
    )
