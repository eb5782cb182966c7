"""What the agent asks of the ACME process, and the answers. Secrets are given by value."""

from __future__ import annotations

from edgek.errors import EdgekError
from edgek.util.classes import field, frozen

CLEANUP_S = 30  # what the child gets after its deadline, to remove its DNS records


class AcmeFailed(EdgekError):
    """A request failed. The message is one line, quotes the CA or provider, and has no secret."""

    reason = "AcmeFailed"

    def __init__(
        self, message: str, hint: str = "", problem: str = "", retry_after_s: float = 0
    ) -> None:
        super().__init__(message, hint=hint)
        self.problem = problem  # the CA's type of error without its prefix, such as "rateLimited"
        self.retry_after_s = retry_after_s  # how long the CA asks us to wait; 0 if it does not say


@frozen
class Account:
    server: str  # the URL of the directory
    key: str = field(repr=False)  # PEM; RSA or ECDSA
    email: str = ""
    ca_bundle: str = ""  # PEM; if given, it replaces the host's trusted roots
    skip_tls_verify: bool = False
    eab_key_id: str = ""
    eab_key: str = field(default="", repr=False)  # base64url, as the CA hands it out


@frozen
class Http01:
    """The proxies answer by themselves. The CA is asked once those that can be reached do so."""

    proxies: tuple[tuple[str, int], ...] = ()  # the address and HTTP port of each


@frozen
class Dns01:
    """`provider` is "rfc2136" or one of lexicon's, and `options` are lexicon's for it.

    The options of "rfc2136" are `nameserver`, `tsigKeyName`, `tsigAlgorithm`, `tsigSecret` and
    `protocol`, with cert-manager's values. "cloudflare" takes `auth_token`, which is an API token,
    or an API key if `auth_username` has the email address."""

    provider: str
    options: dict[str, str] = field(factory=dict)
    secrets: dict[str, str] = field(factory=dict, repr=False)  # more options, never shown
    follow_cname: bool = False
    nameservers: tuple[str, ...] = ()  # "address[:port]" to ask instead of the host's resolvers
    propagation_s: float = 120  # the CA is asked after this time even if the record is not seen
    spread_s: float = 60  # a further wait, as in cert-manager: the CA may reach slower servers


@frozen
class Register:
    """Finds the key's account or creates it, and updates its email address."""

    account: Account


@frozen
class Registered:
    url: str
    thumbprint: str


@frozen
class Order:
    """Orders a certificate, and registers the account if that is needed."""

    account: Account
    csr: str  # PEM
    solvers: dict[str, Http01 | Dns01]  # for each name and address of the CSR, such as "*.a.org"
    preferred_chain: str = ""
    profile: str = ""
    replaces: str = ""  # PEM of the certificate that is renewed; CAs with ARI waive rate limits


@frozen
class Issued:
    chain: str  # PEM, the leaf first; it is for the CSR's key and names
    warnings: tuple[str, ...] = ()  # such as a TXT record that could not be removed


@frozen
class AskRenewal:
    """Asks when the CA wants a certificate to be renewed (ARI, RFC 9773)."""

    account: Account
    certificate: str  # PEM


@frozen
class Renewal:
    window: tuple[float, float] | None  # Unix times; None if the CA offers no ARI
    retry_after_s: float  # when to ask again: between a minute and a day


Request = Register | Order | AskRenewal
