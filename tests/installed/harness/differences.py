"""Compares a light host with an installation. docs/dev/test-hosts.md lists what may differ."""

from __future__ import annotations

import json
import re
from pathlib import Path

from tests.e2e.conftest import NAME, hosts
from tests.installed.harness import host_facts
from tests.installed.harness.host import Host
from tests.support.paths import ROOT

PAGE = ROOT / "edgek/docs/dev/test-hosts.md"


def unlisted(installed: Host) -> dict[str, str]:
    """Start a light host, and return the facts that differ although the page does not say so."""
    program = Path(host_facts.__file__).read_text()
    command = (
        "python3 - $(systemctl show --value --property MainPID edgek) /var/lib/edgek /run/edgek "
        "/run/user/$(id -u edgek)/podman/podman.sock"
    )
    real = json.loads(installed.run(command, program))
    with hosts(1, f"{NAME}l") as (node,):
        run = node.socket.parent
        words = map(str, (node.agent_pid, node.state_dir, run, run / "user/podman/podman.sock"))
        light = json.loads(node.run("python3", "-", *words, input=program).stdout)
    listed = re.findall("`(.*?)`", PAGE.read_text().partition("\n## The comparison\n")[2])
    return {
        fact: f"{light.get(fact)} on a light host, {real.get(fact)} in an installation"
        for fact in light.keys() | real.keys()
        if light.get(fact) != real.get(fact) and fact not in listed
    }
