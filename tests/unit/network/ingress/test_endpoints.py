"""The proxy's map follows each change, and only the changed servers' lines are made again."""

import attrs

from edgek.cluster.cache.index import Index
from edgek.network.ingress import endpoints
from edgek.network.ingress.proxy import Proxy
from edgek.network.ingress.text import ENDPOINTS
from edgek.network.nftables.render import TARGET_BYTES, Port
from edgek.network.ports.host_ports import HostPorts
from edgek.network.routes.model import Backend


def target(last):
    return bytes([10, 42, 0, last, 0, 80]).ljust(TARGET_BYTES, b"\0")


async def test_only_the_lines_of_a_changed_server_are_made_again(tmp_path, monkeypatch):
    made, real = [], endpoints.map_lines
    monkeypatch.setattr(endpoints, "map_lines", lambda *a, **k: made.append(a) or real(*a, **k))
    ports, host_ports = {}, HostPorts()
    host_ports.port = lambda key: ports.setdefault(key, Port(key, target(1)))
    kept = endpoints.Endpoints(Index(), host_ports, Proxy(tmp_path, spawn=False))
    headless = Backend("default", "headless", 80, endpoints=(("10.42.0.7", 80),))
    kept.add([headless, *(Backend("default", f"s{n}", 80, f"10.43.0.{n}") for n in range(20))])
    made.clear()

    key = next(iter(ports))
    ports[key] = Port(key, target(2))
    kept.add([attrs.evolve(headless, endpoints=(("10.42.0.8", 80),))])
    text = (tmp_path / ENDPOINTS).read_text()
    assert [text.count(f" 10.42.0.{last}:80\n") for last in (1, 2, 7, 8)] == [19, 1, 0, 1]
    assert len(made) == 2
