"""What a take-over says of the firewall, and what it takes back."""

from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from edgek.api.grant import UFW, Grant
from edgek.cli.console import Terminal
from edgek.config import Config
from edgek.network.firewalls.firewall import Block
from edgek.network.firewalls.foreign import FORWARD, BaseChain
from edgek.network.nftables.expressions import IPV4
from edgek.network.nftables.verdicts import DROP
from edgek.procedures.adopt.needs import firewall
from edgek.procedures.hosts import grants_lock
from tests.unit.procedures.adopt.containers import container

CONFIG = Config(node_name="pi")


@pytest.mark.parametrize(("last", "is_in_doubt"), [("DOCKER-USER", True), ("DOCKER", False)])
def test_only_a_rule_before_dockers_own_closes_a_port(last, is_in_doubt):
    def blocks(flow):
        chain = BaseChain(IPV4, "filter", "FORWARD", FORWARD, DROP)
        to_docker = flow.packet.target == "172.18.0.2"
        return [Block(flow, chain, ("FORWARD", "DOCKER-USER", last))] if to_docker else []

    web = container()
    web.doc["NetworkSettings"] = {"Networks": {"shop": {"IPAddress": "172.18.0.2"}}}
    plan, rules = SimpleNamespace(doubts=[]), SimpleNamespace(routes=[], blocks=blocks)
    firewall._compare_visits(plan, rules, CONFIG, firewall._Port(web, "tcp", 80, 80, False))
    assert bool(plan.doubts) == is_in_doubt


@pytest.fixture
def names(monkeypatch, tmp_path):
    """The names of the ufw grants of a host that also runs other pods."""
    names = ["blog"]
    ledger = SimpleNamespace(
        recorded=lambda: [SimpleNamespace(grant=Grant(type=UFW, name=name)) for name in names],
        give=lambda grant: names.append(grant.name),
        take_back=lambda _type, name: names.remove(name),
    )
    monkeypatch.setattr(firewall, "ledger", ledger)
    monkeypatch.setattr(firewall, "_has_other_pods", lambda _: True)
    monkeypatch.setattr(firewall.ufw, "is_enabled", lambda: True)
    monkeypatch.setattr(firewall.network_grants, "read_settings", lambda: CONFIG)
    monkeypatch.setattr(grants_lock, "FILE", tmp_path / "lock")
    return names


@pytest.mark.parametrize(("namespace", "left"), [("", []), ("blog", [""])])
def test_other_pods_keep_the_rules_only_if_the_project_has_run(names, namespace, left):
    firewall.take_back("blog", Terminal(), namespace)
    assert names == left


@pytest.mark.parametrize("meanwhile", [["blog", "shop"], ["shop"]])
def test_revoking_waits_for_another_command_and_sees_its_change(names, monkeypatch, meanwhile):
    def end_the_other(seconds):
        names[:] = meanwhile
        other_command.close()

    monkeypatch.setattr(grants_lock.time, "sleep", end_the_other)
    said = []
    with ExitStack() as other_command:
        other_command.enter_context(grants_lock.held(Terminal()))
        firewall.take_back("blog", SimpleNamespace(say=said.append, note=print), "blog")
    assert (names, said) == (["shop"], [])
