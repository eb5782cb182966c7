"""Remembers the cluster's pod and Service ranges where they are not the defaults.

A new cluster may choose others (`network/lan.py`), and a host that joins takes the cluster's. The
file holds no secret, and `edgek doctor` reads it without root. A stated setting wins over it.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any

from edgek.config import Config
from edgek.errors import Invalid
from edgek.util import files

FILE, FORMAT = "ranges.json", 1
DEFAULTS: dict[str, str] = {
    name: getattr(Config(node_name=""), name) for name in ("pod_cidr", "service_cidr")
}


def unusual(settings: Mapping[str, Any]) -> dict[str, str]:
    """The ranges among the settings that are not the defaults. Raises ValueError."""
    found = {name: str(settings.get(name, usual)) for name, usual in DEFAULTS.items()}
    return {name: cidr for name, cidr in found.items() if str(IPv4Network(cidr)) != DEFAULTS[name]}


def save(state_dir: Path, ranges: Mapping[str, str]) -> None:
    """Raises StoreUnavailable or OSError."""
    if not ranges:
        files.remove(state_dir / FILE)
        return
    files.write_private(state_dir / FILE, files.dump(dict(ranges), FORMAT))
    (state_dir / FILE).chmod(0o644)


def load(state_dir: Path) -> dict[str, str]:
    """Both ranges. Raises Invalid for a damaged file, because a guess would change them."""
    path = state_dir / FILE
    if not os.path.exists(path):
        return dict(DEFAULTS)
    try:
        return DEFAULTS | unusual(files.load(path.read_bytes(), FORMAT, str(path)))
    except (OSError, ValueError) as error:
        raise Invalid(f"read {path}: {error}") from error
