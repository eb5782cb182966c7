"""Orders a certificate, and asks when to renew one."""

from __future__ import annotations

import hashlib
import http.client
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from datetime import datetime
from functools import partial
from typing import Any

import josepy as jose
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from requests.utils import parse_header_links

from edgek.controllers.certificates.acme.failures import step
from edgek.controllers.certificates.acme.model import (
    AcmeFailed,
    Dns01,
    Http01,
    Issued,
    Order,
    Renewal,
)
from edgek.controllers.certificates.acme.server import Server, refusal, retry_after_s
from edgek.util.classes import frozen

PROXIES_S = 20
_HTTP_HINT = "the name must lead from the CA to port 80 of a host; otherwise use a dns01 solver"
_DNS_HINT = "the CA must see the TXT record; if its name is a CNAME, set cnameStrategy: Follow"


@frozen
class _Challenge:
    name: str  # with its "*."
    solver: Http01 | Dns01
    authorization: str  # a URL
    url: str
    token: str


def order(server: Server, request: Order) -> Issued:
    with step("read the certificate request"):
        csr = x509.load_pem_x509_csr(request.csr.encode())
        identifiers = _identifiers(csr)
        if missing := identifiers.keys() - request.solvers.keys():
            raise AcmeFailed(f"no solver is for {', '.join(sorted(missing))}")
    server.log_in()
    with step("place the order"):
        url, placed = _place(server, request, identifiers)
        found = [_challenge(server, request, each) for each in placed["authorizations"]]
    challenges = [each for each in found if each is not None]
    # Duck DNS keeps one TXT record for all names of a domain.
    singly = any(getattr(each.solver, "provider", "") == "duckdns" for each in challenges)
    warnings: list[str] = []
    try:
        for batch in [[each] for each in challenges] if singly else [challenges]:
            _validate(server, batch, warnings)
    except AcmeFailed as error:
        error.message = "; ".join([error.message, *warnings])
        raise
    with step("finish the order"):
        if (placed := server.wait(url, "pending"))["status"] == "ready":
            der = jose.encode_b64jose(csr.public_bytes(Encoding.DER))
            server.post(placed["finalize"], {"csr": der})
        if (placed := server.wait(url, "ready", "processing"))["status"] != "valid":
            raise refusal(placed.get("error") or {"detail": f"it is {placed['status']}"})
        chain = _download(server, placed["certificate"], request.preferred_chain)
        if chain[0].public_key() != csr.public_key() or identifiers.keys() - _identifiers(chain[0]):
            raise AcmeFailed("the CA sent a certificate for another key or other names")
    return Issued("".join(each.public_bytes(Encoding.PEM).decode() for each in chain), (*warnings,))


def _identifiers(signed: x509.CertificateSigningRequest | x509.Certificate) -> dict[str, str]:
    names = signed.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    found = {name.lower(): "dns" for name in names.get_values_for_type(x509.DNSName)}
    return found | {str(each): "ip" for each in names.get_values_for_type(x509.IPAddress)}


def _place(server: Server, request: Order, identifiers: dict[str, str]) -> tuple[str, Any]:
    new: dict[str, Any] = {"identifiers": [{"type": t, "value": v} for v, t in identifiers.items()]}
    if request.profile:
        new["profile"] = request.profile
    replaces = {}
    if "renewalInfo" in server.directory:
        with suppress(ValueError, x509.ExtensionNotFound):  # There is none, or no CA issued it.
            replaces["replaces"] = _certificate_id(request.replaces)
    try:
        response = server.post(server.directory["newOrder"], new | replaces)
    except AcmeFailed as error:
        if not replaces or error.problem in ("rateLimited", "serverInternal"):
            raise
        # It was replaced already, or another account or CA issued it.
        response = server.post(server.directory["newOrder"], new)
    return response.headers["Location"], response.json()


def _challenge(server: Server, request: Order, url: str) -> _Challenge | None:
    """Returns None if the CA remembers an earlier proof."""
    authorization = server.post(url).json()
    if authorization["status"] == "valid":
        return None
    name = authorization["identifier"]["value"]
    if authorization.get("wildcard"):
        name = f"*.{name}"
    solver = request.solvers[name.lower()]
    kind = "http-01" if isinstance(solver, Http01) else "dns-01"
    for offered in authorization["challenges"]:
        if offered["type"] == kind:
            return _Challenge(name, solver, url, offered["url"], offered["token"])
    hint = "a wildcard needs a dns01 solver, and an address needs an http01 solver"
    raise AcmeFailed(f"the CA offers no {kind} challenge for {name}", hint)


