"""Turns a Secret into a password login, and a URL into a forward login. Pure.

A caller that gets a `Problem` keeps its route closed. No message quotes a password or a hash.
"""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from typing import Literal

from edgek.api.core import Secret, Service
from edgek.api.machinery.rules import show, subdomain_problem
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.routes import targets
from edgek.network.routes.model import (
    HTTP,
    HTTPS,
    Backend,
    BackendTls,
    BasicLogin,
    ForwardLogin,
    Pairs,
    Problem,
)
from edgek.util.safe_text import decoded, undecodable

INVALID = "LoginInvalid"
# The work of a hash is counted in rounds of bcrypt. The proxy's thread does nothing else while it
# checks a password, and it tries every hash once whenever it loads its configuration.
COST_MAX = 10
WORK_MAX = 32 << COST_MAX  # of one Secret
SHA_ROUNDS_PER_WORK = 100
IDENTITY_MAX = 50
VARIABLES = ("scheme", "host", "http_host", "request_method", "request_uri", "escaped_request_uri")

Form = Literal["auth-file", "auth-map", "traefik"]

# bcrypt, $5$ and $6$ are accepted, and so are the weak $1$ and {SHA}.
_HASH = re.compile(
    r"\$2[aby]\$(?P<cost>0[4-9]|[1-3]\d)\$[./\w]{53}|\{SHA\}[+/\w]{27}="
    r"|\$(?=5.*\$.{43}$|6.*\$.{86}$)[56]\$(rounds=(?P<rounds>[1-9]\d{3,8})\$)?[./\w]{1,16}\$[./\w]+"
    r"|\$1\$[./\w]{1,8}\$[./\w]{22}",
    re.ASCII,
)
_OCTET = r"(25[0-5]|(2[0-4]|1\d|[1-9]?)\d)"
_URL = re.compile(
    rf"(?P<scheme>https?)://(?P<host>({_OCTET}\.){{3}}{_OCTET}"
    r"|(?=[^/?]{1,253}([/?]|$))([a-z0-9][a-z0-9-]{0,62}\.)*[a-z][a-z0-9-]{0,62}\.?)"
    r"(?::(?P<port>[1-9]\d{0,4}))?(?P<path>[/?][!-\"$-~]{0,2000})?",
    re.ASCII | re.IGNORECASE,
)
_SERVICE = re.compile(r"(?P<name>[^.]+)(\.(?P<namespace>[^.]+)(\.svc(\..*)?)?)?")
_FRAMING = ("host", "connection", "content-length", "transfer-encoding", "upgrade")


# --- passwords -------------------------------------------------------------------------------


def basic(
    snapshot: Snapshot,
    namespace: str,
    name: str,
    form: Form,
    realm: str = "",
    remove_header: bool = False,
) -> BasicLogin | Problem:
    """`form` is ingress-nginx's `auth-secret-type`, or "traefik". `name` is that of a Secret in
    the route's `namespace`, which it may begin with.

    The lines are under the key `auth` or, for Traefik, under the Secret's only key. With
    `auth-map`, each user has a key. The type kubernetes.io/basic-auth works too."""
    name = name.removeprefix(f"{namespace}/")
    if "/" in name:
        message = f"the login's Secret {show(name)} is in another namespace"
        return Problem(INVALID, message, f"copy it to {namespace}")
    secret, key = snapshot.get(Secret, namespace, name), ObjectKey(Secret.KIND, namespace, name)
    if secret is None:
        word = "NAME" if subdomain_problem(name) else name
        remedy = f"create it: edgek create secret login {word} -n {namespace} --user USER"
        message = f"there is no Secret {show(name)} for the login"
        return Problem("SecretMissing", message, remedy, about=key)
    users, wrong = _users(secret.type, tuple(sorted(secret.data.items())), form)
    if wrong:
        message, _, remedy = wrong.rpartition("; ")
        return Problem(INVALID, f"Secret {name}: {message}", remedy, about=key)
    return BasicLogin(users, realm, remove_header)


