"""Completes an accepted join at the agent's next start, and tolerates a crash at any point.

A running agent never changes its own identity. It writes the new identity to `join.pending`,
atomically and synced, and exits. At the next start, `apply` runs these idempotent steps before any
state is read:

    1. Move `store` to store.before-join, replacing an earlier one, and remove fencing.record,
       which holds the old identity's votes.
    2. Write cluster/, ranges.json and node.key as agreed with the issuer.
    3. Write identity.json, which names the new cluster.
    4. Rename join.import.agreed to join.import.
    5. Remove join.key and then join.pending.

After a crash, `apply` starts again at step 1. It moves `store` only while identity.json still names
the old node key, so it never mistakes the new identity's store for the old one. The objects saved
by `--import` remain in `join.import` (see `edgek/agent/peers/imports.py`). That file appears only
in step 4, so the objects of a failed join are never imported.
"""

from __future__ import annotations

import base64
import json
import logging
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Any

from attrs import asdict

from edgek.cluster.security import authority, joining, keyring, nodekey, tokenfile, trust, wirekey
from edgek.cluster.security.joining import Welcome
from edgek.cluster.security.nodekey import Identity, NodeKey
from edgek.errors import BadRequest, EdgekError, Invalid, StoreUnavailable
from edgek.host.facts import ranges
from edgek.util import atomic, files

log = logging.getLogger(__name__)

FILE, FORMAT = "join.pending", 1
KEY_FILE = "join.key"  # the key to join with, reused if the join is retried
IMPORT_FILE, AGREED_FILE = "join.import", "join.import.agreed"
FENCING_FILE = "fencing.record"  # as in `fencing/disk.py`, which is loaded only where it is used
STORE, STORE_BEFORE = "store", "store.before-join"
FORMER_FILE, FORMER_MAX = "former.json", 16  # clusters this host was in; older ones are forgotten


def next_key(state_dir: Path) -> NodeKey:
    """Returns the key pair to join with, saved on disk so that a retried join uses the same key."""
    return nodekey.ensure(state_dir, KEY_FILE)


def write(
    state_dir: Path, node_name: str, key: NodeKey, welcome: Welcome, address: str = ""
) -> None:
    """Commits the join to disk. `address` is for `trust.choose_address`. Raises StoreUnavailable,
    in which case nothing has changed."""
    document = {
        "identity": asdict(
            Identity(welcome.cluster_id, nodekey.identity_of(key.public), node_name)
        ),
        "key": base64.b64encode(key.file).decode(),
        "address": address,
        **welcome.message(),
    }
    files.write_private(state_dir / FILE, files.dump(document, FORMAT))


def name(state_dir: Path) -> str:
    """The node name of a pending join, or "" if no join is pending."""
    try:
        found = json.loads((state_dir / FILE).read_bytes())
        return str(found["identity"]["node_name"])
    except OSError, ValueError, KeyError, TypeError:
        return ""


def apply(state_dir: Path, identity_format: int) -> bool:
    """Completes a pending join and returns whether there was one. Raises Invalid or
    StoreUnavailable, and can then be called again."""
    data = files.read_private(state_dir / FILE)
    if data is None:
        return False
    identity, key, welcome, address = _read(data, state_dir / FILE)
    try:
        old_cluster, old_key = _previous_identity(state_dir / "identity.json")
        if old_key != identity.node_key:
            _move_old_store(state_dir)
            files.remove(state_dir / FENCING_FILE)  # votes of another cluster's member
            files.remove(state_dir / wirekey.FILE)  # that member may still offer it
        _write_cluster(state_dir / trust.FOLDER, welcome, old_cluster)
        trust.choose_address(state_dir, address)
        ranges.save(state_dir, welcome.ranges)
        files.write_private(state_dir / nodekey.FILE, key.file)
        files.write_private(
            state_dir / "identity.json", files.dump(asdict(identity), identity_format)
        )
        schedule_import(state_dir)
        files.remove(state_dir / KEY_FILE)  # first, so that no later join reuses the key
        files.remove(state_dir / FILE)
    except OSError as error:
        raise StoreUnavailable(
            f"join cluster {welcome.cluster_id}: {error.strerror or error}",
            hint=f"make {state_dir} usable again; the join continues at the next start",
        ) from error
    log.info("join.applied cluster=%s node=%s", identity.cluster_id, identity.node_name)
    return True


def schedule_import(state_dir: Path) -> None:
    """Marks the objects saved for this join for import. Idempotent. Raises OSError."""
    with suppress(FileNotFoundError):  # Nothing was saved, or it is already renamed.
        (state_dir / AGREED_FILE).rename(state_dir / IMPORT_FILE)
        atomic.sync_directory(state_dir)


def _read(data: bytes, path: Path) -> tuple[Identity, NodeKey, Welcome, str]:
    try:
        found = files.load(data, FORMAT, str(path))
        identity = Identity(**{k: str(v) for k, v in found["identity"].items()})
        key = nodekey.parse(base64.b64decode(found["key"], validate=True), str(path))
        return identity, key, joining.read_welcome(found), str(found.get("address", ""))
    except (KeyError, TypeError, ValueError, AttributeError, BadRequest) as error:
        raise Invalid(
            f"read {path}: {error}",
            hint=f"remove {path} to cancel the join, then join again",
        ) from error


def _previous_identity(path: Path) -> tuple[str, str]:
    """Cluster id and node key; "" when there is no readable identity."""
    try:
        found = json.loads(path.read_bytes())
        return str(found["cluster_id"]), str(found["node_key"])
    except OSError, ValueError, KeyError, TypeError:
        return "", ""


def _move_old_store(state_dir: Path) -> None:
    store, before = state_dir / STORE, state_dir / STORE_BEFORE
    if not store.exists():
        return
    if before.exists():
        shutil.rmtree(before)
    store.rename(before)
    atomic.sync_directory(state_dir)


def _write_cluster(folder: Path, welcome: Welcome, old: str) -> None:
    if old and old != welcome.cluster_id:
        _remember_former(folder, old, now=welcome.cluster_id)
    files.remove(folder / tokenfile.FILE)  # of the old cluster
    files.remove(folder / trust.CERTIFICATE_FILE)
    authority.save(folder, authority.Authority(welcome.ca_certificate, welcome.ca_key))
    keyring.save(folder, keyring.read(dict(welcome.keyring)))
    trust.save_seeds(folder, welcome.peers)
    member = files.dump({"member": dict(welcome.member)}, FORMAT)
    files.write_private(folder / trust.MEMBER_FILE, member)


# --- clusters this host was in -----------------------------------------------------------------


def former_clusters(state_dir: Path) -> tuple[str, ...]:
    """The ids of the clusters that this host left by joining another, newest last. Containers with
    one of these ids belong to objects that the operator imported or discarded."""
    try:
        data = files.read_private(state_dir / trust.FOLDER / FORMER_FILE)
        found: Any = None if data is None else files.load(data, FORMAT, FORMER_FILE).get("clusters")
    except EdgekError as error:
        log.warning("former.unreadable error=%s", error)
        return ()
    return tuple(str(c) for c in found) if isinstance(found, list) else ()


def _remember_former(folder: Path, cluster_id: str, *, now: str) -> None:
    """Adds a former cluster, and removes the one that this host is joining (`now`)."""
    known = former_clusters(folder.parent)
    kept = [c for c in known if c not in (cluster_id, now)]
    wanted = [*kept, cluster_id][-FORMER_MAX:]
    if tuple(wanted) != known:
        files.write_private(folder / FORMER_FILE, files.dump({"clusters": wanted}, FORMAT))
