"""Copies trees with cp, and then mends their metadata by the rules of `attributes.py`.

cp fails at an ACL or a device node that it cannot make, and ignores any error of an attribute.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping

from edgek.storage.trees.by_path import short_path
from edgek.storage.worker import attributes, host, listing

_REFUSAL = re.compile(
    rb"^cp: (cannot create special file .*: Operation not permitted"
    rb"|preserving permissions for .*: (Invalid argument|Operation not supported))\n",
    re.MULTILINE,
)


def archive(copies: Mapping[str, str], *arguments: str) -> None:
    """Run cp with these arguments, which make the `copies`: their paths, by those of the trees."""
    host.run("env", "LC_ALL=C", "cp", "--archive", "--reflink=auto", *arguments, benign=_REFUSAL)
    for top, copied_top in copies.items():
        for source, _ in listing.tree(top):
            copy = os.fsencode(copied_top) + source.removeprefix(os.fsencode(top))
            wanted = attributes.extended(source)
            if not wanted:
                continue
            status = listing.lstat(copy)
            if status and wanted != attributes.extended(copy):
                attributes.apply(copy, listing.entry(copy, status), wanted)


def duplicate(source: str, copy: str) -> None:
    """Copy a directory to the new path `copy`, however long the two paths are."""
    os.mkdir(copy, 0o700)
    with short_path(source) as top, short_path(copy) as copied_top:
        archive({top: copied_top}, "--", top, copied_top)
