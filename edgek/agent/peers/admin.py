"""Cluster administration on this node: tokens, joins, node removal, keys, members and voters.

This module implements `edgek init|token|join|members|node|keys|voters` and returns API documents.
The routes are in `edgek/server/native/cluster.py`, and the protocols are in this package.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from contextlib import suppress
from hashlib import sha256
from typing import Any, Protocol

import trio

from edgek import __version__
from edgek.agent.peers import imports, newcomer
from edgek.agent.peers.directory import MEMBER
from edgek.agent.peers.levels import recorded
from edgek.agent.peers.newcomer import Newcomer
from edgek.agent.peers.task import Peers
from edgek.api import levels
from edgek.api.meta import ObjectKey
from edgek.cluster.membership import Membership, Peer
from edgek.cluster.security import pending, tokens
from edgek.cluster.security.authority import Authority
from edgek.cluster.security.joining import network_of
from edgek.cluster.security.tokens import Token, join_address
from edgek.cluster.security.trust import Trust, chosen_address
from edgek.cluster.store.api import Delete, Document, Store, key_in
from edgek.config import Config
from edgek.errors import BadRequest, Compacted, Conflict, Forbidden, NotFound
from edgek.host.install import acceptance
from edgek.util.classes import Factory, define, evolve

log = logging.getLogger(__name__)

NODE = "Node"
NAMED_MAX = 5  # objects listed in an error message


class Voting(Protocol):
    """The fencing voters: `edgek.agent.leases.Leases`."""

    async def voters(self) -> dict[str, Any]: ...
    async def set_voters(self, names: Iterable[str], lease_s: float | None) -> dict[str, Any]: ...
    def removal_hint(self, name: str) -> str: ...
    async def replace_removed_voters(self, removed: str) -> None: ...


@define(eq=False, repr=False, slots=False)
class ClusterAdmin:
    """`restart` shuts the agent down so that its supervisor starts it again. It is called before
    the response to a join is sent, and must leave time for that."""

    _config: Config
    _trust: Trust
    _store: Store
    _membership: Membership
    _peers: Peers
    _voting: Voting
    _restart: Callable[[], None]
    _now: Callable[[], float]
    _joining: trio.Lock = Factory(trio.Lock)

    def describe(self) -> dict[str, Any]:
        """What `edgek init` shows."""
        return {
            "cluster": self._trust.cluster_id,
            "node": self._trust.node_name,
            "nodeID": self._trust.node_id,
            "publicKey": self._trust.key.public,
            "caFingerprint": self._trust.authority.fingerprint().hex(),
            "keyringVersion": self._trust.ring.version,
            "members": len(self._members()),
            "importing": (self._config.state_dir / pending.IMPORT_FILE).exists(),
            "version": __version__,
        }

    def user_objects(self) -> list[Document]:
        return imports.user_objects(self._store)

    def authority(self) -> Authority:
        return self._trust.authority

    def replace_authority(self, restored: Authority) -> bool:
        """Take over a backup's CA, so that its users' certificates stay valid. Return whether the
        agent restarts for that. The cluster id and gossip keys remain this host's own, so no host
        of the old cluster can connect."""
        restored.private_key()
        restored.fingerprint()
        if restored == self._trust.authority:
            return False
        self._trust.replace_authority(restored)
        self._restart()
        return True

    # --- tokens ------------------------------------------------------------------------------

    def create_token(self, ttl_s: int, uses: int) -> dict[str, Any]:
        """The token is shown only once. Raises Invalid, TooManyRequests or StoreUnavailable."""
        me = self._peers.me()
        if not me.address:
            raise Conflict(
                "create token: this host has no IP address that other hosts can reach",
                hint="connect it to a network",
            )
        record, secret = self._trust.tokens.issue(ttl_s=ttl_s, uses=uses, now=self._now())
        issuers = tuple(join_address(a, me.peer_port) for a in self._peers.addresses())
        token = Token(record.id, secret, self._trust.authority.fingerprint(), issuers)
        return {"token": tokens.encode(token), **self._token(record)}

    def list_tokens(self) -> dict[str, Any]:
        return {"tokens": [self._token(r) for r in self._trust.tokens.issued.records]}

    def revoke_token(self, id_: str) -> dict[str, Any]:
        """Raises NotFound or StoreUnavailable."""
        self._trust.tokens.revoke(id_)
        return {"id": id_, "state": "revoked"}

    def _token(self, record: tokens.TokenRecord) -> dict[str, Any]:
        now = self._now()
        return {
            "id": record.id,
            "state": record.state(now),
            "uses": record.uses,
            "usedBy": [use.node_name for use in record.used],
            "expiresInSeconds": max(0, int(record.expires_s - now)),
        }

    # --- joining -----------------------------------------------------------------------------

    async def join(self, text: str, mode: str, name: str = "") -> dict[str, Any]:
        """Joins the token's cluster durably and restarts the agent as a member. `mode` is "import",
        "discard", or "" to refuse if this host has objects. `name` is the new node name, or "" to
        keep it. If the token, the issuer or the disk causes an error, nothing has changed."""
        token = tokens.decode(text)
        if mode not in ("", "import", "discard"):
            raise BadRequest("join: mode must be import, discard or empty")
        if name not in ("", self._trust.node_name) and self._config.node_name_stated:
            raise Conflict(
                f"join as {name}: this host's settings set node_name to {self._trust.node_name}",
                hint="remove node_name from the settings, restart the agent, and join again",
            )
        if not acceptance.is_accepted():  # The members would count on a level that may not stay.
            raise Conflict(
                "join: `edgek install` has not accepted this version yet",
                hint="if it was interrupted, run `sudo edgek install`; then join again",
            )
        if self._joining.locked():
            raise Conflict("join: a join is already in progress", hint="see edgek members")
        async with self._joining:
            self._refuse_member(token, mode)
            held = imports.user_objects(self._store)
            if held and not mode:
                raise _holds_objects(held)
            if mode == "import":
                imports.refuse_during_restore(held)
                called = self._trust.node_name
                imports.save(self._config.state_dir, held, (called, name or called))
            else:
                imports.forget(self._config.state_dir)
            key = pending.next_key(self._config.state_dir)
            me = self._peers.me()
            node_ip = self._config.node_ip
            own = tuple(join_address(a, me.peer_port) for a in self._peers.interfaces())
            imported = held if mode == "import" else []
            level = max((levels.needed(doc["kind"], doc) for doc in imported), default=1)
            network, witness = network_of(self._config), self._config.witness
            open_ranges = self._config.open_ranges
            who = Newcomer(name or me.name, key, node_ip, network, witness, level, own, open_ranges)
            who = evolve(who, listener_key=me.public_key, peer_port=me.peer_port)
            welcome, local = await newcomer.ask(token, who)
            by_default = local == me.address and not chosen_address(self._config.state_dir)
            chosen = "" if node_ip or by_default else local
            pending.write(self._config.state_dir, who.name, key, welcome, chosen)
            log.info("join.agreed cluster=%s: starting again as its member", welcome.cluster_id)
            self._restart()
        return {
            "cluster": welcome.cluster_id,
            "node": who.name,
            "admittedBy": (welcome.member.get("spec") or {}).get("admittedBy", ""),
            "imported": len(imported),
            "discarded": len(held) if mode == "discard" else 0,
        }

    async def joined(self) -> None:
        """Waits until the cluster has several members and the join's import has finished."""
        while len(self._members()) < 2:
            with self._store.watch([MEMBER]) as watcher, suppress(Compacted):
                while len(self._members()) < 2:
                    await watcher.batch()
        await self._peers.imported.wait()

    def _refuse_member(self, token: Token, mode: str) -> None:
        """Refuses to join another cluster while this node is one of several members. The issuer
        checks a token of this cluster, because this node may not know that it was removed."""
        others = self._others()
        if token.fingerprint == self._trust.authority.fingerprint():
            if self._trust.tokens.issued.find(token.id) is not None:
                raise Forbidden(
                    "join: this host created that token",
                    hint="run edgek join on the host that you want to add",
                )
            if others and mode == "import":
                raise Forbidden(
                    "join: cannot import: this host's objects came from that same cluster, which "
                    "may have deleted some of them since",
                    hint="use --discard; the old store is kept as store.before-join",
                )
        elif others and not self._is_removed():
            raise Forbidden(
                f"join: this host already belongs to a cluster of {len(others) + 1} members",
                hint=f"run edgek node remove {self._trust.node_name} on another member; then stop "
                "the agent here, move its state directory away, and join again",
            )

    def _is_removed(self) -> bool:
        """The deletion of its Member may not have arrived before the others stopped replicating."""
        is_told = bool(self._membership.view.removed_by)
        return is_told or self._trust.node_name not in self._members()

    def _others(self) -> list[str]:
        return [name for name in self._members() if name != self._trust.node_name]

    def _members(self) -> dict[str, Document]:
        """By name, without those that are being removed."""
        return {
            doc["metadata"]["name"]: doc
            for doc in self._store.list(MEMBER).docs
            if not doc["metadata"].get("deletionTimestamp")
        }

    # --- members -----------------------------------------------------------------------------

    def members(self, monotonic: float) -> dict[str, Any]:
        """Lists members, including those that gossip has not seen and new ones whose Member has not
        replicated. Removed ones are omitted. `monotonic` is the time on the view's clock."""
        view = self._membership.view
        docs = self._members()
        rows = [
            _row(peer, docs.get(name), monotonic)
            for name, peer in view.peers.items()
            if name in docs or (peer.live and not self._peers.directory.is_deleted(name))
        ]
        rows += [_unheard(name, doc) for name, doc in docs.items() if name not in view.peers]
        rows.sort(key=lambda row: str(row["name"]))
        return {"me": view.me, "members": rows, "featureLevelInUse": self._store.level}

    async def remove_node(self, name: str, *, force: bool) -> dict[str, Any]:
        """Removes a node permanently: first its Member, then its Node, each synced. A repeated call
        finishes the removal. Raises NotFound, a store error, or, without `force`, Forbidden for
        this node or a voter that is needed."""
        if name == self._trust.node_name and not force:
            raise Forbidden(
                f"remove node {name}: a node cannot remove itself",
                hint="run this on another member, or use --force to remove this node permanently",
            )
        hint = "" if force else self._voting.removal_hint(name)
        if hint:
            raise Forbidden(f"remove node {name}: it is a fencing voter", hint=hint)
        node_key = ObjectKey(NODE, "", name)
        node = self._store.get(node_key)
        member = self._store.get(ObjectKey(MEMBER, "", name))
        if node is None and member is None:
            raise NotFound(f"remove node {name}: there is no such node", hint="see edgek members")
        pods = self._pods_on(name)
        if member is not None:
            await self._peers.roster.remove(name)
        if node is not None:
            await self._store.commit([Delete(node_key, uid=node["metadata"]["uid"])])
        await self._voting.replace_removed_voters(name)
        log.info("node.removed node=%s pods=%d", name, len(pods))
        bare = [named for named, owned in pods if not owned]
        return {
            "node": name,
            "live": self._membership.view.is_live(name),
            "pods": len(pods),
            "barePods": bare,
        }

    def _pods_on(self, node: str) -> list[tuple[str, bool]]:
        """Lists the node's pods as (namespace/name, whether a controller recreates it)."""
        found = []
        for doc in self._store.list("Pod").docs:
            meta = doc["metadata"]
            if (doc.get("spec") or {}).get("nodeName") == node:
                found.append(
                    (f"{meta['namespace']}/{meta['name']}", bool(meta.get("ownerReferences")))
                )
        return found

    # --- fencing voters ----------------------------------------------------------------------

    async def voters(self) -> dict[str, Any]:
        return await self._voting.voters()

    async def set_voters(self, names: Iterable[str], lease_s: float | None) -> dict[str, Any]:
        """Raises as `edgek.agent.leases.Leases.set_voters`."""
        return await self._voting.set_voters(names, lease_s)

    # --- keys --------------------------------------------------------------------------------

    def list_keys(self) -> dict[str, Any]:
        """Lists this node's gossip keys by digest. The keys themselves are never returned."""

        ring = self._trust.ring
        digests = [sha256(b"edgek key " + key).hexdigest()[:12] for key in ring.keys]
        return {
            "version": ring.version,
            "keys": [
                {"id": digest, "use": "seals" if n == 0 else "opens"}
                for n, digest in enumerate(digests)
            ],
        }

    async def rotate_keys(self) -> dict[str, Any]:
        """Raises as `Keys.rotate`."""
        return await self._peers.keys.rotate()


