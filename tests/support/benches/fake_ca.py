"""Does the jobs of the certificate controllers at once, and plays an ACME CA while it does."""

from functools import cache

from attrs import evolve

from edgek.api.duration import Duration
from edgek.api.kinds.certificate import CertificatePrivateKey, CertificateSpec
from edgek.controllers.certificates import signing
from edgek.controllers.certificates.acme.model import (
    AskRenewal,
    Order,
    Register,
    Registered,
    Renewal,
)

FAST_KEY = CertificatePrivateKey(algorithm="ECDSA")


@cache
def root():
    spec = CertificateSpec(common_name="Fake CA", is_ca=True, private_key=FAST_KEY)
    return signing.sign(spec, signing.key_for(spec), None, 1_800_000_000)


class FakeCa:
    def __init__(self, clock):
        self.clock = clock  # the host's
        self.ca_clock = clock
        self.life = "2160h"
        self.failure = None  # the answer to every request, if it is set
        self.window = None  # the answer to ARI
        self.hold = False  # Requests then wait in `held`, as functions that answer them.
        self.held = []
        self.orders = []  # the time and the job of each
        self.registered = self.asked = 0

    def __call__(self, job, done):
        if isinstance(getattr(job, "signer", None), Order):
            self.orders.append((self.ca_clock(), job))
        if self.hold:
            self.held.append(lambda: done(self.answer(job)))
        else:
            done(self.answer(job))

    def answer(self, job):
        if isinstance(job, Register):
            self.registered += 1
            return self.failure or Registered("https://ca.test/account/1", "thumb-print")
        if isinstance(job, AskRenewal):
            self.asked += 1
            return self.failure or Renewal(self.window, 6 * 3600)
        spec = evolve(job.spec, private_key=job.spec.private_key or FAST_KEY)
        key = signing.key_for(spec, job.old_key)
        if not isinstance(job.signer, Order):
            return signing.sign(spec, key, job.signer, self.clock())
        spec = evolve(spec, duration=Duration.parse(self.life))
        return self.failure or evolve(signing.sign(spec, key, root(), self.ca_clock()), root="")
