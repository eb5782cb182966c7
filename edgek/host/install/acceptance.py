"""Tells an agent whether `edgek install` may still put the previous version back.

The answer follows from the environments in /opt/edgek alone, so it is right after any crash of the
agent, the installer or the host.
"""

from __future__ import annotations

import sys
from pathlib import Path

from edgek import __version__
from edgek.host.install.system import PREVIOUS_VENV, STAMP, VENV


def is_accepted() -> bool:
    """Return whether this program is here to stay. One that `install` did not install always is."""
    if Path(sys.prefix).resolve() != VENV.resolve():
        return True
    if (PREVIOUS_VENV / STAMP).is_file():
        return False
    # A rollback makes the previous environment the installed one while this program still runs.
    return is_installed()


def is_installed() -> bool:
    """Return whether the installed environment has this program's version."""
    return any(VENV.glob(f"lib/python*/site-packages/edgek-{__version__}.dist-info"))
