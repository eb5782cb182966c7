"""The files that identify a copied state directory. `gossip/clones.py` detects the copy.

place.json       The address that this host had as a member. It identifies a copy that starts
                 at another address, regardless of which process is older.
RUNS-TWICE.txt   A notice that this directory is a copy of a running node's, with instructions.
                 While it exists, the agent refuses to start, with an exit code that tells
                 systemd and edgek.supervise not to restart it.
"""

from __future__ import annotations

import json
import logging
from pathlib import Path

from edgek.errors import Cloned, EdgekError
from edgek.util.files import read_private, write_private

log = logging.getLogger(__name__)

PLACE, REFUSED = "place.json", "RUNS-TWICE.txt"
# An address is recorded only after this host has used it as a member for this long, by which time
# a copy has been detected and has stopped. A larger value lengthens the period in which a host that
# moved is mistaken for the copy if a copy runs at its old address.
SETTLED_S = 60.0
FORMAT = 1


def is_elsewhere(state_dir: Path, address: str) -> bool:
    """Whether another address is recorded, which means that the directory was moved or copied."""
    try:
        found = read_private(state_dir / PLACE)
        saved = json.loads(found) if found else {}
        known = saved.get("address", "") if isinstance(saved, dict) else ""
    except (EdgekError, ValueError) as error:
        log.warning("place.unreadable error=%s", error)
        return False
    return bool(known and address) and known != address


def note_place(state_dir: Path, address: str) -> None:
    """Records this member's address, unless it is unchanged."""
    data = json.dumps({"format": FORMAT, "address": address}).encode()
    try:
        if read_private(state_dir / PLACE) != data:
            write_private(state_dir / PLACE, data)
    except EdgekError as error:
        log.warning("place.not_kept error=%s", error)


def refuse(state_dir: Path, node: str, found: str) -> Cloned:
    """Marks this directory as a copy and returns the error to raise. `found` is the evidence."""
    path = state_dir / REFUSED
    notice = (
        f"{found}.\nThe other agent was there first, so this one has stopped and will not "
        f"restart.\n\nOn a second host: move {state_dir} away, start the agent, and run edgek "
        f"join.\nTo keep this one: stop the other agent permanently, remove {path}, and start "
        "again.\n"
    )
    try:
        write_private(path, notice.encode())
    except EdgekError as error:
        log.warning("clone.not_remembered error=%s", error)
    return _error(state_dir, node, found)


def check(state_dir: Path, node: str) -> None:
    """Raises Cloned if this directory is marked as a copy. Call it before opening anything."""
    try:
        found = read_private(state_dir / REFUSED)
    except EdgekError as error:
        log.warning("clone.unreadable error=%s", error)
        return
    if found is not None:
        text = found.decode(errors="replace")
        raise _error(state_dir, node, text.partition("\n")[0].rstrip(".") or "it runs twice")


def _error(state_dir: Path, node: str, found: str) -> Cloned:
    return Cloned(
        f"run node {node}: {found}",
        hint=f"a second host needs its own state directory: move {state_dir} away, start the "
        f"agent, and run edgek join. To keep this copy instead, see {state_dir / REFUSED}",
    )