@lru_cache(maxsize=64)
def _users(kind: str | None, encoded: Pairs, form: Form) -> tuple[Pairs, str]:
    """Return the users, or what is wrong."""
    data = {key: base64.b64decode(value) for key, value in encoded}
    try:
        if kind == "kubernetes.io/basic-auth" and data.get("password"):
            digest = hashlib.sha1(data["password"], usedforsecurity=False).digest()
            hashed = f"{{SHA}}{base64.b64encode(digest).decode()}"
            return _checked([("key username", _text(data.get("username", b"")), hashed)]), ""
        if form == "auth-map":
            return _checked((f"key {key}", key, _text(data[key])) for key in data), ""
        key = next(iter(data)) if form == "traefik" and len(data) == 1 else "auth"
        if key not in data:
            return (), "it has no key auth; put the lines that htpasswd prints under that key"
        return password_file(data[key]), ""
    except ValueError as error:
        return (), str(error)


def password_file(content: bytes) -> Pairs:
    """Return the (name, hash) of each user. Raises ValueError("what is wrong; the remedy")."""
    return _checked(_entries(_text(content)))


def _text(content: bytes) -> str:
    try:
        return decoded(content)
    except UnicodeDecodeError as error:
        raise ValueError(f"{undecodable(error)}; save the file as UTF-8") from None


def _entries(text: str) -> Iterator[tuple[str, str, str]]:
    for number, line in enumerate(map(str.strip, text.split("\n")), 1):
        if line and not line.startswith("#"):
            if ":" not in line:
                raise ValueError(f"line {number} is not NAME:HASH; correct or remove it")
            name, hashed, *_comment = line.split(":")
            yield f"line {number}", name, hashed


def _checked(entries: Iterable[tuple[str, str, str]]) -> Pairs:
    users: dict[str, str] = {}
    total = 0
    for place, *fields in entries:
        name, hashed = (field.strip() for field in fields)
        if not (0 < len(name) < 256 and name.isprintable()) or ":" in name:
            raise ValueError(f"{place} has no valid user name; use up to 255 visible characters")
        total += _work(f"{place} (user {show(name)})", hashed)
        if users.setdefault(name, hashed) != hashed:
            raise ValueError(f"{place} gives {show(name)} a second password; remove one of them")
    if not users:
        raise ValueError("it has no user; add one with `htpasswd -nB USER`")
    if total > WORK_MAX:
        raise ValueError("its hashes take too long to load; use fewer users, or a lower cost")
    return tuple(users.items())


def _work(place: str, hashed: str) -> int:
    remedy = "hash the password with `htpasswd -nB USER`"
    if hashed.startswith("$apr1$"):
        raise ValueError(f"{place} has an apr1 hash, which HAProxy cannot check; {remedy}")
    if "$$" in hashed:
        raise ValueError(f"{place} has $$, which only Compose files need; write $ once")
    if (found := _HASH.fullmatch(hashed)) is None:
        raise ValueError(f"{place} has no whole bcrypt, SHA-2, SHA-1 or MD5 hash; {remedy}")
    rounds = int(found["rounds"] or 3200)
    work = 1 << int(found["cost"]) if found["cost"] else rounds // SHA_ROUNDS_PER_WORK
    if work > 1 << COST_MAX:
        limit = f"bcrypt's cost {COST_MAX} or {SHA_ROUNDS_PER_WORK << COST_MAX} rounds"
        raise ValueError(f"{place} has a hash above {limit}, which would stall the proxy; {remedy}")
    return work


# --- login servers ---------------------------------------------------------------------------


