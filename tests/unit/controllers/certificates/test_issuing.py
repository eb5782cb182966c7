"""Certificates are issued and renewed, and a CA is never asked too often."""

import ssl
from itertools import pairwise

import pytest

from edgek.api.core import Secret
from edgek.api.kinds.certificate import Certificate
from edgek.api.kinds.issuer import ClusterIssuer
from edgek.api.registry import KINDS
from edgek.cli.export.convert import for_kubernetes
from edgek.controllers.certificates.acme.model import Dns01, Http01
from edgek.controllers.certificates.attempts import RETRY, Failure
from edgek.controllers.certificates.issuers import decoded
from edgek.errors import Invalid
from edgek.network.routes.certificates import validity
from edgek.network.routes.merge import routes
from edgek.network.routes.model import Challenge
from edgek.status.behaviours.registry import behaviour_of, explain, settled
from edgek.status.printers.describe_pods import Page
from edgek.util.net.keypair import load_key_pair
from tests.support.benches.clusterkit import Cluster
from tests.support.benches.controllerkit import Bench, controllers, facts
from tests.support.objects.certificatekit import (
    DNS01,
    HTTP01,
    acme,
    certificate,
    local_ca,
    manifest,
    secret,
)

HOUR, DAY = 3600, 86_400


def bench(*manifests, made=Bench):
    it = made()
    it.apply(*manifests)
    for cls in (Certificate, ClusterIssuer):  # as admission does
        for obj in it.snapshot.list(cls):
            annotate(it, obj, {"edgek.dev/home": "n1"})
    it.advance(1)
    return it


def annotate(it, obj, marks):
    def change(doc):
        doc["metadata"].setdefault("annotations", {}).update(marks)

    it.edit(type(obj), obj.key.name, change, obj.key.namespace)


def web(it):
    return it.snapshot.get(Certificate, "default", "web")


def stored(it, name="web"):
    found = it.snapshot.get(Secret, "default", name)
    return found and found.data


def verdict(it):
    return settled(web(it), it.snapshot, it.now)


def skip(it, seconds):
    """Time passes at once, and then the longest timer runs out."""
    it.move_to(it.mono + seconds)
    it.advance(301)


def restart(it):
    it.controllers = controllers(it.config, facts(), it.board, perform=it.ca)
    it.boot()


def set_clock(it, by_s):
    error_s = it.now - it.ca.ca_clock() + by_s
    it.now += by_s
    it.ca.ca_clock = lambda: it.now - error_s
    it.advance(301)


def test_an_order_fills_the_secret_and_every_host_answers_the_challenge():
    it = bench(acme(), certificate(secretTemplate={"labels": {"a": "b"}}))
    found = it.snapshot.get(Secret, "default", "web")
    assert (found.type, found.metadata.labels) == ("kubernetes.io/tls", {"a": "b"})
    assert validity(found.data["tls.crt"]).names == ("web.test",)
    assert it.snapshot.get(Secret, "cert-manager", "account") is not None
    assert routes(it.snapshot).challenges == (Challenge("web.test", "thumb-print"),)
    assert verdict(it).state == "Settled"
    assert web(it).status.conditions[0].status == "True"
    restart(it)
    it.log.clear()
    skip(it, 30 * DAY)
    assert (it.ca.registered, len(it.ca.orders), it.log) == (1, 1, [])


@pytest.mark.parametrize(
    ("spec", "day"),
    [({}, 60), ({"renewBefore": "240h"}, 80), ({"renewBeforePercentage": 50}, 45),
     ({"duration": "8760h", "renewBefore": "4000h"}, 60)],
)  # fmt: skip
def test_it_is_renewed_in_time_with_a_new_key(spec, day):
    it = bench(acme(), certificate(**spec))
    old = stored(it)
    skip(it, day * DAY - HOUR)
    assert stored(it) == old
    skip(it, HOUR)
    assert stored(it)["tls.key"] != old["tls.key"]
    assert it.ca.orders[1][1].signer.replaces == decoded(old["tls.crt"])


def test_the_cas_window_decides_and_is_remembered_through_a_restart():
    it = bench(acme(), certificate())
    it.ca.window = it.now + 10 * DAY, it.now + 11 * DAY
    skip(it, 2 * HOUR)
    skip(it, HOUR)
    assert it.ca.asked == 1
    assert it.ca.window[0] <= web(it).status.renewal_time.timestamp() <= it.ca.window[1]
    restart(it)
    skip(it, 9 * DAY)
    assert len(it.ca.orders) == 1
    it.ca.window = None
    skip(it, 2 * DAY)
    assert len(it.ca.orders) == 2


