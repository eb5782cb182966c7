"""The annotations that record an object's home node. `controllers/partition/home.py` has the rules.

A kind has a home node if its `Kind.home` is set.
"""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.meta import Object

HOME = "edgek.dev/home"  # the name of the node
# The home node's name again, if it decides in a minority too. No majority replaces it then.
HOME_PINNED = "edgek.dev/home-pinned"
HOME_PINNING = "edgek.dev/home-pinning"  # that name once more, until a majority has the pin
HOME_REPLACES = "edgek.dev/home-replaces"  # the old home node, until a majority has acknowledged
HOME_KEYS = (HOME, HOME_PINNED, HOME_PINNING, HOME_REPLACES)


def oldest(objects: Iterable[Object]) -> str:
    """Return the name of the oldest object that is not being deleted, or "" if there is none."""
    found = (o.metadata for o in objects if o.metadata.deletion_timestamp is None)
    return min(((str(m.creation_timestamp), m.name) for m in found), default=("", ""))[1]
