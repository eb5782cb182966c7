"""The ACME process against a real CA and a real name server."""

import base64
import itertools
import time
from ipaddress import ip_address
from types import SimpleNamespace

import attrs
import pytest
import trio
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from edgek.api.kinds.certificate import CertificateSpec, IssuerReference
from edgek.controllers.certificates import signing
from edgek.controllers.certificates.acme import child, orders, process
from edgek.controllers.certificates.acme.model import (
    AcmeFailed,
    AskRenewal,
    Dns01,
    Http01,
    Order,
    Register,
)
from edgek.controllers.certificates.acme.records import published
from edgek.controllers.certificates.acme.server import Server
from tests.support.services import acmekit

from .conftest import account_at, order_of, pem_of, rfc2136, serving, txt

pytestmark = pytest.mark.netns


def run(request, *timeout_s):
    return trio.run(process.run, request, *timeout_s)


def names_under(root, chain):
    certificates = x509.load_pem_x509_certificates((chain + root).encode())
    for lower, upper in itertools.pairwise(certificates):
        lower.verify_directly_issued_by(upper)
    names = certificates[0].extensions.get_extension_for_class(x509.SubjectAlternativeName)
    return set(names.value.get_values_for_type(x509.DNSName))


def test_http01_waits_until_the_proxy_answers(ca):
    account = account_at(ca)
    thumbprint = run(Register(account)).thumbprint
    asked = []

    def proxy(request):
        asked.append(request.headers["Host"])
        token = request.path.removeprefix("/.well-known/acme-challenge/")
        return (404, "") if len(asked) == 1 else (200, f"{token}.{thumbprint}")

    with serving(proxy, 80):
        issued = run(order_of(account, Http01((("127.0.0.1", 80),)), "web.example.test"))
    assert names_under(ca.root(), issued.chain) == {"web.example.test"}
    assert (asked[0], issued.warnings) == ("web.example.test", ())
    # The CA remembers the proof, so the renewal needs no proxy.
    root = x509.load_pem_x509_certificate(ca.root(1).encode())
    preferred = root.subject.rfc4514_string().removeprefix("CN=")
    again = order_of(account, Http01(), "web.example.test", preferred_chain=preferred)
    assert names_under(ca.root(1), child.answer(again)["chain"]) == {"web.example.test"}
    assert run(AskRenewal(account, issued.chain)).retry_after_s >= 60


def test_an_address_is_certified(ca):
    account = account_at(ca)
    thumbprint = run(Register(account)).thumbprint
    spec = CertificateSpec(
        secret_name="s",
        issuer_ref=IssuerReference(name="ca"),
        common_name="127.0.0.1",
        ip_addresses=("127.0.0.1",),
    )
    solvers = {"127.0.0.1": Http01((("127.0.0.1", 80),))}
    csr = signing.request(spec, solvers, signing.key_for(spec, ""))
    with serving(lambda request: (200, f"{request.path.rpartition('/')[2]}.{thumbprint}"), 80):
        issued = run(Order(account, csr, solvers))
    first = x509.load_pem_x509_certificates(issued.chain.encode())[0]
    names = first.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert list(names) == [x509.IPAddress(ip_address("127.0.0.1"))]


def test_a_failed_validation_has_the_words_of_the_ca(ca):
    with pytest.raises(AcmeFailed) as failed:
        run(order_of(account_at(ca), Http01(), "closed.example.test"))
    assert failed.value.problem == "connection"
    assert failed.value.message.startswith("validate closed.example.test: the CA says connection")
    assert "connection refused" in failed.value.message
    assert "port 80" in failed.value.hint


def test_dns01_proves_a_name_and_its_wildcard_and_removes_only_its_own_records(ca):
    names = {"kept.example.test", "*.kept.example.test"}
    issued = run(order_of(account_at(ca), rfc2136(acmekit.TSIG_SECRET + "\n"), *names))
    assert (names_under(ca.root(), issued.chain), issued.warnings) == (names, ())
    assert txt("_acme-challenge.kept.example.test") == ['"of somebody else"']


