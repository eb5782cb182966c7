"""Loads this node's keys and membership files into one object at startup.

The node key and the key ring are read at startup, without loading `cryptography` if they exist. The
CA is loaded on first use, so a node without peers never creates one and starts faster.

    state_dir/node.key             this node's key pair
    state_dir/cluster/ca.key       the CA's private key (authority.py explains the risks)
    state_dir/cluster/ca.crt       the CA's certificate
    state_dir/cluster/keyring.json gossip keys
    state_dir/cluster/tokens.json  join tokens issued by this node
    state_dir/cluster/peers.json   the other members and their last known addresses
    state_dir/cluster/member.json  this node's admission record; absent on the cluster's first node
    state_dir/cluster/address.json the address that a join chose instead of the default route's
    state_dir/cluster/node.crt     this node's certificate, renewed at half of its lifetime
    state_dir/cluster/api.*        the certificate and key of the API's TLS port
    state_dir/cluster/logins/      the dashboard's lasting logins on this node
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from ipaddress import IPv4Address
from pathlib import Path

from edgek.cluster.security import authority, certificates, keyring, nodekey
from edgek.cluster.security.authority import Authority
from edgek.cluster.security.joining import PEERS_MAX, Seed, read_seed
from edgek.cluster.security.keyring import KeyRing
from edgek.cluster.security.nodekey import Identity, NodeKey
from edgek.cluster.security.tokenfile import TokenFile
from edgek.cluster.store.layout import node_id
from edgek.errors import BadRequest, EdgekError, Invalid
from edgek.util import files

FOLDER = "cluster"
PEERS_FILE, PEERS_FORMAT = "peers.json", 1
MEMBER_FILE = "member.json"
ADDRESS_FILE, ADDRESS_FORMAT = "address.json", 1
CERTIFICATE_FILE = "node.crt"


class Trust:
    """This node's keys and membership. Raises Invalid or StoreUnavailable for unusable files."""

    def __init__(self, state_dir: Path, who: Identity) -> None:
        self.folder = state_dir / FOLDER
        self.key_path = state_dir / nodekey.FILE
        self.certificate_path = self.folder / CERTIFICATE_FILE
        self.cluster_id = who.cluster_id
        self.node_name = who.node_name
        self.node_id = node_id(who.node_key)
        if not self.key_path.exists() and not self.founder:
            raise Invalid(
                f"read {self.key_path}: this node's key is missing, and other members require it",
                hint="restore the file from a backup (see `edgek help troubleshooting`)",
            )
        self.key: NodeKey = nodekey.ensure(state_dir)
        self.tokens = TokenFile(self.folder)
        self._ring = keyring.ensure(self.folder)
        self._ring_listeners: list[Callable[[KeyRing], None]] = []
        self._authority: Authority | None = None

    @property
    def founder(self) -> bool:
        """Whether this node created the cluster and may write its own Member, owning all addresses.

        A node that joined waits for its Member to replicate. So does a founder that has an empty
        store but knows of peers, because they own most of the addresses by now.
        """
        return not (self.folder / MEMBER_FILE).exists() and not self.seeds()

    @property
    def ca_path(self) -> Path:
        return self.folder / authority.CERTIFICATE_FILE

    @property
    def authority(self) -> Authority:
        if self._authority is None:
            authority.ensure(self.folder, self.cluster_id)
            self._authority = authority.load(self.folder)
        return self._authority

    def replace_authority(self, other: Authority) -> None:
        """A crash leaves a key without a certificate at worst, and `authority` then makes one."""
        for path in (self.certificate_path, self.ca_path):
            files.remove(path)
        authority.save(self.folder, other)

    def issue_certificate(self, now: float) -> certificates.Certified:
        """Issues this node's certificate and writes it to `certificate_path`. The file is not
        synced, because a lost certificate is issued again."""
        from cryptography import x509
        from cryptography.hazmat.primitives.serialization import Encoding

        pem = certificates.issue(
            self.authority,
            cluster_id=self.cluster_id,
            node_id=self.node_id,
            name=self.node_name,
            public_key=self.key.public,
            now=now,
        )
        files.write_private(self.certificate_path, pem, synced=False)
        return certificates.read(x509.load_pem_x509_certificate(pem).public_bytes(Encoding.DER))

    # --- gossip keys -------------------------------------------------------------------------

    @property
    def ring(self) -> KeyRing:
        return self._ring

    def listen_ring(self, listener: Callable[[KeyRing], None]) -> None:
        """`listener(ring)` after every change; gossip's `replace_keyring`."""
        self._ring_listeners.append(listener)

    def merge_ring(self, ring: KeyRing) -> KeyRing:
        """Merges `ring` into ours (see keyring.merged), saves the result and starts using it.
        Raises StoreUnavailable, in which case our ring is unchanged."""
        ours = keyring.merged(self._ring, ring)
        if ours != self._ring:
            keyring.save(self.folder, ours)
            self._ring = ours
            for listener in self._ring_listeners:
                listener(ours)
        return ours

    # --- peers -------------------------------------------------------------------------------

    def seeds(self) -> tuple[Seed, ...]:
        """The saved peer addresses. An unreadable file counts as empty; they can be relearned."""
        path = self.folder / PEERS_FILE
        data = files.read_private(path)
        if data is None:
            return ()
        try:
            found = files.load(data, PEERS_FORMAT, str(path)).get("peers")
            return tuple(read_seed(p) for p in found) if isinstance(found, list) else ()
        except Invalid, BadRequest:
            return ()

    def save_seeds(self, seeds: Iterable[Seed]) -> None:
        """Writes only what differs, so that an idle cluster writes nothing."""
        wanted = tuple(sorted(seeds, key=lambda s: s.name))[:PEERS_MAX]
        if wanted != self.seeds():
            save_seeds(self.folder, wanted)


def save_seeds(folder: Path, seeds: Iterable[Seed]) -> None:
    document = {"peers": [s.document() for s in seeds]}
    files.write_private(folder / PEERS_FILE, files.dump(document, PEERS_FORMAT))


def chosen_address(state_dir: Path) -> str:
    return chosen_network(state_dir)[0]


def chosen_network(state_dir: Path) -> tuple[str, str]:
    """The address that a join chose for this host and the VPN device that had it, each or "". An
    unreadable file counts as none."""
    try:
        data = files.read_private(state_dir / FOLDER / ADDRESS_FILE)
        if data is None:
            return "", ""
        saved = files.load(data, ADDRESS_FORMAT, ADDRESS_FILE)
        return str(IPv4Address(saved.get("address"))), str(saved.get("vpn", ""))
    except EdgekError, ValueError:
        return "", ""


def choose_address(state_dir: Path, address: str, vpn: str = "") -> None:
    """Saves the choice; "" leaves it to the default route again. Raises StoreUnavailable."""
    path = state_dir / FOLDER / ADDRESS_FILE
    if address:
        files.write_private(path, files.dump({"address": address, "vpn": vpn}, ADDRESS_FORMAT))
    else:
        files.remove(path)
