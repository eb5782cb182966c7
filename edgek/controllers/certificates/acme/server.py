"""An account's connection to an ACME server (RFC 8555). certbot's library signs the requests.

The documents stay plain JSON, because the library's own client drops Retry-After and `replaces`.
"""

from __future__ import annotations

import time
from contextlib import suppress
from email.utils import parsedate_to_datetime
from typing import Any
from urllib.parse import urlsplit

import josepy as jose
import requests
from acme import client, messages

from edgek import __version__
from edgek.controllers.certificates.acme.failures import step
from edgek.controllers.certificates.acme.model import Account, AcmeFailed
from edgek.util.net import outbound
from edgek.util.net.http_client import unverified_tls, verified_tls

_TRIES = 5
_CURVES = {"P-256": jose.ES256, "P-384": jose.ES384, "P-521": jose.ES512}
_HINTS = {
    "externalAccountRequired": "set the issuer's externalAccountBinding",
    "invalidContact": "correct the issuer's email",
    "rateLimited": "wait, and try things out with the CA's staging server",
    "caa": "allow this CA in the domain's CAA records",
}


class _Payload(jose.JSONDeSerializable):  # type: ignore[misc]
    def __init__(self, document: dict[str, Any]) -> None:
        self.document = document

    def to_partial_json(self) -> dict[str, Any]:
        return self.document

    @classmethod
    def from_json(cls, jobj: Any) -> _Payload:
        return cls(jobj)


class _Trust(requests.adapters.HTTPAdapter):
    """Trusts what the issuer says, or what the host trusts, and not the roots of `requests`."""

    def __init__(self, account: Account) -> None:
        super().__init__()
        tls = unverified_tls() if account.skip_tls_verify else verified_tls(account.ca_bundle)
        self.init_poolmanager(1, 1, ssl_context=tls)
        self._tls = tls

    def send(self, request: Any, *args: Any, **options: Any) -> requests.Response:
        proxy = outbound.proxy_for(urlsplit(request.url).hostname or "")
        options["proxies"] = {"https": proxy.url} if proxy else {}
        return super().send(request, *args, **options)

    def proxy_manager_for(self, proxy: str, **options: Any) -> Any:
        return super().proxy_manager_for(proxy, ssl_context=self._tls, **options)

    def cert_verify(self, conn: Any, url: Any, verify: Any, cert: Any) -> None:
        pass


class Server:
    def __init__(self, account: Account) -> None:
        self.account = account
        with step("read the account's key", "it must be an RSA or ECDSA key in PEM"):
            self.key = jose.JWK.load(account.key.encode())
            public = self.key.public_key().to_partial_json()
            algorithm = jose.RS256 if public["kty"] == "RSA" else _CURVES[public["crv"]]
        self.thumbprint = jose.encode_b64jose(self.key.thumbprint())
        self.net = client.ClientNetwork(
            self.key, None, algorithm, not account.skip_tls_verify, f"edgek/{__version__}"
        )
        self.net.session.trust_env = False
        self.net.session.hooks["response"].append(_raise_problem)
        hint = "check the issuer's server and caBundle, and this host's network and clock"
        with step(f"read {account.server}", hint):
            self.net.session.mount("https://", _Trust(account))
            self.directory: dict[str, Any] = self.net.get(account.server).json()
            if not {"newNonce", "newAccount", "newOrder"} <= set(self.directory):
                raise AcmeFailed("it is not an ACME directory")

    def post(self, url: str, document: dict[str, Any] | None = None) -> requests.Response:
        """Without a document this reads, and is repeated through a short outage."""
        payload = None if document is None else _Payload(document)
        for attempt in range(_TRIES):
            try:
                return self.net.post(url, payload, new_nonce_url=self.directory["newNonce"])
            except (AcmeFailed, requests.ConnectionError) as error:
                problem = getattr(error, "problem", "serverInternal")
                wait_s = getattr(error, "retry_after_s", 0)
                outage = problem == "serverInternal" and document is None and wait_s <= 10
                if attempt == _TRIES - 1 or not (outage or problem == "badNonce"):
                    raise
                time.sleep(max(wait_s, attempt) if outage else 0)
        raise AssertionError("unreachable")

    def wait(self, url: str, *statuses: str) -> dict[str, Any]:
        """Reads an object until its status is none of these."""
        pause_s = 0.25
        while (document := (response := self.post(url)).json())["status"] in statuses:
            time.sleep(min(max(retry_after_s(response), pause_s), 60))
            pause_s = min(2 * pause_s, 5)
        return dict(document)

    def log_in(self, update_email: bool = False) -> str:
        """Returns the account's URL. It looks first, since a binding may be good only once."""
        url = self.directory["newAccount"]
        contact = [f"mailto:{self.account.email}"] if self.account.email else []
        with step("register the account"):
            try:
                response = self.post(url, {"onlyReturnExisting": True})
            except AcmeFailed as error:
                if error.problem != "accountDoesNotExist":
                    raise
                new = {"termsOfServiceAgreed": True, "contact": contact}
                response, update_email = self.post(url, new | self._binding()), False
            url = response.headers["Location"]
            self.net.account = messages.RegistrationResource(uri=url, body=messages.Registration())
            if update_email and response.json().get("contact", []) != contact:
                self.post(url, {"contact": contact})
        return url

    def _binding(self) -> dict[str, Any]:
        if not self.account.eab_key_id:
            return {}
        with step("read the key of externalAccountBinding", "it must be in base64url"):
            binding = messages.ExternalAccountBinding.from_data(
                self.key.public_key(),
                self.account.eab_key_id,
                self.account.eab_key.strip(),
                messages.Directory(self.directory),
            )
        return {"externalAccountBinding": binding}


def refusal(problem: dict[str, Any], wait_s: float = 0) -> AcmeFailed:
    """Returns the error for one of the CA's problem documents."""
    kind = str(problem.get("type", "error")).rpartition(":")[2]
    parts = [problem, *(problem.get("subproblems") or ())]
    words = "; ".join(str(part.get("detail", "")) for part in parts)
    return AcmeFailed(f"the CA says {kind}: {words}", _HINTS.get(kind, ""), kind, wait_s)


def _raise_problem(response: requests.Response, **_: Any) -> None:
    if response.ok:
        return
    status = response.status_code
    kind = "rateLimited" if status == 429 else "serverInternal" if status >= 500 else "error"
    problem = {"type": kind, "detail": f"HTTP {status} {response.text[:200]}"}
    with suppress(ValueError, TypeError):
        problem |= response.json()
    raise refusal(problem, retry_after_s(response))


def retry_after_s(response: requests.Response) -> float:
    """A date counts from the server's own time, since this host's clock may be wrong."""
    text, date = response.headers.get("Retry-After", ""), response.headers.get("Date")
    try:
        if text.isdigit():
            seconds = float(text)
        else:
            now = parsedate_to_datetime(date).timestamp() if date else time.time()
            seconds = parsedate_to_datetime(text).timestamp() - now
    except ValueError:
        return 0
    return min(max(seconds, 0), 7 * 86400)  # the longest window of Let's Encrypt's limits