def forward(
    snapshot: Snapshot,
    namespace: str,
    url: str,
    identity: Iterable[str] = (),
    sign_in: str = "",
    host: str = "",
    authority: str | None = None,
) -> ForwardLogin | Problem:
    """`host` is the route's, and stands for `$host` as the server's name. `authority` is that of
    `BackendTls`; by default only a server outside the cluster has its certificate checked."""
    url = re.sub(r"^(https?://)\$(http_)?host\b", lambda m: f"{m[1]}{host}.", url.strip())
    identity = tuple(filter(None, (name.strip() for name in identity)))
    sign_in = sign_in.strip()
    parts = _URL.fullmatch(url)
    if parts is None or int(parts["port"] or 0) > 65535:
        remedy = "write http://SERVICE.NAMESPACE.svc:PORT/PATH, or https://NAME/PATH"
        return Problem(INVALID, "the login server's URL is not valid", remedy)
    path = "/" + (parts["path"] or "").removeprefix("/")
    if problem := _unusable(path, sign_in, identity):
        return problem
    name, secure = parts["host"].lower(), parts["scheme"].lower() == "https"
    port = int(parts["port"] or (HTTPS if secure else HTTP))
    key = service_of(url, namespace)
    if authority is None:
        authority = "" if key else "system"
    tls = BackendTls(name.rstrip("."), authority) if secure else None
    server: Backend | Problem = Backend("", "", port, name.rstrip("."), tls=tls)
    if key is not None:
        server = _located(Backend(key.namespace, key.name, port, tls=tls), key, snapshot)
    if isinstance(server, Problem):
        return server
    if sign_in and not re.search(r"[?&]rd=", sign_in):  # as ingress-nginx does
        sign_in += f"{'&' if '?' in sign_in else '?'}rd=$scheme://$http_host$escaped_request_uri"
    header = name.rstrip(".") + (f":{port}" if parts["port"] else "")
    return ForwardLogin(server, header, path, identity, sign_in)


def service_of(url: str, namespace: str) -> ObjectKey | None:
    """Return the Service that a login server's URL names. A name of two labels always counts as
    one, so that a missing Service never sends cookies to a public host of that name."""
    parts = _URL.fullmatch(url.strip())
    found = parts and _SERVICE.fullmatch(parts["host"].lower())
    return found and ObjectKey(Service.KIND, found["namespace"] or namespace, found["name"])


def power(url: str, namespace: str, granted: Callable[[ObjectKey], bool]) -> str:
    """Return why only an administrator may name this login server, or "". `granted` tells whether
    a ReferenceGrant lets the object refer to a Service of another namespace. An address outside
    the cluster is for administrators, because the proxy has the host's network."""
    key = service_of(url, namespace)
    if key is None:
        return "it makes the proxy connect to an address that is no Service"
    if key.namespace != namespace and not granted(key):
        return f"no ReferenceGrant in {key.namespace} allows the Service {key.name} as login server"
    return ""


def _located(server: Backend, key: ObjectKey, snapshot: Snapshot) -> Backend | Problem:
    service = snapshot.get(Service, key.namespace, key.name)
    title = f"Service {key.name} in {key.namespace}"
    if service is None:
        remedy = "create it, or correct the login server's URL"
        return Problem("ServiceMissing", f"there is no {title} for the login", remedy)
    for port in service.spec.ports:
        if port.port == server.port and (port.protocol or "TCP") == "TCP":
            return targets.refusal(service) or targets.located(server, service, port, snapshot)
    remedy = "write one of its ports in the login server's URL"
    return Problem("PortMissing", f"the login's {title} has no TCP port {server.port}", remedy)


def _unusable(path: str, sign_in: str, identity: tuple[str, ...]) -> Problem | None:
    if not re.fullmatch(r"((https?://|/)[!-~]{1,2000})?", sign_in):
        return Problem(INVALID, "the sign-in URL is not valid", "write https://NAME/PATH")
    for name in re.findall(r"\$(\w*)", f"{path} {sign_in}"):
        if name not in VARIABLES:
            message = f"a URL of the login has the variable {show('$' + name)}"
            return Problem(INVALID, message, f"use only ${', $'.join(VARIABLES)}")
    for name in identity:
        if not re.fullmatch(r"[\w-]{1,100}", name, re.ASCII) or name.lower() in _FRAMING:
            return Problem(INVALID, f"the login cannot set the header {show(name)}", "remove it")
    if len(identity) > IDENTITY_MAX:
        return Problem(INVALID, f"the login sets over {IDENTITY_MAX} headers", "name fewer")
    return None
