"""Checks a peer's certificate against the Members in the store and returns a `PeerIdentity`. Pure.

OpenSSL has already verified the CA's signature and that the peer holds the key. The rules are:

    different cluster id                refused
    this node is still joining          only the members that the issuer named are accepted,
                                        because the store may not show a removal yet
    Member with this name, id and key   accepted even if expired, because the host may have been
                                        off for a month or have booted with its clock in 1970
    Member with this name, another key  refused, because two hosts have the same name
    Member was removed                  refused
    unknown name                        accepted while the certificate is valid, because the host
                                        was just admitted elsewhere and will replicate its Member

Deleting a Member therefore revokes its certificate, from the moment the deletion starts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from edgek.api.meta import ObjectKey
from edgek.cluster.membership import Peer
from edgek.cluster.security.certificates import Certified
from edgek.cluster.store.api import Store
from edgek.errors import PeerRefused, Removed
from edgek.util.classes import frozen

MEMBER = "Member"


@frozen
class PeerIdentity:
    """The peer of a mutual TLS stream. During a join, only `remote` is set."""

    name: str = ""
    node_id: str = ""
    public_key: str = ""
    remote: str = ""  # the source IP address, which does not prove identity


@frozen
class Pin:
    """The name, node id and public key that a Member pins."""

    name: str
    node_id: str
    public_key: str


@frozen
class Directory:
    """Looks up members in the store's Member objects.

    Until these have replicated, `known` supplies the peers that the issuer named, so that a new
    node with a wrong clock can still authenticate them. While the node `is_joining`, only those
    count. Its store then replays history, in which a removed host is unknown or still a member.
    """

    _store: Store
    _known: Callable[[], Iterable[Pin]] = tuple
    _is_joining: Callable[[], bool] = bool

    def pin(self, name: str) -> Pin | None:
        """The pin of the current Member with that name."""
        doc = self._store.get(ObjectKey(MEMBER, "", name))
        if self._is_joining() or (doc is None and not self.is_deleted(name)):
            named = next((p for p in self._named() if p.name == name), None)
            if named is not None or self._is_joining():
                return named
        if doc is None or doc["metadata"].get("deletionTimestamp"):
            return None
        spec = doc.get("spec") or {}
        return Pin(name, str(spec.get("nodeID") or ""), str(spec.get("publicKey") or ""))

    def must_wait(self, node_id: str) -> bool:
        """Whether that node is refused until this one has joined and can tell if it is a member."""
        return self._is_joining() and all(p.node_id != node_id for p in self._named())

    def dialable(self, peers: Iterable[Peer]) -> list[Peer]:
        """The peers that need not wait. A joining node must find its neighbours among them."""
        if not self._is_joining():
            return list(peers)
        named = {p.node_id for p in self._named()}
        return [peer for peer in peers if peer.node_id in named]

    def _named(self) -> list[Pin]:
        """A peer that was saved without a key was only heard of in gossip."""
        return [p for p in self._known() if p.public_key]

    def is_deleted(self, name: str) -> bool:
        """Whether a Member of that name was removed and has not been recreated."""
        key = ObjectKey(MEMBER, "", name)
        return self._store.get(key) is not None or self._store.is_deleted(key)


def authenticate(
    cert: Certified, directory: Directory, *, cluster_id: str, now: float, remote: str = ""
) -> PeerIdentity:
    """Returns the peer's identity, or raises PeerRefused with the cause and a remedy."""
    if cert.cluster_id != cluster_id:
        raise PeerRefused(
            f"talk to {cert.name}: it belongs to cluster {cert.cluster_id}, not to {cluster_id}",
            hint="clusters cannot be merged; to move a host, run edgek join on it",
        )
    if directory.must_wait(cert.node_id):
        raise PeerRefused(
            f"talk to {cert.name}: a host that is still copying the cluster's objects talks only "
            "to the members that it was told of",
            hint="wait until it has caught up; if those members are gone for good, run edgek node "
            "remove for the new host, then edgek join on it",
        )
    pin = directory.pin(cert.name)
    if pin is None:
        _check_unknown(cert, directory, now)
    elif (pin.node_id, pin.public_key) != (cert.node_id, cert.public_key):
        raise Removed(
            f"talk to {cert.name}: its key does not match the member with that name",
            hint="two hosts have the same name, or the host was reinstalled; run edgek node "
            f"remove {cert.name}, then edgek join on it",
        )
    return PeerIdentity(cert.name, cert.node_id, cert.public_key, remote)


def _check_unknown(cert: Certified, directory: Directory, now: float) -> None:
    if directory.is_deleted(cert.name):
        raise Removed(
            f"talk to {cert.name}: it was removed from this cluster",
            hint="to add it again, run edgek token create on a member, then edgek join on it",
        )
    if not cert.valid_at(now):
        raise PeerRefused(
            f"talk to {cert.name}: it is not a known member, and its certificate has expired or "
            "is not valid yet",
            hint="check the clocks of both hosts; if it has just joined, try again shortly",
        )
