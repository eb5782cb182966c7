"""Issuer and ClusterIssuer (cert-manager.io/v1): who signs certificates."""

from __future__ import annotations

import re
from typing import Any

from edgek.api.kind import Kind
from edgek.api.machinery.rules import Findings, subdomain_problem
from edgek.api.meta import Condition, Object, StrMap, wire
from edgek.api.podspec.spec import LocalObjectReference
from edgek.util.classes import field, frozen

GROUP = "cert-manager.io"
CLUSTER_NAMESPACE = "cert-manager"  # holds the Secrets of every ClusterIssuer
DEFAULT = "edgek.dev/default-issuer"  # "true" on the ClusterIssuer for routes that name none
TSIG_ALGORITHMS = ("HMACMD5", "HMACSHA1", "HMACSHA256", "HMACSHA512")
_PROVIDER = re.compile("(?!(auto|localzone)$)[a-z0-9_]+")  # Those two use the host's files.
_NO_POD = "the proxy answers the challenge itself, without a pod, Service or route"


@frozen(kw_only=True)
class IssuerSecretKey:
    """A key of a Secret in the Issuer's namespace, or in cert-manager for a ClusterIssuer."""

    name: str  # The name of the Secret.
    key: str | None = None  # The key. For a private key, the default is tls.key.


@frozen(kw_only=True)
class HTTP01Ingress:
    """The proxy of every host answers, whichever class is named."""

    class_: str | None = wire("class")  # It has no effect.
    ingress_class_name: str | None = None  # It has no effect.

    UNSUPPORTED = {"name serviceType podTemplate ingressTemplate": _NO_POD}
    IGNORED = {
        "name": (str,),
        "serviceType": (str,),
        "podTemplate": (dict,),
        "ingressTemplate": (dict,),
    }


@frozen(kw_only=True)
class HTTP01Gateway:
    """The proxy of every host answers, whichever Gateway is named."""

    labels: StrMap = field(factory=dict)  # They have no effect.

    UNSUPPORTED = {"parentRefs serviceType podTemplate": _NO_POD}
    IGNORED = {"parentRefs": (list,), "serviceType": (str,), "podTemplate": (dict,)}


@frozen(kw_only=True)
class HTTP01Solver:
    """Proves a name by an answer on port 80."""

    ingress: HTTP01Ingress | None = None
    gateway_http_route: HTTP01Gateway | None = wire("gatewayHTTPRoute")


@frozen(kw_only=True)
class CloudflareProvider:
    """A zone at Cloudflare. It needs a token, or a key and an address."""

    email: str | None = None  # The account's address, for an API key.
    api_key_secret_ref: IssuerSecretKey | None = None
    api_token_secret_ref: IssuerSecretKey | None = None


@frozen(kw_only=True)
class RFC2136Provider:
    """A name server that accepts dynamic updates."""

    nameserver: str  # HOST or HOST:PORT.
    tsig_key_name: str | None = None  # The name of the key that signs updates.
    tsig_algorithm: str | None = None  # HMACMD5 (the default), HMACSHA1, HMACSHA256 or HMACSHA512.
    tsig_secret_secret_ref: IssuerSecretKey | None = None
    protocol: str | None = None  # UDP or TCP.


@frozen(kw_only=True)
class LexiconProvider:
    """Any provider of dns-lexicon. cert-manager does not have this field."""

    provider: str  # Its name in dns-lexicon, such as hetzner.
    options: StrMap = field(factory=dict)  # Its options that are no secret, such as auth_username.
    secret_ref: LocalObjectReference | None = None  # Each key of this Secret is an option too.


@frozen(kw_only=True)
class DNS01Solver:
    """Proves a name by a TXT record. It needs exactly one provider."""

    cname_strategy: str | None = None  # None (the default), or Follow.
    cloudflare: CloudflareProvider | None = None
    rfc2136: RFC2136Provider | None = None
    lexicon: LexiconProvider | None = None
    # The resolvers to ask instead of the host's, as ADDRESS or ADDRESS:PORT. Only edgek has it.
    nameservers: tuple[str, ...] = ()
    propagation_seconds: int | None = None  # How long to wait for the record. Only edgek has it.

    UNSUPPORTED = {
        "acmeDNS akamai azureDNS cloudDNS digitalocean route53 webhook": (
            "use `lexicon: {provider: NAME, secretRef: {name: SECRET}}`, which has most providers"
        )
    }