def test_a_failed_order_keeps_the_old_certificate_and_backs_off_through_restarts():
    it = bench(acme(), certificate())
    old, it.ca.failure = stored(it), Failure("the CA says: no such name", "check the DNS")
    it.move_to(it.mono + 60 * DAY)
    for _ in range(12):
        restart(it)
        it.advance(300)
    assert len(it.ca.orders) == 1 + 5
    assert stored(it) == old
    assert verdict(it).state == "Unsettled"
    assert "the CA says: no such name" in verdict(it).reason
    assert verdict(it).remedy.startswith("check the DNS")
    assert "failed attempts in a row: 5" in "\n".join(explain(web(it), it.snapshot, it.now))
    it.ca.failure = None
    annotate(it, web(it), {RETRY: "1"})
    it.advance(1)
    assert verdict(it).state == "Settled"


def test_an_order_that_a_crash_ends_counts():
    it = bench(acme())
    it.ca.hold = True
    it.apply(certificate())
    for _ in range(60):
        it.advance(60)
        restart(it)
    assert len(it.ca.orders) == 5
    assert "does not finish" in verdict(it).reason


def test_retry_after_is_obeyed_even_if_a_person_asks():
    it = bench(acme())
    it.ca.failure = Failure("too many certificates", retry_after_s=DAY)
    it.apply(certificate())
    it.advance(1)
    annotate(it, web(it), {RETRY: "1"})
    skip(it, DAY - HOUR)
    assert len(it.ca.orders) == 1
    skip(it, HOUR)
    assert len(it.ca.orders) == 2


def test_a_clock_that_is_far_ahead_spends_no_rate_limit_and_blocks_nothing_later():
    it = bench(acme(), certificate())
    set_clock(it, 3650 * DAY)
    for _ in range(48):
        skip(it, 2 * HOUR)
    assert len(it.ca.orders) <= 6
    assert max(b - a for (a, _), (b, _) in pairwise(it.ca.orders)) > DAY
    assert "check the clock" in verdict(it).remedy
    set_clock(it, -3650 * DAY)
    assert verdict(it).state == "Settled"
    old = stored(it)
    skip(it, 60 * DAY)
    skip(it, 2 * DAY)
    assert stored(it) != old


@pytest.mark.parametrize("by_s", [-30 * DAY, -1_700_000_000])
def test_a_clock_that_is_behind_orders_nothing(by_s):
    it = bench(acme(), certificate())
    set_clock(it, by_s)
    assert len(it.ca.orders) == 1
    assert "clock" in verdict(it).remedy


def test_what_was_signed_with_a_clock_ahead_is_signed_again_and_the_root_keeps_its_key():
    it = Bench()
    set_clock(it, 400 * DAY)
    it.apply(*local_ca(), certificate(kind="Issuer"))
    it.advance(1)
    key = stored(it, "root")["tls.key"]
    set_clock(it, -400 * DAY)
    assert validity(stored(it)["tls.crt"]).not_before < it.now
    assert stored(it)["ca.crt"] == stored(it, "root")["tls.crt"]
    assert stored(it, "root")["tls.key"] == key


@pytest.mark.parametrize(("away", "renewed_on_day"), [(["n2"], 60), (["n2", "n3"], 61)])
def test_it_is_renewed_without_its_home_node(away, renewed_on_day):
    it = bench(acme(), certificate(), made=Cluster)
    annotate(it, web(it), {"edgek.dev/home": "n2"})
    it.away(*away)
    skip(it, renewed_on_day * DAY - HOUR)
    assert len(it.ca.orders) == 1
    skip(it, HOUR)
    assert len(it.ca.orders) == 2


def test_a_secret_of_somebody_else_is_never_overwritten():
    it = bench(acme())
    it.ca.hold = True
    it.apply(certificate())
    it.advance(1)
    it.apply(secret("web", mine="1"))
    it.ca.held.pop()()
    it.advance(HOUR)
    assert (set(stored(it)), len(it.ca.orders)) == ({"mine"}, 1)
    annotate(
        it, it.snapshot.get(Secret, "default", "web"), {"cert-manager.io/certificate-name": "web"}
    )
    it.advance(1)
    assert set(stored(it)) == {"mine", "tls.crt", "tls.key"}


def test_two_certificates_with_one_secret_order_once():
    it = bench(acme(), certificate("a", secretName="web"), certificate(dnsNames=["b.test"]))
    it.advance(HOUR)
    assert len(it.ca.orders) == 1
    assert verdict(it).state == "Unsettled"


def test_a_secret_from_cert_manager_is_kept_until_it_is_due():
    values = {name: decoded(value) for name, value in stored(bench(acme(), certificate())).items()}
    marks = {"cert-manager.io/certificate-name": "web", "cert-manager.io/issuer-name": "ca"}
    it = bench(acme(), secret("web", annotations=marks, **values), certificate())
    assert (it.ca.orders, verdict(it).state) == ([], "Settled")


def test_other_names_or_another_server_give_a_new_certificate():
    it = bench(acme(), certificate())
    for change in (certificate(dnsNames=["b.test"]), acme(server="https://other.test/dir")):
        old = stored(it)
        it.apply(change)
        it.advance(5)
        assert stored(it) != old


