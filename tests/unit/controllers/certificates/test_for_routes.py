"""Ingresses and Gateways get Certificates by their annotations, or from the default issuer."""

import pytest

from edgek.api.core import Secret
from edgek.api.kinds.certificate import Certificate
from edgek.api.kinds.gateway import Gateway
from edgek.api.kinds.httproute import HTTPRoute
from edgek.api.kinds.ingress import Ingress
from edgek.controllers.certificates.attempts import Failure
from edgek.status.behaviours.registry import explain, settled, summary
from tests.support.benches.controllerkit import Bench
from tests.support.objects.certificatekit import DNS01, acme, certificate, ingress, manifest, secret
from tests.unit.controllers.certificates.routes import bench, made, served


def verdict(it):
    return settled(it.snapshot.get(Ingress, "default", "web"), it.snapshot, it.now)


def test_annotations_write_nothing_until_their_issuer_exists():
    it = bench(ingress(cluster_issuer="ca", renew_before="240h"))
    assert made(it) == {}
    assert "there is no ClusterIssuer 'ca'" in verdict(it).reason
    it.apply(acme())
    it.advance(5)
    assert served(it) == {"web.test"}
    assert it.snapshot.list(Certificate)[0].spec.renew_before.seconds == 240 * 3600


def test_routes_share_a_secret_and_it_outlives_them():
    other = ingress("other", ["b.test"], cluster_issuer="ca")
    it = bench(
        acme(), ingress(cluster_issuer="ca"), other, ingress("third", ["c.test"], issuer="x")
    )
    assert made(it) == {"web": ("b.test", "web.test")}
    it.delete(Ingress, "other")
    it.delete(Ingress, "third")
    it.advance(5)
    assert made(it) == {"web": ("web.test",)}
    it.edit(Ingress, "web", lambda doc: doc["metadata"].pop("annotations"))
    it.advance(5)
    assert made(it) == {}
    it.apply(ingress(cluster_issuer="ca"))
    it.advance(5)
    assert (made(it), len(it.ca.orders)) == ({"web": ("web.test",)}, 2)
    it.delete(Ingress, "web")
    it.advance(5)
    assert made(it) == {}
    assert it.snapshot.get(Secret, "default", "web") is not None


def test_with_a_default_issuer_a_host_name_is_enough():
    it = bench(acme(default=True), ingress(secret=None), ingress("b", ["b.test"], "b"))
    assert made(it) == {"web-tls": ("web.test",), "b": ("b.test",)}
    assert served(it) == {"web.test", "b.test"}
    lines = explain(it.snapshot.get(Ingress, "default", "web"), it.snapshot, it.now)
    assert not any("no certificate" in line for line in lines)


def test_the_default_issuer_leaves_wildcards_and_what_people_made_alone():
    it = bench(
        secret("own"), certificate("by-hand", secretName="web", dnsNames=["x.test"]),
        acme(DNS01, default=True), ingress(), ingress("b", ["b.test"], "own"),
        ingress("c", ["*.c.test"], "c"),
    )  # fmt: skip
    assert made(it) == {"by-hand": ("x.test",)}


def test_a_gateways_listeners_get_certificates():
    def listener(name, **ref):
        tls = {"certificateRefs": [{"name": name, **ref}]}
        return {
            "name": name,
            "hostname": f"{name}.test",
            "port": 443,
            "protocol": "HTTPS",
            "tls": tls,
        }

    spec = {"gatewayClassName": "edgek", "listeners": [listener("a"), listener("b", namespace="x")]}
    marks = {"cert-manager.io/issuer": "ca"}
    gateway = manifest("Gateway", "g", spec, "gateway.networking.k8s.io/v1", annotations=marks)
    it = bench(acme(kind="Issuer"), gateway)
    assert made(it) == {"a": ("a.test",)}
    assert it.snapshot.get(Secret, "default", "a") is not None


def test_a_route_settles_while_it_waits_and_then_has_the_cas_words():
    it = bench(acme(default=True))
    it.ca.hold, it.ca.failure = True, Failure("the CA says: no")
    it.apply(ingress())
    assert verdict(it).state == "Settling"
    it.advance(5)
    assert verdict(it).state == "Settling"
    it.ca.held.pop()()
    it.advance(1)
    (cause,) = (c for c in summary(it.snapshot, it.now).causes if c.key.kind == "Ingress")
    assert "the CA says: no" in cause.reason


def test_a_bad_annotation_is_named():
    it = bench(acme(), ingress(cluster_issuer="ca", duration="90d"))
    assert made(it) == {}
    assert "got '90d'" in verdict(it).reason


def test_a_named_issuer_goes_before_the_default_of_an_older_route():
    it = bench(acme(default=True), manifest("Issuer", "own", {"selfSigned": {}}), ingress())
    it.apply(ingress("younger", ["b.test"], issuer="own"))
    it.advance(5)
    assert made(it) == {"web": ("b.test", "web.test")}
    assert it.snapshot.list(Certificate)[0].spec.issuer_ref.name == "own"


def _gateway_and_route():
    tls, api = {"certificateRefs": [{"name": "web"}]}, "gateway.networking.k8s.io/v1"
    listener = {"name": "a", "hostname": "web.test", "port": 443, "protocol": "HTTPS", "tls": tls}
    return (
        manifest("Gateway", "web", {"gatewayClassName": "edgek", "listeners": [listener]}, api),
        manifest("HTTPRoute", "web", {"parentRefs": [{"name": "web"}], "rules": [{}]}, api),
    )


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ((), (ingress(),)),
        ((), (ingress(secret=None),)),
        ((ingress(),), (ingress(hosts=["web.test", "b.test"]),)),
        ((), _gateway_and_route()),
    ],
    ids=["ingress", "implied secret", "added name", "gateway"],
)
def test_a_route_has_the_remedy_of_its_failed_order(before, after):
    it = bench(acme(default=True), *before)
    it.ca.failure = Failure("the CA says: no", "ask nicely")
    it.apply(*after)
    it.advance(5)
    for route in (each for cls in (Ingress, Gateway, HTTPRoute) for each in it.snapshot.list(cls)):
        assert settled(route, it.snapshot, it.now).remedy.startswith("ask nicely")


def test_another_fault_does_not_bring_advice_to_store_the_secret_by_hand():
    it = Bench()
    it.ca.hold = True
    it.apply(acme(default=True), ingress())
    assert verdict(it).reason == "there is no Service web"


def test_a_certificate_that_forgot_the_issuers_kind_is_told_so():
    it = bench(acme(), certificate(issuerRef={"name": "ca"}))
    (made,) = it.snapshot.list(Certificate)
    assert "kind to ClusterIssuer" in settled(made, it.snapshot, it.now).remedy