def _holds_objects(held: list[Document]) -> Conflict:
    names = ", ".join(str(key_in(doc)) for doc in held[:NAMED_MAX])
    more = f" and {len(held) - NAMED_MAX} more" if len(held) > NAMED_MAX else ""
    return Conflict(
        f"join: this host already has objects: {names}{more}",
        hint="use --import to copy them into the cluster, or --discard to drop them",
    )


RESTARTING = "restarting"  # alive, and its agent announced a restart
ADRIFT = "adrift"  # it responds, but its replication is stalled
INDIRECT = "indirect"  # reachable only through other hosts


def _state(peer: Peer) -> str:
    if peer.live and (peer.restarting or peer.adrift):
        return RESTARTING if peer.restarting else ADRIFT
    return INDIRECT if peer.live and peer.indirect else peer.state.value


def _row(peer: Peer, doc: Document | None, monotonic: float) -> dict[str, Any]:
    spec = (doc or {}).get("spec") or {}
    return {
        "name": peer.name,
        "nodeID": peer.node_id,
        "state": _state(peer),
        "address": peer.address,
        "gossipPort": peer.gossip_port,
        "peerPort": peer.peer_port,
        "incarnation": peer.incarnation,
        "rttSeconds": peer.rtt_s,
        "linkFaults": list(peer.link_fault.kinds) if peer.live and peer.link_fault else [],
        "sinceSeconds": max(0.0, monotonic - peer.since_s),
        "version": peer.version,
        "featureLevel": peer.level,
        "witness": peer.witness,
        "admittedBy": spec.get("admittedBy") or "",
    }


def _unheard(name: str, doc: Document) -> dict[str, Any]:
    """A member that gossip has not heard of since this agent started."""
    spec = doc.get("spec") or {}
    peer = Peer(name=name, node_id=str(spec.get("nodeID") or ""), level=recorded(doc))
    return {
        **_row(peer, doc, 0.0),
        "state": "unheard",
        "sinceSeconds": None,
        "witness": bool(spec.get("witness")),
    }