def test_an_ipv4_address_is_proved_by_http_and_an_ipv6_address_is_refused():
    it = bench(acme(DNS01, HTTP01))
    it.apply(secret("dns", "cert-manager", token="t"), certificate(ipAddresses=["192.0.2.1"]))
    it.advance(1)
    solvers = it.ca.orders[0][1].signer.solvers
    assert {name: type(each) for name, each in solvers.items()} == {
        "web.test": Dns01,
        "192.0.2.1": Http01,
    }
    assert routes(it.snapshot).challenges == (Challenge("192.0.2.1", "thumb-print"),)
    it = bench(acme(), certificate(ipAddresses=["2001:db8::1"]))
    assert "only host names and IPv4 addresses" in verdict(it).reason


def test_each_name_gets_the_most_specific_solver():
    zone = {**DNS01, "selector": {"dnsZones": ["lan.test"]}}
    named = {**HTTP01, "selector": {"dnsNames": ["www.lan.test"]}}
    names = ["web.test", "*.lan.test", "a.lan.test", "www.lan.test", "plan.test"]
    it = bench(acme(HTTP01, zone, named))
    it.apply(secret("dns", "cert-manager", token="t\n"), certificate(dnsNames=names))
    it.advance(1)
    solvers = it.ca.orders[0][1].signer.solvers
    assert [type(solvers[name]) for name in names] == [Http01, Dns01, Dns01, Http01, Http01]
    assert solvers["*.lan.test"] == Dns01("cloudflare", {}, {"auth_token": "t"})
    answered = {challenge.host for challenge in routes(it.snapshot).challenges}
    assert answered == {"web.test", "www.lan.test", "plan.test"}


def test_a_corrected_token_is_tried_at_once():
    it = bench(acme(DNS01))
    it.ca.failure = Failure("Cloudflare says: invalid token")
    it.apply(secret("dns", "cert-manager", token="wrong"), certificate())
    it.advance(600)
    it.ca.failure = None
    it.apply(secret("dns", "cert-manager", token="right"))
    it.advance(1)
    assert verdict(it).state == "Settled"


@pytest.mark.parametrize("key", [{"algorithm": "RSA"}, {"algorithm": "ECDSA", "size": 384},
                                 {"algorithm": "Ed25519"}])  # fmt: skip
def test_openssl_trusts_a_local_cas_chain(key):
    middle = certificate("middle", kind="Issuer", isCA=True, commonName="Middle", dnsNames=[])
    below = manifest("Issuer", "below", {"ca": {"secretName": "middle"}})
    it = bench(*local_ca(), middle, below, certificate("web", "below", "Issuer", privateKey=key))
    data = {name: decoded(value) for name, value in stored(it).items()}
    assert data["ca.crt"] == decoded(stored(it, "root")["tls.crt"])
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    load_key_pair(server, data["tls.crt"].encode(), data["tls.key"].encode())
    client = ssl.create_default_context(cadata=data["ca.crt"])
    client.verify_flags |= ssl.VERIFY_X509_STRICT | 0x200000  # no check of the bench's dates
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = client.wrap_bio(down, up, server_hostname="web.test"), server.wrap_bio(up, down, True)
    for end in ends:
        with pytest.raises(ssl.SSLWantReadError):
            end.do_handshake()
    ends[0].do_handshake()
    assert ends[0].getpeercert()["issuer"] == ((("commonName", "Middle"),),)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (acme({"dns01": {"route53": {}}}), "lexicon"),
        (acme({"dns01": {"lexicon": {"provider": "localzone"}}}), "a provider's name"),
        (acme({}), "one of http01, dns01"),
        (acme(server="http://ca.test"), "https://"),
        (certificate(dnsNames=["a.test\nb"]), r"dnsNames\[0\]"),
        (certificate(renewBefore="3000h"), "less than the duration"),
        (certificate(privateKey={"size": 1024}), "2048"),
        (certificate(keystores={}), "init container"),
    ],
)
def test_bad_input_is_refused(text, words):
    with pytest.raises(Invalid, match=words):
        Bench().apply(text)


def test_describe_shows_the_names_the_issuer_and_the_cas_words():
    it = bench(acme())
    it.ca.failure = Failure("no such name")
    it.apply(certificate())
    it.advance(1)
    for cls, key, words in (
        (Certificate, ("web", "default"), ("web.test", "ClusterIssuer ca", "no such name")),
        (ClusterIssuer, ("ca", ""), ("https://ca.test/dir", "https://ca.test/account/1")),
    ):
        page = Page()
        behaviour_of(KINDS.of(cls)).describe(page, it.doc(cls, *key), None, it.now)
        assert all(each in page.text() for each in words)


def test_an_export_names_what_cert_manager_lacks():
    it = bench(acme({"dns01": {"lexicon": {"provider": "hetzner"}}}))
    (exported,), notes = for_kubernetes([it.doc(ClusterIssuer, "ca", "")], ())
    assert "annotations" not in exported["metadata"]
    assert any("no dns01.lexicon" in note for note in notes)
