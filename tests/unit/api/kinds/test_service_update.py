"""A Service that becomes one of another type, by documents that still say what it was."""

from __future__ import annotations

import pytest

from edgek.api.decoding.decode import admit
from edgek.errors import Invalid


def service(port=80, node_port=None, **spec):
    numbers = {"port": port} | ({"nodePort": node_port} if node_port else {})
    meta = {"name": "web", "namespace": "default"}
    return {"apiVersion": "v1", "kind": "Service", "metadata": meta,
            "spec": {"ports": [numbers], "selector": {"app": "web"}, **spec}}  # fmt: skip


OUTSIDE = service(
    node_port=30080, type="LoadBalancer", clusterIP="10.43.0.9", externalTrafficPolicy="Local",
    loadBalancerIP="192.0.2.8", loadBalancerSourceRanges=["192.0.2.0/24"],
)  # fmt: skip
NAME = service(type="ExternalName", externalName="db.example.org")


def change(old, **spec):
    return admit({**old, "spec": {**old["spec"], **spec}}, create=False, old=old)["spec"]


def test_what_only_the_former_type_has_goes_with_it():
    spec = change(OUTSIDE, type="ClusterIP")
    assert "nodePort" not in spec["ports"][0]
    assert spec["clusterIP"] == "10.43.0.9"
    gone = {"externalTrafficPolicy", "loadBalancerIP", "loadBalancerSourceRanges", "externalName"}
    assert not gone & spec.keys()
    assert "externalName" not in change(NAME, type="ClusterIP")
    assert "clusterIP" not in change(OUTSIDE, type="ExternalName", externalName="db.example.org")


def test_what_the_new_type_has_too_stays():
    spec = change(OUTSIDE, type="NodePort")
    assert spec["ports"][0]["nodePort"] == 30080
    assert spec["externalTrafficPolicy"] == "Local"


@pytest.mark.parametrize(
    "stated",
    [{"externalTrafficPolicy": "Cluster", "loadBalancerIP": "192.0.2.9"},
     {"ports": [{"port": 80, "nodePort": 30081}]}, {"externalName": "x.example.org"}],
)  # fmt: skip
def test_what_is_newly_stated_is_a_wish_and_refused(stated):
    with pytest.raises(Invalid):
        change(OUTSIDE, type="ClusterIP", **stated)


@pytest.mark.parametrize("spec", [None, 5, {"ports": 5}, {"ports": [5], "type": ["x"]},
                                  {"ports": [{"port": 80, "nodePort": [1]}]}])  # fmt: skip
def test_what_is_no_service_is_refused_and_no_bug(spec):
    with pytest.raises(Invalid):
        admit({**OUTSIDE, "spec": spec}, create=False, old=OUTSIDE)


def test_affinity_is_switched_off_with_what_was_filled_in_for_it():
    old = admit(service(type="ClusterIP", sessionAffinity="ClientIP"), create=True)
    assert old["spec"]["sessionAffinityConfig"]
    assert "sessionAffinityConfig" not in change(old, sessionAffinity="None")


@pytest.mark.parametrize("type_", ["NodePort", "LoadBalancer"])
def test_a_headless_service_gets_no_address_afterwards(type_):
    with pytest.raises(Invalid, match="headless"):
        admit(service(type=type_), create=False, old=service(clusterIP="None"))