def test_the_ca_is_asked_a_minute_after_the_record_is_seen(ca, monkeypatch):
    steps, post = [], Server.post

    def sleep(seconds):
        steps.append((seconds, len(txt("_acme-challenge.late.example.test"))))

    def noted(server, url, *body):
        steps.extend(["ask"] * (body == ({},)))
        return post(server, url, *body)

    monkeypatch.setattr(orders, "time", SimpleNamespace(monotonic=time.monotonic, sleep=sleep))
    monkeypatch.setattr(Server, "post", noted)
    solver = attrs.evolve(rfc2136(), spread_s=Dns01("any").spread_s)
    order = order_of(account_at(ca), solver, "late.example.test")
    assert "chain" in child.answer(order)
    assert steps[-2:] == [(60, 1), "ask"]
    assert process.time_limit_s(order) == 480


def test_a_cname_is_followed_only_if_the_solver_says_so(ca):
    following = rfc2136(options={"protocol": "TCP"}, follow_cname=True)
    with published(following, "_acme-challenge.alias.example.test", "proof", []) as is_visible:
        assert is_visible()
        assert txt("proofs.other.test") == ['"proof"']
    assert txt("proofs.other.test") == []
    answer = child.answer(order_of(account_at(ca), rfc2136(propagation_s=0), "alias.example.test"))
    message, hint, *_ = answer["failed"]
    assert "this host did not see the answer for alias.example.test" in message
    assert "cnameStrategy: Follow" in hint


@pytest.mark.parametrize(
    ("solver", "name", "words"),
    [
        (rfc2136(base64.b64encode(b"wrong").decode()), "a.example.test", "signature"),
        (rfc2136(options={"tsigKeyName": ""}), "a.example.test", "name server says REFUSED"),
        (rfc2136(options={"tsigKeyName": "other"}), "a.example.test", "key"),
        (rfc2136(), "a.elsewhere.test", "has no zone for it"),
        (rfc2136(follow_cname=True), "loop.example.test", "more than 10 steps"),
        (Http01(), "*.example.test", "offers no http-01 challenge for *.example.test"),
    ],
)
def test_a_solver_that_cannot_work_says_why(ca, solver, name, words):
    message, hint, *_ = child.answer(order_of(account_at(ca), solver, name))["failed"]
    assert words in message
    assert hint


def test_a_cancelled_order_removes_its_record(ca, monkeypatch):
    monkeypatch.setattr(process, "_CANCEL_S", 120)
    # The second record is never seen, because its name is a CNAME. So the order waits.
    order = order_of(account_at(ca), rfc2136(), "gone.example.test", "alias.example.test")

    async def cancel():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(process.run, order)
            while not txt("_acme-challenge.gone.example.test"):  # noqa: ASYNC110
                await trio.sleep(0.1)
            nursery.cancel_scope.cancel()

    trio.run(cancel)
    assert txt("_acme-challenge.gone.example.test") == []


@pytest.mark.parametrize(
    "key", [rsa.generate_private_key(65537, 2048), ec.generate_private_key(ec.SECP384R1())]
)
def test_an_account_is_found_again_and_gets_its_new_email(ca, key):
    account = account_at(ca, key=pem_of(key), email="old@example.test")
    first = child.answer(Register(account))
    assert child.answer(Register(attrs.evolve(account, email="new@example.test"))) == first
    server = Server(account)
    found = server.post(server.directory["newAccount"], {"onlyReturnExisting": True})
    assert found.json()["contact"] == ["mailto:new@example.test"]


def test_external_account_binding(lab, tmp_path):
    with acmekit.pebble(lab.path, tmp_path, port=14001, binding=True) as ca:
        account = account_at(ca)
        assert "externalAccountBinding" in child.answer(Register(account))["failed"][1]
        wrong = attrs.evolve(account, eab_key_id=acmekit.EAB_KEY_ID, eab_key="d3Jvbmc" * 8)
        assert "the CA says" in child.answer(Register(wrong))["failed"][0]
        bound = child.answer(Register(attrs.evolve(wrong, eab_key=acmekit.EAB_KEY + "\n")))
        assert bound["url"] == child.answer(Register(account))["url"]


def test_the_server_must_be_trusted(ca):
    message, hint, *_ = child.answer(Register(account_at(ca, ca_bundle="")))["failed"]
    assert "certificate verify failed" in message
    assert "caBundle" in hint
    assert run(Register(account_at(ca, ca_bundle="", skip_tls_verify=True))).url


def test_a_key_that_is_none_is_named(ca):
    message, hint, *_ = child.answer(Register(account_at(ca, key="not a key")))["failed"]
    assert message.startswith("read the account's key")
    assert "PEM" in hint
