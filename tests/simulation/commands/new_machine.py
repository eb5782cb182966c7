"""A new host for `edgek node add --replace`."""

from functools import partial

from edgek.api.core import Node
from edgek.procedures.hosts import node_add
from edgek.procedures.replace import new_host
from tests.simulation.cluster.world import node_id
from tests.simulation.commands import shell


def installed_machine(site, monkeypatch):
    """Return a host on which edgek is installed, and which n2 can add.

    The join itself needs TLS, so the host is admitted as every simulated one is."""
    world, member = site.world, site.world.machines["n2"]
    new = world.machine()

    def join(*_):
        new.seeds = (member.place,)
        member.agent.admit(new.name, node_id(new.key))
        world.machines[new.name] = new
        world.start(new)

    def wait_until_ready(*_):
        site.wait(lambda: member.agent.snapshot.get(Node, "", new.name))

    monkeypatch.setattr(new_host, "Host", partial(shell.Login, member))
    monkeypatch.setattr(new_host, "ClusterQueries", lambda *_: None)
    monkeypatch.setattr(node_add, "install_if_needed", lambda _, __, found, ___: found)
    monkeypatch.setattr(node_add, "join", join)
    monkeypatch.setattr(node_add, "wait_until_ready", wait_until_ready)
    return new
