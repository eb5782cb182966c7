"""Light hosts ask a name server on their own switch, and never the machine's."""

from __future__ import annotations

from pathlib import Path

from tests.e2e.conftest import Node


def test_an_outside_name_goes_to_the_name_server_of_the_switch(node: Node) -> None:
    settings = Path(f"/proc/{node.agent_pid}/root/etc/resolv.conf").read_text()
    assert settings == "nameserver 10.90.0.253\n"
    assert "status: NXDOMAIN" in node.run("dig", "nowhere.test.").stdout
    assert "query[A] nowhere.test" in (node.state_dir.parent / "dns.log").read_text()
