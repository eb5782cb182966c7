"""What the proxy serves, whichever kind of object asked for it.

Every text in here is a user's text as it was written. Only `edgek.network.ingress` escapes it.
"""

from __future__ import annotations

from typing import Literal

from edgek.api.kinds.ingress_annotations import ClientRanges
from edgek.api.meta import ObjectKey
from edgek.util.classes import field, frozen

HTTP, HTTPS = 80, 443
Pairs = tuple[tuple[str, str], ...]


@frozen
class Problem:
    """Why a part of an object is not served. `port` is the affected port, 80 or 443."""

    reason: str  # one CamelCase word
    message: str
    remedy: str = ""
    port: int = HTTP
    about: ObjectKey | None = field(default=None, kw_only=True, eq=False)  # as in `Verdict`

    def __str__(self) -> str:
        return f"{self.message}; {self.remedy}" if self.remedy else self.message


@frozen
class BackendTls:
    """TLS towards a backend. Its certificate is checked only if there is an `authority`."""

    host: str = ""  # sent as SNI, and expected in the certificate
    authority: str = ""  # PEM, or "system" for the host's trusted roots


@frozen
class Backend:
    """One port of a Service. With neither `address` nor `endpoints`, its share of the requests
    gets `missing`."""

    namespace: str
    service: str
    port: int
    address: str = ""
    weight: int = 1
    http2: bool = False
    tls: BackendTls | None = None
    missing: int = 503
    # Without a cluster IP, it has addresses and ports. They are no part of its identity.
    endpoints: tuple[tuple[str, int], ...] | None = field(default=None, eq=False, repr=False)
    alias: tuple[str, int] | None = None  # the outside name and port, which each host resolves

    @property
    def is_direct(self) -> bool:
        return self.endpoints is not None


@frozen
class Match:
    """A Prefix matches whole path elements, and a Pattern is anchored at the path's start."""

    kind: Literal["Exact", "Prefix", "Pattern"] = "Prefix"
    path: str = "/"
    method: str = ""
    headers: Pairs = ()
    query: Pairs = ()

    @property
    def key(self) -> str:
        """The path, of which a Prefix ends in exactly one slash."""
        return f"{self.path.rstrip('/')}/" if self.kind == "Prefix" else self.path


@frozen
class NewPath:
    """Replaces the whole path, the prefix `old`, or a path that matches the pattern `old`.

    With a pattern, `new` can name its groups as $1 to $9.
    """

    kind: Literal["Whole", "Prefix", "Pattern"]
    new: str
    old: str = ""


@frozen
class Redirect:
    """Empty fields keep the request's values. `only_http` lets requests over HTTPS pass."""

    scheme: str = ""
    host: str = ""
    port: int = 0
    path: NewPath | None = None
    status: int = 302
    only_http: bool = False


@frozen
class Rewrite:
    host: str = ""
    path: NewPath | None = None


@frozen
class Headers:
    of: Literal["request", "response"]
    set: Pairs = ()
    add: Pairs = ()
    remove: tuple[str, ...] = ()


@frozen
class BodyLimit:
    size: int  # bytes


@frozen
class BasicLogin:
    users: Pairs = field(repr=False)  # (name, password hash)
    realm: str = ""
    remove_header: bool = False


@frozen
class ForwardLogin:
    """Asks `server` about each request. Only an answer of 2xx lets the request pass."""

    server: Backend
    host: str  # the Host header that the server gets
    path: str  # with its query
    identity: tuple[str, ...] = ()  # headers that are copied from the answer to the request
    sign_in: str = ""  # where a 401 sends the client; without it the client gets the answer


@frozen
class ErrorPage:
    """A page of `server` replaces those refusals of later forward logins that have a status."""

    server: Backend
    path: str  # with its query, and with {url}, {status} and {originalStatus}
    statuses: tuple[tuple[int, int], ...]  # ranges
    rewrites: tuple[tuple[int, int, int], ...] = ()  # ranges, each with the client's status


@frozen
class Refuse:
    """Answers every request with this status, because the route cannot be served as asked."""

    status: int


CLOSED = Refuse(403)  # for a restriction that cannot be enforced
ONLY_HTTPS = Redirect("https", status=308, only_http=True)
# `ClientRanges` is an allow-list of client addresses.
Login = BasicLogin | ForwardLogin | ErrorPage
Filter = ClientRanges | Login | Redirect | Rewrite | Headers | BodyLimit | Refuse


@frozen
class Route:
    """`host` is a name, "*.example.org", or "" for every name. `filters` run in their order.

    `to_https` says when plain HTTP is redirected before the filters run. Unlike ONLY_HTTPS, it
    restricts nobody: ACME's challenges pass, and so does any request that claims to be HTTPS."""

    source: ObjectKey
    host: str
    match: Match
    filters: tuple[Filter, ...] = ()
    backends: tuple[Backend, ...] = ()
    ports: tuple[int, ...] = (HTTP, HTTPS)
    subdomains: bool = False  # a wildcard covers any number of labels, not just one
    timeout_s: float | None = None  # for the backend's answer; 0 is no limit
    to_https: Literal["Never", "IfHostHasTls", "Always"] = "Never"

    @property
    def servers(self) -> tuple[Backend, ...]:
        """Its backends, and then its login servers."""
        asked = (step for step in self.filters if isinstance(step, ForwardLogin | ErrorPage))
        return (*self.backends, *(step.server for step in asked))

    @property
    def restricted(self) -> bool:
        """Whether it keeps some clients out, so that no other route may serve its requests."""
        guards = (ClientRanges, BasicLogin, ForwardLogin)
        return any(isinstance(f, guards) or f == CLOSED for f in self.filters)


@frozen
class Certificate:
    pem: str = field(repr=False)  # the chain and the private key
    hosts: tuple[str, ...] = ()  # empty for the default certificate


@frozen
class Challenge:
    """The proxy answers ACME's HTTP-01 challenges for `host` with the account's thumbprint."""

    host: str
    thumbprint: str


@frozen
class Routes:
    """Of the routes that match a request, the one with the most specific host wins, then the one
    with the most specific match, then the first.

    An Exact path comes first, then the longest Prefix or Pattern, then a match with a method, then
    the one with the most headers, then the one with the most query parameters. The length of a
    Prefix or Pattern is the number of its own characters.
    """

    routes: tuple[Route, ...] = ()
    certificates: tuple[Certificate, ...] = ()
    challenges: tuple[Challenge, ...] = ()
    tls_hosts: tuple[str, ...] = ()  # names and wildcards with TLS, even if no certificate is ready
