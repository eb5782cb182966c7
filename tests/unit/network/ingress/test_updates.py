"""Which changes go through the runtime API, and which take a reload."""

from hashlib import sha256

import pytest

from edgek.network.ingress.updates import commands

FILES = {}


def put(kind, text):
    name = f"{sha256(text.encode()).hexdigest()[:16]}.{kind}"
    FILES[name] = text
    return f"/run/{name}"


def config(exact="a 1\n", prefix="b/ 1\n", acl="::1\n", default="D", site="S", hosts="a", more=""):
    certs = put("certs", f"{put('pem', default)} !*\n{put('pem', site)} {hosts}\n")
    return f"{put('exact', exact)} {put('prefix', prefix)} {put('acl', acl)} {certs} {more}"


def change(**how):
    return commands(config(), config(), config(**how), "/run", FILES.__getitem__)


@pytest.mark.parametrize(
    "how",
    [
        {"more": "backend new"},
        {"exact": "b 1\n", "prefix": "a/ 1\n"},
        {"acl": "::2\n"},
        {"default": "E"},
        {"hosts": "a b"},
        {"site": "D"},
        {"exact": "a;b 1\n"},
        {"exact": "#a 1\n"},
        {"exact": "a <<\n"},
        {"site": "S\n\r\r\nshow info"},
        {"site": "S\n" * 10_000},
    ],
    ids=lambda how: str(how)[:40],
)
def test_what_cannot_be_sent_safely_takes_a_reload(how):
    assert change(**how) is None


def test_a_certificate_comes_before_its_routes_and_before_the_old_one_goes():
    verbs = [c.line.partition(" /")[0] for c in change(site="T", exact="")]
    assert verbs == [
        *("new ssl cert", "set ssl cert", "commit ssl cert", "add ssl crt-list"),
        *("del ssl crt-list", "del ssl cert", "prepare map", "commit map @VERSION"),
    ]
