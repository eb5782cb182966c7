"""IPAddressPools: who gets which address, and that a change takes none away."""

import json

import pytest

from edgek.api import manifest
from edgek.api.kinds.addresspool import IPAddressPool
from edgek.api.kinds.service import MOVE_ADDRESS
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Apply
from edgek.controllers.admission import chain
from edgek.controllers.admission.request import AdmissionRequest
from edgek.errors import Invalid
from edgek.status.behaviours.registry import explain, settled
from tests.unit.controllers.networking.services import FIRST, KEY, POOL, bench, held, put

NAMED = "metallb.io/address-pool"
LAN, DMZ = "192.0.2.10", "192.0.2.20"


def document(name, *addresses, **spec):
    meta, spec = {"name": name, "namespace": "metallb-system"}, {"addresses": [*addresses], **spec}
    return {
        "apiVersion": "metallb.io/v1beta1",
        "kind": "IPAddressPool",
        "metadata": meta,
        "spec": spec,
    }


def pool(b, name, *addresses, **spec):
    key = ObjectKey("IPAddressPool", "", name)
    request = AdmissionRequest(
        document(name, *addresses, **spec), b.store.get(key), b.snapshot, b.config
    )
    b.commit(Apply(key, chain.run(request, chain.STEPS).doc))


def test_a_manifest_for_metallb_needs_no_namespace():
    (found,) = manifest.load(json.dumps(document("lan", f"{LAN}/32")).encode())
    assert found.obj.key == ObjectKey("IPAddressPool", "", "lan")


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("192.0.2.9-192.0.2.1", "its end is before its start"),
        ("192.0.2.240/24", "host bits"),
        ("lan\n", "read block"),
        ("0.0.0.0/0", "routable unicast"),
        ("ff02::/120", "routable unicast"),
        ("10.43.0.0/28", "overlaps service_cidr"),
    ],
)
def test_unusable_addresses_are_refused(text, words):
    with pytest.raises(Invalid, match=rf"spec.addresses\[1\].*{words}"):
        pool(bench(), "lan", LAN, text)


def test_a_waiting_service_is_served_as_soon_as_there_is_a_pool():
    b = bench()
    key = put(b, "web", ipFamilyPolicy="PreferDualStack")
    assert held(b, key) == []
    pool(b, "lan", "192.0.2.255 - 192.0.3.3", "2001:db8::/64", avoidBuggyIPs=True)
    assert held(b, key) == ["192.0.3.1", "2001:db8::"]
    lines = explain(b.snapshot.get(IPAddressPool, "", "lan"), b.snapshot, b.now)
    assert "192.0.3.1 belongs to Service default/web" in lines


def test_a_nodes_own_address_is_never_given():
    b = bench()
    b.settle()
    own = b.snapshot.find(ObjectKey("Node", "", b.config.node_name)).status.addresses[0].address
    pool(b, "lan", own, LAN)
    assert held(b, put(b, "asks", loadBalancerIP=own)) == []
    assert held(b, put(b, "web")) == [LAN]


def test_pools_are_tried_by_priority_then_by_name_then_the_setting():
    b = bench(**POOL)
    pool(b, "a", "192.0.2.14")
    pool(b, "b", "192.0.2.13", serviceAllocation={"namespaces": ["default"]})
    pool(b, "c", "192.0.2.12", serviceAllocation={"priority": 9})
    pool(b, "d", "192.0.2.11", serviceAllocation={"priority": 1})
    pool(b, "manual", DMZ, autoAssign=False)
    got = [held(b, put(b, f"s{n}")) for n in range(5)]
    assert got == [["192.0.2.11"], ["192.0.2.12"], ["192.0.2.13"], ["192.0.2.14"], [FIRST]]


@pytest.mark.parametrize(
    ("request_", "granted"),
    [
        ({"notes": {NAMED: "dmz"}}, [DMZ]),
        ({"notes": {"metallb.universe.tf/address-pool": "dmz"}}, [DMZ]),
        ({"loadBalancerIP": DMZ}, [DMZ]),
        ({"notes": {NAMED: "dmz"}, "loadBalancerIP": FIRST}, []),
        ({"notes": {NAMED: "typo"}}, []),
    ],
)
def test_a_request_is_granted_or_waits(request_, granted):
    b = bench(**POOL)
    pool(b, "dmz", DMZ, autoAssign=False)
    assert held(b, put(b, "web", **request_)) == granted
    assert (settled(b.service(), b.snapshot, b.now).state == "Unsettled") == (not granted)


def test_neither_a_full_pool_nor_a_partner_gives_an_address_of_another_pool():
    b = bench(**POOL)
    pool(b, "dmz", DMZ, autoAssign=False)
    assert held(b, put(b, "first", notes={NAMED: "dmz"})) == [DMZ]
    assert held(b, put(b, "partner", notes={KEY: "a"})) == [FIRST]
    assert held(b, put(b, "web", port=80, notes={NAMED: "dmz", KEY: "a"})) == []
    assert "no free one" in settled(b.service(), b.snapshot, b.now).reason


@pytest.mark.parametrize(
    ("only", "granted"),
    [
        ({"namespaces": ["bank"]}, []),
        ({"namespaceSelectors": [{"matchLabels": {"team": "bank"}}]}, []),
        ({"namespaces": ["bank"], "namespaceSelectors": [{}]}, [DMZ]),
        ({"namespaces": ["default"], "serviceSelectors": [{"matchLabels": {"a": "b"}}]}, []),
    ],
)
@pytest.mark.parametrize("request_", [{}, {"notes": {NAMED: "dmz"}}, {"loadBalancerIP": DMZ}])
def test_a_reserved_pool_serves_nobody_else_however_they_ask(only, granted, request_):
    b = bench()
    b.settle()
    pool(b, "dmz", DMZ, serviceAllocation=only)
    assert held(b, put(b, "web", **request_)) == granted


def test_a_name_that_was_ignored_moves_nothing_until_a_person_changes_it():
    b = bench(**POOL)
    key = put(b, "web", notes={NAMED: "lan"})
    assert held(b, key) == [FIRST]
    pool(b, "lan", LAN)
    pool(b, "dmz", DMZ)
    assert held(b, put(b, "web", notes={NAMED: "lan"})) == [FIRST]
    assert held(b, put(b, "web", notes={NAMED: "typo"})) == [FIRST]
    assert held(b, put(b, "web", notes={NAMED: "dmz"})) == [DMZ]


def test_an_address_outlives_its_pool_until_the_service_may_move():
    b = bench(**POOL)
    pool(b, "lan", LAN)
    key = put(b, "web")
    assert held(b, key) == [LAN]
    b.delete(IPAddressPool, "lan", "")
    assert held(b, key) == [LAN]
    assert held(b, put(b, "web", notes={MOVE_ADDRESS: "true"})) == [FIRST]
