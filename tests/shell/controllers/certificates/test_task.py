"""Each job ends with an outcome, whatever goes wrong."""

import trio
from attrs import evolve
from cryptography import x509

from edgek.api.kinds.certificate import CertificatePrivateKey, CertificateSpec, CertificateSubject
from edgek.controllers.certificates import signing, task
from edgek.controllers.certificates.acme.model import Account, AcmeFailed, Http01, Issued, Order
from edgek.controllers.certificates.attempts import Failure
from tests.support.benches.fake_ca import FAST_KEY

SPEC = CertificateSpec(common_name="A.test", dns_names=("b.test",), private_key=FAST_KEY)
ORDER = Order(Account("https://ca.invalid", ""), "", {"a.test": Http01(), "b.test": Http01()})


async def outcome(spec, signer=None, old_key=""):
    found = []
    async with trio.open_nursery() as nursery:
        task.Jobs(nursery).perform(signing.Issue(spec, signer, old_key), found.append)
    (only,) = found
    return only


async def test_an_order_has_a_request_for_all_names_with_the_key_that_is_returned(monkeypatch):
    async def run(order):
        return Issued(order.csr)

    monkeypatch.setattr(task.process, "run", run)
    got = await outcome(SPEC, ORDER)
    request = x509.load_pem_x509_csr(got.chain.encode())
    assert request.public_key() == signing._key(got.key).public_key()
    assert request.extensions[0].value.get_values_for_type(x509.DNSName) == ["a.test", "b.test"]


async def test_the_cas_words_and_its_retry_after_are_passed_on(monkeypatch):
    async def run(order):
        raise AcmeFailed("too many", "wait", "rateLimited", 60)

    monkeypatch.setattr(task.process, "run", run)
    assert await outcome(SPEC, ORDER) == Failure("too many", "wait", 60)


async def test_a_key_that_must_be_kept_is_never_replaced():
    kept = evolve(SPEC, private_key=evolve(FAST_KEY, rotation_policy="Never"))
    key = (await outcome(kept)).key
    assert (await outcome(kept, old_key=key)).key == key
    other = evolve(SPEC, private_key=CertificatePrivateKey(rotation_policy="Never"))
    assert "rotationPolicy: Always" in (await outcome(other, old_key=key)).message


async def test_a_subject_that_the_library_refuses_is_a_failure():
    got = await outcome(evolve(SPEC, subject=CertificateSubject(countries=("long",))))
    assert got.message.startswith("cannot make the certificate")
