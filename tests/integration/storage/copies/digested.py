"""The digests that a point has recorded, and those that a tree's files have."""

import os

from edgek.storage.worker.transfer import digest_file
from edgek.storage.worker.transfer.generation import Records


def digests(point):
    found = Records(str(point.data().parent)).files_with_digests()
    return {os.fsdecode(entry.path[len("data/") :]): digest for entry, digest in found if digest}


def actual(top):
    found = {}
    for path in top.rglob("*"):
        if path.is_file() and not path.is_symlink():
            with path.open("rb") as file:
                found[str(path.relative_to(top))] = digest_file.digest_of(file.fileno())
    return found
