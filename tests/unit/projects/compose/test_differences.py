"""What a service gets less of than under Docker draws a warning, and changes no object."""

import pytest

from edgek.projects.compose.host import Host
from tests.support.objects.compose import web

HOST = Host(
    limits={"pids": 2048, "memlock": 8192, "nofile": 100},
    has_check={"bare": False, "checked": True}.get,
)
PEERS = "".join(f"  {name}: {{image: {name}}}\n" for name in ("bare", "checked", "absent"))


@pytest.mark.parametrize(
    ("keys", "words"),
    [
        ("depends_on: {bare: {condition: service_healthy}}", "bare has no health check"),
        ("pids_limit: 2049", "lowered to 2048"),
        ("deploy: {resources: {limits: {pids: -1}}}", "container_pids_max"),
        ("ulimits: {memlock: -1}", "`edgek hard memlock unlimited`"),
        ("ulimits: {nofile: {soft: 1, hard: 101}}", "`edgek hard nofile 101`"),
        ("ports: ['7100-7103:80']", "only port 7100"),
        ("ports: ['7359:7359/udp', '1900:1900/udp']", "network_mode: host"),
    ],
)
def test_a_difference_draws_one_warning_at_its_line(keys, words):
    result = web(keys, PEERS, host=HOST)
    assert [(it.line, words in str(it)) for it in result.warnings] == [(3, True)]
    assert result.docs == web(keys, PEERS).docs


@pytest.mark.parametrize(
    "keys",
    [
        "depends_on: [bare]",
        "depends_on: {checked: {condition: service_healthy}, absent: {condition: service_healthy}}",
        "pids_limit: 2048, ulimits: {memlock: 0, nofile: 100, core: -1}",
        "ports: ['7100-7103:80-83', '51820:51820/udp', '192.0.2.7:7359:7359/udp']",
    ],
)
def test_what_works_as_in_docker_draws_none(keys):
    assert not web(keys, PEERS, host=HOST).warnings
