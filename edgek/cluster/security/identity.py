"""This host's permanent identity: the cluster id and node key, created at first start and saved.

A node stays the same when its IP address, hostname or interface changes. Its identity is a key pair
(`security/nodekey.py`), and `node_key` is the key's digest, so no node can take another's id. A
state directory from a release without key pairs keeps its random id and gains a key. The node name
is also recorded, because objects are bound to it. A renamed host keeps its node name, and a
different name in the settings is refused with a hint, because it would orphan the node's pods.
"""

from __future__ import annotations

import json
import os
import uuid
from pathlib import Path

from attrs import asdict

from edgek.cluster.security import nodekey, pending
from edgek.cluster.security.nodekey import Identity
from edgek.errors import Invalid, StoreUnavailable
from edgek.util.files import write_private

_FORMAT = 1


def ensure(state_dir: Path, node_name: str) -> Identity:
    """The identity on disk, or a new one written (synced) before it is returned. A join that the
    last run agreed to is finished first (`security/pending.py`).

    Raises StoreUnavailable when the directory cannot be used, Invalid when what is there is
    not ours or names another node.
    """
    path = state_dir / "identity.json"
    me = os.geteuid()
    try:
        state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        owner = state_dir.stat().st_uid
        if owner == me and (state_dir / pending.FILE).exists():
            pending.apply(state_dir, _FORMAT)
        raw = path.read_bytes() if path.exists() else None
    except (FileExistsError, NotADirectoryError) as error:
        raise StoreUnavailable(
            f"open state directory {state_dir}: not a directory",
            hint="a file has that name: rename it, or choose another --state-dir",
        ) from error
    except OSError as error:
        raise StoreUnavailable(
            f"open state directory {state_dir}: {error.strerror}",
            hint=f"it must belong to uid {me}, which edgek runs as: chown {me} {state_dir}",
        ) from error
    if owner != me:
        raise StoreUnavailable(
            f"open state directory {state_dir}: it belongs to uid {owner}, edgek runs as {me}",
            hint=f"chown -R --from={owner} {me} {state_dir}, or choose another --state-dir",
        )
    if raw is None:
        _refuse_if_lost(path, node_name)
        key = nodekey.ensure(state_dir)
        return _create(path, node_name, nodekey.identity_of(key.public))
    return _read(path, raw, node_name)


def is_new(state_dir: Path) -> bool:
    """Whether the next start creates a cluster."""
    names = ("identity.json", pending.STORE, pending.FILE)
    return not any(os.path.lexists(state_dir / name) for name in names)


def recorded_name(state_dir: Path) -> str:
    """The saved node name, or that of a pending join. Returns "" if there is none or it cannot be
    read; `ensure` reports the cause."""
    if joined := pending.name(state_dir):
        return joined
    try:
        found = json.loads((state_dir / "identity.json").read_bytes())
        name = found.get("node_name") if isinstance(found, dict) else None
    except OSError, ValueError:
        return ""
    return name if isinstance(name, str) else ""


def _refuse_if_lost(path: Path, node_name: str) -> None:
    """A new identity could never open a store that is already there, so none is made."""
    from edgek.cluster.store.disk.lmdb import owner_of

    if (owner := owner_of(path.parent)) is None:
        return
    content = json.dumps({"format": _FORMAT, **asdict(Identity(*owner, node_name))})
    raise StoreUnavailable(
        f"open state directory {path.parent}: it has a store, but {path.name} is missing",
        hint=f"keep the store; restore {path.name}, node.key and cluster/ from the same backup "
        f"(see `edgek help troubleshooting`). If there is no copy, write this into {path}, with "
        f"the name that the node had: {content}",
    )


def _create(path: Path, node_name: str, node_key: str) -> Identity:
    made = Identity(str(uuid.uuid4()), node_key, node_name)
    write_private(path, json.dumps({"format": _FORMAT, **asdict(made)}).encode())
    return made


def _read(path: Path, raw: bytes, node_name: str) -> Identity:
    try:
        fields = json.loads(raw)
        if fields.pop("format") != _FORMAT:
            raise ValueError("written by a newer edgek")
        found = Identity(**fields)
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise Invalid(
            f"read {path}: {error}",
            hint="restore the file from a backup; the store cannot be opened without it",
        ) from error
    if found.node_name != node_name:
        raise Invalid(
            f'start node "{node_name}": this state directory belongs to node "{found.node_name}"',
            hint=f"start with --node-name {found.node_name}, or use another --state-dir",
        )
    return found
