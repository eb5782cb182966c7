"""Certificate (cert-manager.io/v1): a TLS Secret that edgek fills and renews."""

from __future__ import annotations

from datetime import datetime

from edgek.api.duration import Duration
from edgek.api.kind import Kind
from edgek.api.kinds.issuer import GROUP, ClusterIssuer, Issuer
from edgek.api.machinery.dualstack import parse_address
from edgek.api.machinery.rules import Findings, annotation_map, labels, subdomain_problem
from edgek.api.meta import Condition, Object, ObjectKey, StrMap, wire
from edgek.util.classes import field, frozen

# Annotations of an Ingress or a Gateway.
ISSUER, CLUSTER_ISSUER, ISSUER_KIND = (
    f"{GROUP}/{name}" for name in ("issuer", "cluster-issuer", "issuer-kind")
)
TUNING = (
    "duration",
    "renew-before",
    "renew-before-percentage",
    "private-key-algorithm",
    "private-key-size",
    "private-key-encoding",
    "private-key-rotation-policy",
)
TLS_ACME = "kubernetes.io/tls-acme"  # "false" turns the default issuer off
ROUTE_ANNOTATIONS = (
    ISSUER,
    CLUSTER_ISSUER,
    ISSUER_KIND,
    TLS_ACME,
    *(f"{GROUP}/{n}" for n in TUNING),
)
IMPLIED = "-tls"  # after the name of a route that names no Secret
ISSUED_FOR = f"{GROUP}/certificate-name"  # on a Secret: the Certificate that may overwrite it
DURATION_S = 90 * 86_400
KEY_SIZES = {"RSA": (2048, 3072, 4096), "ECDSA": (256, 384, 521), "Ed25519": (0,)}  # default first
SERVER_USAGES = ("digital signature", "key encipherment", "server auth")
USAGES = (
    *SERVER_USAGES,
    "client auth",
    "code signing",
    "email protection",
    "signing",
    "key agreement",
    "data encipherment",
    "cert sign",
    "crl sign",
)


@frozen(kw_only=True)
class IssuerReference:
    """The issuer that signs it."""

    name: str  # Its name.
    kind: str | None = None  # Issuer (the default) or ClusterIssuer.
    group: str | None = None  # Only cert-manager.io.


@frozen(kw_only=True)
class CertificatePrivateKey:
    """The key that is made for it."""

    algorithm: str | None = None  # RSA (the default), ECDSA or Ed25519.
    size: int | None = None  # 2048 (the default), 3072 or 4096; for ECDSA 256, 384 or 521.
    encoding: str | None = None  # PKCS1 (the default) or PKCS8.
    rotation_policy: str | None = None  # Always, or Never to keep it. Never is a CA's default.


@frozen(kw_only=True)
class CertificateSubject:
    """The parts of its subject besides the common name. ACME CAs leave them out."""

    organizations: tuple[str, ...] = ()  # O.
    organizational_units: tuple[str, ...] = ()  # OU.
    countries: tuple[str, ...] = ()  # C, of two letters each.
    provinces: tuple[str, ...] = ()  # ST.
    localities: tuple[str, ...] = ()  # L.

    UNSUPPORTED = {"streetAddresses postalCodes serialNumber": "leave it out"}


@frozen(kw_only=True)
class CertificateSecretTemplate:
    """Metadata for the Secret."""

    labels: StrMap = field(factory=dict)  # They are added to the Secret.
    annotations: StrMap = field(factory=dict)  # They are added to the Secret.


@frozen(kw_only=True)
class CertificateSpec:
    """What the certificate says, and where it is stored."""

    secret_name: str = ""  # The Secret that gets tls.crt, tls.key and, from a local CA, ca.crt.
    secret_template: CertificateSecretTemplate | None = None
    issuer_ref: IssuerReference = IssuerReference(name="")
    common_name: str | None = None  # At most 64 characters.
    subject: CertificateSubject | None = None
    dns_names: tuple[str, ...] = ()  # Host names, which may begin with "*.".
    ip_addresses: tuple[str, ...] = ()  # With an acme issuer, only IPv4.
    uris: tuple[str, ...] = ()  # Not with an acme issuer.
    email_addresses: tuple[str, ...] = ()  # Not with an acme issuer.
    duration: Duration | None = None  # The default is 2160h. An ACME CA chooses it itself.
    renew_before: Duration | None = None  # The default is a third of its life.
    renew_before_percentage: int | None = None  # The same, as a share of its life.
    is_ca: bool | None = wire("isCA")  # It may sign other certificates.
    usages: tuple[str, ...] = ()  # The default is digital signature, key encipherment, server auth.
    private_key: CertificatePrivateKey | None = None

    UNSUPPORTED = {
        "keystores additionalOutputFormats": "convert tls.crt and tls.key in an init container",
        "literalSubject otherNames": "use commonName, subject and dnsNames",
        "nameConstraints": "make such a CA with openssl, and store it in a ca issuer's Secret",
        "signatureAlgorithm": "it follows from the issuer's key",
        "revisionHistoryLimit encodeUsagesInRequest": "there are no CertificateRequests",
    }
    IGNORED = {"revisionHistoryLimit": (int,), "encodeUsagesInRequest": (bool,)}


