"""Certificates in simulated clusters. One lasts 180 s, and is due after 100 s."""

import json

import pytest

from edgek.api.core import Secret
from edgek.api.kinds.certificate import Certificate
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Apply
from edgek.controllers.certificates.attempts import Failure
from edgek.controllers.partition.home import home_of
from edgek.network.routes.certificates import validity
from edgek.network.routes.merge import routes
from edgek.status.behaviours.registry import settled
from tests.simulation.cluster.agent import START
from tests.simulation.cluster.operators import _admit
from tests.simulation.cluster.stateful_trials import isolate
from tests.simulation.cluster.world import ClusterWorld
from tests.simulation.seeds import seeds
from tests.support.benches.fake_ca import FakeCa
from tests.support.objects.certificatekit import acme, ingress


class CertificateCluster:
    """Three hosts with a default issuer and a route. An order takes some seconds."""

    def __init__(self, seed):
        world = self.world = ClusterWorld(seed, 3)
        world.net.weather, world.perform = world.fair, self.perform
        self.ca = FakeCa(lambda: START + world.net.now)
        self.ca.life = "4m"
        for text in (acme(default=True), ingress()):
            agent, doc = world.rng.choice(world.agents), json.loads(text)
            namespace = doc["metadata"].setdefault("namespace", "default")
            if doc["kind"] == "ClusterIssuer":
                namespace = doc["metadata"]["namespace"] = ""
            admitted = _admit(agent, doc, None, from_file=False, apply=True)
            key = ObjectKey(doc["kind"], namespace, doc["metadata"]["name"])
            agent.commit(Apply(key, admitted), who="person")
        world.net.run(20)
        assert len(self.ca.orders) == 1

    def perform(self, agent, job, done):
        def answer(outcome):
            delay_s = self.world.rng.uniform(1, 5)
            self.world.net.after(delay_s, lambda: agent.gone or done(outcome), agent.place)

        self.ca(job, answer)

    def home(self):
        view = self.world.agents[0].snapshot
        return self.world.machines[home_of(view.list(Certificate)[0], view)]

    def await_order(self):
        count = len(self.ca.orders)
        self.world.net.run(120, until=lambda: len(self.ca.orders) > count)
        assert len(self.ca.orders) > count

    def serves(self, seconds):
        """Every running host has a valid certificate and the challenge's answer all that time."""
        for _ in range(seconds // 5):
            self.world.net.run(5)
            for agent in self.world.agents:
                secret = agent.snapshot.get(Secret, "default", "web")
                assert validity(secret.data["tls.crt"]).not_after > self.ca.clock(), agent.name
        assert all(routes(agent.snapshot).challenges for agent in self.world.agents)

    def agrees(self):
        views = [agent.snapshot for agent in self.world.agents]
        found = {view.get(Secret, "default", "web").data["tls.key"] for view in views}
        states = {settled(v.list(Certificate)[0], v, self.ca.clock()).state for v in views}
        return len(found) == 1 and states == {"Settled"}


def home_dies(site):
    site.world.stop(site.home(), power=True)


def home_dies_during_an_order(site):
    site.await_order()
    home_dies(site)


def the_majority_dies(site):
    home_dies(site)
    site.world.stop(site.world.agents[0].machine, power=True)


def home_is_cut_off(site):
    isolate(site.world, site.home().agent)


@pytest.mark.parametrize(
    ("accident", "orders"),
    [(home_dies, 2), (home_dies_during_an_order, 3), (the_majority_dies, 2), (home_is_cut_off, 3)],
)
def test_it_is_renewed_in_time_and_as_seldom_as_can_be(accident, orders):
    for seed in seeds(2):
        site = CertificateCluster(seed)
        world, end = site.world, site.world.net.now + 175
        world.net.run(world.rng.uniform(0, 60))
        accident(site)
        site.serves(int(end - world.net.now))
        assert len(site.ca.orders) == orders, seed
        world.heal_links()
        for machine in world.staying:
            if machine.agent is None:
                world.start(machine)
        assert world._within(90, site.agrees), seed


def test_crashes_and_takeovers_do_not_hasten_a_failing_order():
    for seed in seeds(2):
        site = CertificateCluster(seed)
        world, site.ca.failure = site.world, Failure("the CA is down")
        site.await_order()
        for _ in range(6):
            home = site.home()
            world.stop(home, power=world.rng.random() < 0.5)
            world.net.run(world.rng.uniform(1, 20))
            world.start(home)
            world.net.run(15)
        first, second, third = (at for at, _ in site.ca.orders[1:])
        assert second - first > 14, seed
        assert third - second > 59, seed