def _validate(server: Server, challenges: list[_Challenge], warnings: list[str]) -> None:
    with ExitStack() as cleanup:
        checks = [_present(each, server.thumbprint, cleanup, warnings) for each in challenges]
        start = time.monotonic()
        for each, is_visible in zip(challenges, checks, strict=True):
            limit_s = each.solver.propagation_s if isinstance(each.solver, Dns01) else PROXIES_S
            with step(f"look for the answer to the challenge for {each.name}"):
                # The CA may see what this host cannot, so it is asked in the end all the same.
                while not is_visible():
                    if (waited_s := time.monotonic() - start) >= limit_s:
                        warnings.append(f"this host did not see the answer for {each.name}")
                        break
                    time.sleep(min(0.25 + waited_s / 4, 5))
        time.sleep(max((getattr(each.solver, "spread_s", 0) for each in challenges), default=0))
        for each in challenges:
            with step(f"validate {each.name}"):
                if server.post(each.url).json()["status"] == "pending":
                    server.post(each.url, {})
        for each in challenges:
            hint = _HTTP_HINT if isinstance(each.solver, Http01) else _DNS_HINT
            with step(f"validate {each.name}", hint):
                result = server.wait(each.authorization, "pending", "processing")
                if result["status"] != "valid":
                    errors = (c["error"] for c in result["challenges"] if c.get("error"))
                    raise refusal(next(errors, {"detail": f"it is {result['status']}"}))


def _present(
    challenge: _Challenge, thumbprint: str, cleanup: ExitStack, warnings: list[str]
) -> Callable[[], bool]:
    """Publishes the answer, and returns a check that it is visible."""
    answer = f"{challenge.token}.{thumbprint}".encode()
    if isinstance(challenge.solver, Http01):
        return partial(_proxies_answer, challenge.solver, challenge, answer)
    # HTTP-01 needs no DNS library.
    from edgek.controllers.certificates.acme.records import published

    name = f"_acme-challenge.{challenge.name.removeprefix('*.')}"
    value = jose.encode_b64jose(hashlib.sha256(answer).digest())
    return cleanup.enter_context(published(challenge.solver, name, value, warnings))


def _proxies_answer(solver: Http01, challenge: _Challenge, answer: bytes) -> bool:
    path = f"/.well-known/acme-challenge/{challenge.token}"
    host = f"[{challenge.name}]" if ":" in challenge.name else challenge.name
    for address, port in solver.proxies:
        try:
            with closing(http.client.HTTPConnection(address, port, timeout=2)) as proxy:
                proxy.request("GET", path, headers={"Host": host})
                if proxy.getresponse().read(1000).strip() != answer:
                    return False
        except ConnectionError, http.client.HTTPException:
            return False  # It is starting.
        except OSError:
            continue  # The host is down.
    return True


def _download(server: Server, url: str, preferred: str) -> list[x509.Certificate]:
    """Returns the chain whose top has the preferred issuer, or else the CA's default."""
    response = server.post(url)
    chains = [x509.load_pem_x509_certificates(response.content)]
    for link in parse_header_links(response.headers.get("Link", "")) if preferred else ():
        if link.get("rel") == "alternate":
            with suppress(AcmeFailed, OSError, ValueError):  # An issued certificate is not lost.
                chains.append(x509.load_pem_x509_certificates(server.post(link["url"]).content))
    for chain in chains:
        names = chain[-1].issuer.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        if any(name.value == preferred for name in names):
            return chain
    return chains[0]


def renewal(server: Server, certificate: str) -> Renewal:
    if "renewalInfo" not in server.directory:
        return Renewal(None, 86400)
    with step("ask when to renew"):
        response = server.net.get(
            f"{server.directory['renewalInfo']}/{_certificate_id(certificate)}"
        )
        window = response.json()["suggestedWindow"]
        start, end = (datetime.fromisoformat(window[key]).timestamp() for key in ("start", "end"))
        if end <= start:
            raise AcmeFailed("the CA's window ends before it starts")
    return Renewal((start, end), min(max(retry_after_s(response) or 6 * 3600, 60), 86400))


def _certificate_id(pem: str) -> str:
    certificate = x509.load_pem_x509_certificate(pem.encode())
    authority = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value
    serial = certificate.serial_number.to_bytes(certificate.serial_number.bit_length() // 8 + 1)
    return ".".join(map(jose.encode_b64jose, (authority.key_identifier or b"", serial)))