@frozen(kw_only=True)
class SolverSelector:
    """The names that a solver is for. The most specific selector wins."""

    dns_names: tuple[str, ...] = ()  # Exactly these names.
    dns_zones: tuple[str, ...] = ()  # These names and all below them.
    match_labels: StrMap = field(factory=dict)  # Labels that the Certificate must have.


@frozen(kw_only=True)
class ACMESolver:
    """A way to prove names. It needs exactly one of http01 and dns01."""

    selector: SolverSelector | None = None
    http01: HTTP01Solver | None = None
    dns01: DNS01Solver | None = None


@frozen(kw_only=True)
class ExternalAccountBinding:
    """Ties the ACME account to an account that one has with the CA."""

    key_id: str = wire("keyID", "")  # The key's id, from the CA.
    key_secret_ref: IssuerSecretKey

    UNSUPPORTED = {"keyAlgorithm": "it is always HS256"}
    IGNORED = {"keyAlgorithm": (str,)}


@frozen(kw_only=True)
class ACMEIssuer:
    """A CA that speaks ACME, such as Let's Encrypt."""

    server: str  # The URL of its directory.
    email: str | None = None  # The account's contact address.
    private_key_secret_ref: IssuerSecretKey
    disable_account_key_generation: bool | None = None  # Wait for that Secret, and make no key.
    external_account_binding: ExternalAccountBinding | None = None
    ca_bundle: str | None = None  # PEM in base64. It is trusted instead of the host's roots.
    skip_tls_verify: bool | None = wire("skipTLSVerify")  # Do not check the server's certificate.
    preferred_chain: str | None = None  # The common name of the root to prefer.
    profile: str | None = None  # One of the CA's certificate profiles.
    solvers: tuple[ACMESolver, ...] = ()

    UNSUPPORTED = {"enableDurationFeature": "the CA chooses the duration; see profile"}
    IGNORED = {"enableDurationFeature": (False,)}


@frozen(kw_only=True)
class CAIssuer:
    """A CA whose certificate and key are in a Secret."""

    secret_name: str  # The Secret, with tls.crt and tls.key.

    UNSUPPORTED = {
        "crlDistributionPoints ocspServers issuingCertificateURLs": "edgek revokes no certificates"
    }


@frozen(kw_only=True)
class SelfSignedIssuer:
    """Each certificate is signed with its own key."""

    UNSUPPORTED = {"crlDistributionPoints": "edgek revokes no certificates"}


@frozen(kw_only=True)
class IssuerSpec:
    """It needs exactly one of acme, ca and selfSigned."""

    acme: ACMEIssuer | None = None
    ca: CAIssuer | None = None
    self_signed: SelfSignedIssuer | None = None

    UNSUPPORTED = {"vault venafi": "use acme, which both also offer"}

    def secrets(self) -> dict[str, IssuerSecretKey]:
        """Return the Secrets that it refers to, by the path of their field."""
        found: dict[str, Any] = {"ca.secretName": self.ca and _named(self.ca.secret_name)}
        if acme := self.acme:
            found["acme.privateKeySecretRef"] = acme.private_key_secret_ref
            if binding := acme.external_account_binding:
                found["acme.externalAccountBinding.keySecretRef"] = binding.key_secret_ref
        for index, solver in enumerate(acme.solvers if acme else ()):
            at, dns = f"acme.solvers[{index}].dns01", solver.dns01 or DNS01Solver()
            if dns.cloudflare:
                found[f"{at}.cloudflare.apiKeySecretRef"] = dns.cloudflare.api_key_secret_ref
                found[f"{at}.cloudflare.apiTokenSecretRef"] = dns.cloudflare.api_token_secret_ref
            if dns.rfc2136:
                found[f"{at}.rfc2136.tsigSecretSecretRef"] = dns.rfc2136.tsig_secret_secret_ref
            if dns.lexicon and dns.lexicon.secret_ref:
                found[f"{at}.lexicon.secretRef"] = _named(dns.lexicon.secret_ref.name or "")
        return {f"spec.{path}": key for path, key in found.items() if key}


def _named(name: str) -> IssuerSecretKey:
    return IssuerSecretKey(name=name, key="tls.key")


@frozen(kw_only=True)
class ACMEIssuerStatus:
    """The account at the CA."""

    uri: str | None = None  # Its URL.
    thumbprint: str | None = None  # Of its key. The proxy answers challenges with it.


