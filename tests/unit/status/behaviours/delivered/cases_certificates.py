"""Certificates and their issuers."""

from edgek.controllers.certificates.attempts import Failure
from tests.support.objects.certificatekit import (
    DNS01,
    acme,
    certificate,
    local_ca,
    manifest,
    secret,
)
from tests.unit.status.behaviours.delivered.case import WARNING, Case, applied, steps

ISSUED = applied(acme(), certificate(), wait_s=5)


def _ca_says(words):
    return lambda cluster: setattr(cluster.ca, "failure", words and Failure(words))


def _signs_with(name):
    return applied(manifest("Issuer", "ca", {"ca": {"secretName": name}}), wait_s=5)


CASES = (
    Case(
        kind="Certificate", field="`dnsNames`", when="The last order failed.", healthy=ISSUED,
        broken=steps(_ca_says("no such name"), applied(certificate(dnsNames=["b.test"]), wait_s=5)),
        mended=steps(_ca_says(None), applied(wait_s=60)),
        words="failed: no such name", remedy="edgek annotate certificate/web",
    ),
    Case(
        kind="Certificate", field="`issuerRef`", healthy=ISSUED, mended=ISSUED,
        when="The issuer is missing, is not ready, or has no solver for a name.",
        broken=applied(certificate(dnsNames=["*.test"])), words="no solver", remedy="needs dns01",
    ),
    Case(
        kind="Certificate", field="`secretName`", when="The Secret was not issued for it.",
        healthy=ISSUED, broken=applied(secret("own"), certificate(secretName="own")),
        mended=ISSUED, words="Secret own exists", remedy="edgek annotate secret/own",
    ),
    Case(
        kind="ClusterIssuer", name="ca", field="`acme`", healthy=ISSUED,
        when="The account cannot be registered.",
        broken=steps(_ca_says("bad address"), applied(acme(email="a@b.test"), wait_s=5)),
        mended=steps(_ca_says(None), applied(wait_s=60)), words="failed: bad address",
    ),
    Case(
        kind="ClusterIssuer", name="ca", field="`acme.solvers`", when="A solver lacks its Secret.",
        healthy=ISSUED, broken=applied(acme(DNS01)), state=WARNING, words="no Secret dns",
        mended=applied(secret("dns", "cert-manager", token="t")), remedy="-n cert-manager",
    ),
    Case(
        kind="Issuer", name="ca", field="`ca`", healthy=applied(*local_ca(), wait_s=5),
        when="Its Secret has no valid CA.",
        broken=_signs_with("rot"), mended=_signs_with("root"), words="no Secret rot", remedy="isCA",
    ),
)  # fmt: skip