@frozen(kw_only=True)
class CertificateStatus:
    """The certificate in the Secret, and the attempts to get the next one."""

    conditions: tuple[Condition, ...] = ()
    not_before: datetime | None = None  # From when it is valid.
    not_after: datetime | None = None  # When it expires.
    renewal_time: datetime | None = None  # When it will be renewed.
    last_failure_time: datetime | None = None  # When the last attempt failed, if it did.
    failed_issuance_attempts: int | None = None  # How many attempts in a row have failed.


@frozen(kw_only=True)
class Certificate(Object):
    """Keeps a valid certificate and its key in a Secret."""

    API_VERSION = f"{GROUP}/v1"
    KIND = "Certificate"
    spec: CertificateSpec = field(factory=CertificateSpec)
    status: CertificateStatus = field(factory=CertificateStatus)

    def issuer_key(self) -> ObjectKey:
        ref = self.spec.issuer_ref
        if ref.kind == ClusterIssuer.KIND:
            return ObjectKey(ClusterIssuer.KIND, "", ref.name)
        return ObjectKey(Issuer.KIND, self.key.namespace, ref.name)


def implied_secret(ingress: Object) -> str:
    """The Secret for the `tls` entries that name none."""
    return ingress.key.name + IMPLIED


def _validate(found: Findings, certificate: Certificate) -> None:
    spec, ref = certificate.spec, certificate.spec.issuer_ref
    found.valid("spec.secretName", spec.secret_name, subdomain_problem)
    found.valid("spec.issuerRef.name", ref.name, subdomain_problem)
    found.one_of("spec.issuerRef.kind", ref.kind or None, (Issuer.KIND, ClusterIssuer.KIND))
    found.one_of("spec.issuerRef.group", ref.group or None, (GROUP,))
    if template := spec.secret_template:
        labels(found, "spec.secretTemplate.labels", template.labels)
        annotation_map(found, "spec.secretTemplate.annotations", template.annotations)
    _validate_names(found, spec)
    life_s = spec.duration.seconds if spec.duration else DURATION_S
    if not 3600 <= life_s <= 100 * 366 * 86_400:
        found.bad("spec.duration", f"expected 1h to 100 years, got {spec.duration}")
    if spec.renew_before and not 300 <= spec.renew_before.seconds < life_s:
        found.bad("spec.renewBefore", "expected at least 5m, and less than the duration")
    found.at_least("spec.renewBeforePercentage", spec.renew_before_percentage, 1, 99)
    if spec.renew_before and spec.renew_before_percentage:
        found.bad("spec", "expected only one of renewBefore and renewBeforePercentage")
    for index, usage in enumerate(spec.usages):
        found.one_of(f"spec.usages[{index}]", usage, USAGES)
    key, at = spec.private_key or CertificatePrivateKey(), "spec.privateKey"
    found.one_of(f"{at}.algorithm", key.algorithm, KEY_SIZES)
    found.one_of(f"{at}.encoding", key.encoding, ("PKCS1", "PKCS8"))
    found.one_of(f"{at}.rotationPolicy", key.rotation_policy, ("Always", "Never"))
    if key.size and key.algorithm in (None, "RSA", "ECDSA"):
        found.one_of(f"{at}.size", str(key.size), map(str, KEY_SIZES[key.algorithm or "RSA"]))


def _validate_names(found: Findings, spec: CertificateSpec) -> None:
    others = {"uris": spec.uris, "emailAddresses": spec.email_addresses}
    if not any((spec.common_name, spec.dns_names, spec.ip_addresses, *others.values())):
        found.missing("spec.dnsNames", "a certificate needs at least one name")
    if len((spec.common_name or "").encode()) > 64:
        found.check("spec.commonName", "expected at most 64 bytes", spec.common_name)
    for index, name in enumerate(spec.dns_names):
        problem = subdomain_problem(name.lower().removeprefix("*.") if name.isascii() else name)
        found.check(f"spec.dnsNames[{index}]", problem, name)
    for index, address in enumerate(spec.ip_addresses):
        if parse_address(address) is None:
            found.check(f"spec.ipAddresses[{index}]", "expected an IP address", address)
    for path, texts in others.items():
        for index, text in enumerate(texts):
            if not (text and text.isascii() and text.isprintable()):
                found.check(f"spec.{path}[{index}]", "expected printable ASCII", text)
    for index, country in enumerate(spec.subject.countries if spec.subject else ()):
        if len(country.encode()) != 2:
            found.check(f"spec.subject.countries[{index}]", "expected two letters", country)


KIND = Kind(
    Certificate,
    short=("cert", "certs"),
    home=True,
    validate=_validate,
    indexes={"secret": lambda cert: (f"{cert.key.namespace}/{cert.spec.secret_name}",)},
)
