"""Requests to the sample while a host is upgraded."""

from __future__ import annotations

import json
import subprocess
from contextlib import contextmanager

from tests.installed.harness.host import PATIENCE_S
from tests.support.paths import ROOT
from tests.support.polling import until


def connections_opened(host) -> int:
    names, values = map(str.split, host.run("grep ^Tcp: /proc/net/snmp").splitlines())
    return int(values[names.index("ActiveOpens")])


@contextmanager
def traffic(host, python, pods_max=2):
    """No request to hello fails during this block. It yields a list that then gets the answers."""
    host.run("cat > load.py", (ROOT / "tests/support/load.py").read_text())
    url = f"http://{host.service_address('hello')}/"
    load = f"echo $$ > load.pid; exec {python} load.py {url} --rate 10 --seconds 600"
    before, bodies = connections_opened(host), []
    with subprocess.Popen(host.command("sh", "-c", load), stdout=subprocess.PIPE) as process:
        try:
            until(lambda: connections_opened(host) > before + 20, "the traffic", PATIENCE_S)
            yield bodies
        finally:
            host.run("kill $(cat load.pid)")
        result = json.load(process.stdout)
    assert result["errors"] == {}
    assert 2 <= len(result["bodies"]) <= pods_max, "both pods answered"
    bodies += result["bodies"]
