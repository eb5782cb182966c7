"""Which variables are recovered from what a container was given."""

import pytest

from edgek.procedures.adopt.project.variables import recover
from tests.unit.procedures.adopt.containers import container


def recovered(service, known=(), **actual):
    return recover({"services": {"app": service}}, [container(**actual)], dict(known))


def test_every_common_place_gives_its_variable():
    service = {
        "image": "app:${TAG:-1}",
        "user": "$UID:${GID}",
        "command": 'serve --name "the ${NAME}"',
        "environment": {"PASSED": None, "PRICE": "$$${PRICE:?set it}"},
        "ports": ["${WEB}:80", {"target": 53, "published": "$DNS", "protocol": "udp"}],
        "volumes": ["${MEDIA}/films:/films:ro", "./${KIND}:/own"],
    }
    assert recovered(
        service,
        Image="app:2",
        User="5:6",
        Cmd=["serve", "--name", "the shop"],
        Env=["PASSED=a\nb", "PRICE=$3"],
        ports={"80/tcp": "8080", "53/udp": "5353"},
        binds={"/films": "/mnt/films", "/own": "/srv/shop/blue"},
    ) == {
        "TAG": "2",
        "UID": "5",
        "GID": "6",
        "NAME": "shop",
        "PASSED": "a\nb",
        "PRICE": "3",
        "WEB": "8080",
        "DNS": "5353",
        "MEDIA": "/mnt",
        "KIND": "blue",
    }


def test_a_default_that_was_used_stays_a_default():
    service = {"image": "app:${TAG:-1}", "volumes": ["${DATA:-./data}:/data"]}
    assert not recovered(service, Image="app:1", binds={"/data": "/srv/shop/data"})


@pytest.mark.parametrize("is_given_alone", [False, True])
def test_a_text_that_can_be_split_in_two_ways_needs_another(is_given_alone):
    texts = {"URL": "$USER:$PASSWORD", **({"U": "$USER"} if is_given_alone else {})}
    found = recovered({"environment": texts}, Env=["URL=ann:a:b", "U=ann"])
    assert found == ({"USER": "ann", "PASSWORD": "a:b"} if is_given_alone else {})


def test_only_what_docker_does_not_rewrite_overrules_a_stored_value():
    service = {"environment": {"A": "$A"}, "volumes": ["$DIR/x:/x"], "mem_limit": "$MEMORY"}
    known = {"A": "stale", "DIR": "/mnt/", "MEMORY": "1g"}
    assert recovered(service, known, Env=["A=new"], binds={"/x": "/mnt/x"}) == {"A": "new"}
