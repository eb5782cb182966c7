"""Hides the copies that edgek keeps at the top of a folder, as a pod's mounts do.

They may be those of other projects, so no command on a volume's files may read or change them.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterable

from edgek.storage.trees.errors import Refused
from edgek.storage.worker.listing import SNAPSHOTS


def hide_copies(tops: Iterable[str]) -> None:
    """Cover that directory with an empty, read-only one, for this process alone. Raises Refused."""
    paths = (os.path.join(top, SNAPSHOTS) for top in tops)
    hidden = [path for path in paths if os.path.isdir(path) and not os.path.islink(path)]
    if not hidden:
        return
    os.unshare(os.CLONE_NEWNS)
    _mount("--make-rslave", "/")
    for path in hidden:
        _mount("--types=tmpfs", "--options=ro,mode=755", "tmpfs", path)


def _mount(*arguments: str) -> None:
    argv = ["mount", "--no-mtab", *arguments]
    done = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    if done.returncode:
        raise Refused(f"cannot hide {SNAPSHOTS}: {done.stderr.decode(errors='replace').strip()}")
