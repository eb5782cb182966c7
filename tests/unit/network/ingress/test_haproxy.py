"""HAProxy's configuration as text, and the host's ports as the dataplane reads them."""

import socket
from pathlib import Path

import attrs
import pytest

from edgek.api.decoding.decode import admit
from edgek.api.kinds.hostports import ANY, HostPort
from edgek.api.meta import ObjectKey
from edgek.errors import Invalid
from edgek.network.ingress.haproxy import Files, ListenConfig, render
from edgek.network.nftables.render import ingress_ports
from edgek.network.routes.model import Backend, Certificate, Match, Route, Routes
from tests.support.objects.ingresses import ingress_yaml

TRANSCRIPT = Path(__file__).parents[2] / "transcripts" / "haproxy.txt"
PLACE = ListenConfig("/run/edgek/ingress", "10.42.0.1", 5580, 5543)
WEB, API = Backend("default", "web", 80, "10.43.0.7"), Backend("shop", "api", 8080, "10.43.0.8")
SITE = ObjectKey("Ingress", "default", "site")
GONE = Backend("default", "gone", 80)


def routes(**more) -> Routes:
    return Routes(
        (
            Route(SITE, "web.test", Match("Exact", "/login"), backends=(API,)),
            Route(SITE, "web.test", Match(), backends=(WEB,)),
            Route(SITE, "*.web.test", Match(), backends=(API,)),
            Route(SITE, "", Match(), backends=(GONE,)),
        ),
        certificates=(Certificate("WEB", ("web.test", "*.web.test")), *more.get("pems", ())),
    )


def transcript(files: Files) -> str:
    parts = [f"# --- {name}\n{text}" for name, text in sorted(files.others.items())]
    return "\n".join((files.config, *parts))


def test_the_whole_configuration():
    """After a change on purpose: write it anew and read the difference."""
    assert transcript(render(routes(), PLACE, "USUAL")) == TRANSCRIPT.read_text()


def test_only_what_changed_gets_a_new_file():
    before = render(routes(), PLACE, "USUAL").others
    after = render(routes(pems=(Certificate("NEW", ("new.test",)),)), PLACE, "USUAL").others
    new = {name.partition(".")[2] for name in after.keys() - before.keys()}
    assert new == {"pem", "certs"}


def test_a_certificate_without_hosts_is_for_all_other_names():
    files = render(routes(pems=(Certificate("ALL"),)), PLACE, "USUAL")
    (listed,) = (text for name, text in files.others.items() if name.endswith(".certs"))
    first = listed.split()[0].rpartition("/")[2]
    assert files.others[first] == "ALL"
    assert "USUAL" not in files.others.values()


def test_private_keys_are_in_no_repr():
    assert "WEB" not in repr(render(routes(), PLACE, "USUAL"))


def test_the_proxy_listens_beside_its_address_where_there_is_ipv6():
    both = attrs.evolve(PLACE, ipv6="fd65:6467:6b::a2a:1")
    config = render(routes(), both, "USUAL").config
    assert "bind 10.42.0.1:5580\n" in config
    assert "bind [fd65:6467:6b::a2a:1]:5580\n" in config
    assert "bind [fd65:6467:6b::a2a:1]:5543 ssl crt-list" in config
    assert config.count("  bind ") == 4
    assert render(routes(), PLACE, "USUAL").config.count("  bind ") == 2


# --- ports 80 and 443 ------------------------------------------------------------------------


def test_the_hosts_ports_are_forwarded_to_the_proxy():
    def place(raw: bytes, at: int) -> tuple[str, int]:
        return socket.inet_ntoa(raw[:4]), int.from_bytes(raw[at : at + 2], "big")

    given = HostPort(80, "TCP", ANY, 5542), HostPort(443, "TCP", ANY, 5543)
    found = ingress_ports("10.42.0.1", 5542, 5543, given)
    assert not any(port.ipv4_only for port in found)
    assert {place(port.key, 8): place(port.targets, 4) for port in found} == {
        (address, outside): ("10.42.0.1", inside)
        for address in ("0.0.0.0", "10.42.0.1")
        for outside, inside in ((80, 5542), (443, 5543))
    }
    assert ingress_ports("", 5542, 5543, given) == ()


# --- validation ------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("rule", "wrong"),
    [
        ("10.0.0.1/ Prefix web:80", "spec.rules[0].host"),
        ("a.*.test/ Prefix web:80", "spec.rules[0].host"),
        ("web.test/a//b Prefix web:80", "spec.rules[0].http.paths[0].path"),
        ("web.test/a/.. Exact web:80", "spec.rules[0].http.paths[0].path"),
        ("web.test/ Regex web:80", "spec.rules[0].http.paths[0].pathType"),
        ("web.test/ Prefix web:99999", "spec.rules[0].http.paths[0].backend.service.port.number"),
    ],
)
def test_mistakes_are_named_with_their_place(rule: str, wrong: str):
    import yaml

    with pytest.raises(Invalid) as caught:
        admit(yaml.safe_load(ingress_yaml("site", rule)), create=True)
    assert wrong in str(caught.value)
