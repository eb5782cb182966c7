"""Passes of a replica of a photo library, each after a small change."""

import os
from functools import partial

from edgek.storage.copies.workers import worker_command
from tests.integration.storage.copies.copying import put, tree


def isolated(do, **job):
    """Hide other tests' processes from the sender. Their open files have the same small inode
    numbers as those of a new disk, which it would then compare by content."""
    prefix = ["unshare", "--pid", "--kill-child", "--mount-proc"] if do == "send" else []
    return [*prefix, *worker_command(do, **job)]


def change(replica, number):
    """Write to one thumbnail, and rename the directory of another."""
    first, second = sorted(replica.source.glob("thumbs/*/*/*"))[2 * number : 2 * number + 2]
    put(first, 0, os.urandom(9))
    second.parent.rename(replica.source / f"moved-{number}")


def renew(replica, number, **options):
    replica.renew(partial(change, replica, number), **options)
    assert tree(replica.data()) == tree(replica.source)
