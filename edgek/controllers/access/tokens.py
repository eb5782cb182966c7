"""Issues and verifies ServiceAccount tokens: JWTs with Kubernetes' claims.

Each node signs with its own Ed25519 key and names itself as `kid`. Any node verifies a token with
the public key in that Member, so there is no shared signing key, and removing a node revokes every
token that it has signed or could sign. Nothing about a token is stored.

Sources: RFC 7519, RFC 8037; "Managing Service Accounts" in the Kubernetes documentation.
"""

from __future__ import annotations

import base64
import re
import uuid
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import orjson

from edgek.api.machinery import times
from edgek.api.machinery.rules import subdomain_problem
from edgek.api.meta import ObjectKey
from edgek.api.podspec.spec import DEFAULT_ACCOUNT
from edgek.cluster.security import nodekey
from edgek.cluster.store.api import Store
from edgek.controllers.access.principal import AUTHENTICATED, Principal
from edgek.errors import Unauthorized
from edgek.util.classes import frozen

ISSUER = "https://kubernetes.default.svc.cluster.local"  # It is also the API's audience.
SKEW_S = 300  # how far the issuer's clock may be ahead of the verifier's
# A pod's token ends this long after its grace period, even if the pod is still stored.
DELETION_S = 60
BOUND_KINDS = {"Pod": "pod", "Secret": "secret"}  # kind -> claim
_ALGORITHM = "EdDSA"
_PRIVATE = "kubernetes.io"
_FORM = re.compile(r"([\w-]{1,1024})\.([\w-]{1,16384})\.([\w-]{86})", re.ASCII)


@frozen
class Signer:
    node: str
    key: nodekey.NodeKey


@frozen
class Verified:
    principal: Principal
    audiences: tuple[str, ...]  # those that were asked for and that the token has


def account_uid(store: Store, namespace: str, name: str) -> str | None:
    """Return the uid of a ServiceAccount, or None if there is none or it is being deleted.

    The uid of `default` follows from its namespace, so that storing it revokes no token."""
    if name == DEFAULT_ACCOUNT:
        home = store.get(ObjectKey("Namespace", "", namespace))
        return str(uuid.uuid5(uuid.NAMESPACE_OID, home["metadata"]["uid"])) if home else None
    found = store.get(ObjectKey("ServiceAccount", namespace, name))
    if found is None or found["metadata"].get("deletionTimestamp"):
        return None
    return str(found["metadata"]["uid"])


def issue(
    signer: Signer,
    account: ObjectKey,
    uid: str,
    *,
    now: float,
    lifetime_s: int,
    audiences: Sequence[str] = (),
    bound: tuple[ObjectKey, str] | None = None,
) -> str:
    """Return a token for the account with that uid. `bound` is the key and uid of a Pod or Secret
    with which the token ends."""
    private: dict[str, Any] = {
        "namespace": account.namespace,
        "serviceaccount": {"name": account.name, "uid": uid},
    }
    if bound is not None:
        private[BOUND_KINDS[bound[0].kind]] = {"name": bound[0].name, "uid": bound[1]}
    claims = {
        "iss": ISSUER,
        "sub": f"system:serviceaccount:{account.namespace}:{account.name}",
        "aud": list(audiences or (ISSUER,)),
        "iat": int(now),
        "nbf": int(now),
        "exp": int(now) + lifetime_s,
        _PRIVATE: private,
    }
    header = {"alg": _ALGORITHM, "kid": signer.node}
    signed = b".".join(_encode(orjson.dumps(part)) for part in (header, claims))
    return (signed + b"." + _encode(nodekey.sign(signer.key, signed))).decode()


def authenticate(token: str, store: Store, now: Callable[[], float]) -> Principal:
    """Return the ServiceAccount behind a bearer token. Raises Unauthorized with the reason."""
    return verify(token, store, now, (ISSUER,)).principal


def verify(
    token: str, store: Store, now: Callable[[], float], audiences: Sequence[str]
) -> Verified:
    """Like `authenticate`, for a token that must have one of these audiences."""
    node, key, claims = _signed_claims(token, store)
    shared = tuple(audience for audience in audiences if audience in claims["aud"])
    if not shared:
        raise _refused("it is meant for another audience")
    if problem := _problem(claims, store, now()):
        raise _refused(problem)

    def valid() -> bool:
        return _key_of(node, store) == key and not _problem(claims, store, now())

    private = claims[_PRIVATE]
    groups = ("system:serviceaccounts", f"system:serviceaccounts:{private['namespace']}")
    uid = private["serviceaccount"]["uid"]
    return Verified(Principal(claims["sub"], (*groups, AUTHENTICATED), uid, valid), shared)


def _signed_claims(token: str, store: Store) -> tuple[str, str, Mapping[str, Any]]:
    """Return the signing node, its key and the claims, which are read only if they are signed."""
    parts = _FORM.fullmatch(token)
    try:
        header = orjson.loads(_decode(parts[1])) if parts else None
    except ValueError:
        header = None
    if parts is None or not isinstance(header, dict) or header.get("alg") != _ALGORITHM:
        raise _refused("it is not a ServiceAccount token of an edgek cluster")
    node = header.get("kid")
    key = _key_of(node, store) if isinstance(node, str) and not subdomain_problem(node) else ""
    signed = f"{parts[1]}.{parts[2]}".encode()
    if not key or not nodekey.signed(key, signed, _decode(parts[3])):
        raise _refused("it was not signed by a current member of this cluster")
    return str(node), key, orjson.loads(_decode(parts[2]))


def _problem(claims: Mapping[str, Any], store: Store, now: float) -> str:
    if now >= claims["exp"]:
        return "it has expired"
    if now < claims["nbf"] - SKEW_S:
        return "it is not valid yet; check the clocks of this node and the one that issued it"
    private = claims[_PRIVATE]
    namespace, account = private["namespace"], private["serviceaccount"]
    if account_uid(store, namespace, account["name"]) != account["uid"]:
        return f"its ServiceAccount {namespace}/{account['name']} was deleted"
    for kind, claim in BOUND_KINDS.items():
        if bound := private.get(claim):
            found = store.get(ObjectKey(kind, namespace, bound["name"]))
            if found is None or found["metadata"]["uid"] != bound["uid"] or _overdue(found, now):
                return f"its {kind} {namespace}/{bound['name']} was deleted"
    return ""


def _overdue(doc: Mapping[str, Any], now: float) -> bool:
    due = doc["metadata"].get("deletionTimestamp")
    return bool(due) and now > times.from_wire(str(due)).timestamp() + DELETION_S


def _key_of(node: str, store: Store) -> str:
    """Return a member's public key, or "" from the moment that its removal starts."""
    member = store.get(ObjectKey("Member", "", node))
    if member is None or member["metadata"].get("deletionTimestamp"):
        return ""
    return str((member.get("spec") or {}).get("publicKey") or "")


def _refused(reason: str) -> Unauthorized:
    return Unauthorized(f"check bearer token: {reason}")


def _encode(data: bytes) -> bytes:
    return base64.urlsafe_b64encode(data).rstrip(b"=")


def _decode(text: str) -> bytes:
    return base64.urlsafe_b64decode(text + "==")
