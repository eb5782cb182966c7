"""A Service also answers to its aliases, and in the namespaces that share a network with it."""

from edgek.api.core import Service, ServiceSpec
from edgek.api.meta import ObjectMeta
from edgek.network.dns.task import _renew
from tests.unit.network.dns.zones import ask, server, world


class Names:
    def __init__(self):
        self.index = world()
        self.answers = server(self.index)

    def put(self, namespace, name, last, **marks):
        marks = {f"edgek.dev/{key}": value for key, value in marks.items()}
        meta = ObjectMeta(name=name, namespace=namespace, annotations=marks)
        new = Service(metadata=meta, spec=ServiceSpec(cluster_ip=f"10.43.1.{last}"))
        old = self.index.find(new.key)
        self.index.put(new)
        _renew(self.answers, new, old)

    def find(self, namespace, name):
        reply = ask(self.answers, f"{name}.{namespace}.svc.cluster.local")
        return next((int(str(a).split(".")[-1]) for r in reply.answer for a in r), None)


def test_an_alias_comes_and_goes_at_once():
    it = Names()
    it.put("shop", "local", 9)
    assert [it.find("shop", name) for name in ("my_db", "db.local")] == [None, None]
    it.put("shop", "db", 1, aliases="My_DB,db.local,local")
    assert [it.find("shop", name) for name in ("my_db", "db.local", "local")] == [1, 1, 9]
    assert it.find("bank", "my_db") is None
    it.put("shop", "db", 1)
    assert it.find("shop", "my_db") is None


def test_namespaces_find_the_members_of_a_shared_network():
    it = Names()
    it.put("shop", "web", 1, networks="proxy", aliases="shop_web")
    it.put("shop", "db", 2)
    assert it.find("edge", "web") is None
    it.put("edge", "caddy", 3, networks="proxy")
    assert [it.find("edge", name) for name in ("web", "shop_web", "db")] == [1, 1, None]
    assert (it.find("shop", "caddy"), it.find("bank", "caddy")) == (3, None)
    it.put("edge", "web", 4)
    assert it.find("edge", "web") == 4


def test_the_default_network_has_a_whole_project():
    it = Names()
    it.put("edge", "caddy", 3, networks="my_shop_default")
    assert it.find("edge", "db") is None
    it.put("my-shop", "db", 2)
    assert it.find("edge", "db") == 2