@frozen(kw_only=True)
class IssuerStatus:
    """Whether it can sign."""

    conditions: tuple[Condition, ...] = ()
    acme: ACMEIssuerStatus | None = None


@frozen(kw_only=True)
class AnyIssuer(Object):
    spec: IssuerSpec = field(factory=IssuerSpec)
    status: IssuerStatus = field(factory=IssuerStatus)

    @property
    def secret_namespace(self) -> str:
        return self.metadata.namespace or CLUSTER_NAMESPACE


@frozen(kw_only=True)
class Issuer(AnyIssuer):
    """Signs the Certificates of its namespace."""

    API_VERSION = f"{GROUP}/v1"
    KIND = "Issuer"


@frozen(kw_only=True)
class ClusterIssuer(AnyIssuer):
    """Signs Certificates of every namespace. Its Secrets are in the namespace cert-manager."""

    API_VERSION = f"{GROUP}/v1"
    KIND = "ClusterIssuer"


def _validate(found: Findings, issuer: AnyIssuer) -> None:
    spec = issuer.spec
    found.exactly_one("spec", acme=spec.acme, ca=spec.ca, selfSigned=spec.self_signed)
    for path, ref in spec.secrets().items():
        if problem := subdomain_problem(ref.name):  # It is not quoted: it may be the secret itself.
            found.bad(path, f"for the name of a Secret, {problem}")
        if not ref.key and path != "spec.acme.privateKeySecretRef":
            found.missing(f"{path}.key")
    if (acme := spec.acme) is None:
        return
    if not re.fullmatch(r"https://[\w.:\[\]-]+(/[!-~]*)?", acme.server, re.ASCII):
        found.check("spec.acme.server", "expected the https:// URL of a directory", acme.server)
    if acme.ca_bundle and not re.fullmatch(r"[A-Za-z0-9+/\s]+={0,2}\s*", acme.ca_bundle):
        found.bad("spec.acme.caBundle", "expected PEM certificates in base64")
    if acme.external_account_binding and not acme.external_account_binding.key_id:
        found.missing("spec.acme.externalAccountBinding.keyID")
    for index, solver in enumerate(acme.solvers):
        at = f"spec.acme.solvers[{index}]"
        found.exactly_one(at, http01=solver.http01, dns01=solver.dns01)
        if solver.dns01:
            _validate_dns(found, f"{at}.dns01", solver.dns01)


def _validate_dns(found: Findings, at: str, dns: DNS01Solver) -> None:
    found.exactly_one(at, cloudflare=dns.cloudflare, rfc2136=dns.rfc2136, lexicon=dns.lexicon)
    found.one_of(f"{at}.cnameStrategy", dns.cname_strategy, ("None", "Follow"))
    found.at_least(f"{at}.propagationSeconds", dns.propagation_seconds, 1, 3600)
    if zone := dns.cloudflare:
        key, token = zone.api_key_secret_ref, zone.api_token_secret_ref
        found.exactly_one(f"{at}.cloudflare", apiTokenSecretRef=token, apiKeySecretRef=key)
        if key and not zone.email:
            found.missing(f"{at}.cloudflare.email", "required with an API key")
    if server := dns.rfc2136:
        if not re.fullmatch(r"[\w.:\[\]-]+", server.nameserver, re.ASCII):
            found.check(f"{at}.rfc2136.nameserver", "expected HOST or HOST:PORT", server.nameserver)
        found.one_of(f"{at}.rfc2136.protocol", server.protocol, ("UDP", "TCP"))
        algorithm = server.tsig_algorithm.upper() if server.tsig_algorithm else None
        found.one_of(f"{at}.rfc2136.tsigAlgorithm", algorithm, TSIG_ALGORITHMS)
        if bool(server.tsig_key_name) != bool(server.tsig_secret_secret_ref):
            found.bad(f"{at}.rfc2136", "expected both tsigKeyName and tsigSecretSecretRef, or none")
    if dns.lexicon and not _PROVIDER.fullmatch(name := dns.lexicon.provider):
        found.check(f"{at}.lexicon.provider", "expected a provider's name, such as hetzner", name)


_BOTH: dict[str, Any] = {"home": True, "validate": _validate}
KINDS = (
    Kind(Issuer, short=("iss",), **_BOTH),
    Kind(ClusterIssuer, short=("ciss",), namespaced=False, **_BOTH),
)
