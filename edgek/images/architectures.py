"""Names the images that a host keeps for hosts of other architectures.

Podman gives a name to one image only. So an amd64 host stores the arm64 image of
"docker.io/library/myapp:1" as "localhost/edgek-for-arm64/docker.io/library/myapp:1".
"""

from __future__ import annotations

import os
import re

from edgek.host.facts.facts import ARCHITECTURES

_PREFIX = "localhost/edgek-for-"


def normalised(architecture: str) -> str:
    """Go's name for an image's architecture. An image that states none is for this host."""
    architecture = architecture or os.uname().machine
    return re.sub("[^a-z0-9]", "", ARCHITECTURES.get(architecture, architecture).lower())[:20]


OWN = normalised("")


def stored_name(name: str, architecture: str) -> str:
    """The name under which this host's Podman stores the image."""
    if (architecture := normalised(architecture)) == OWN or name.startswith(_PREFIX):
        return name
    registry, _, path = name.partition("/")
    return f"{_PREFIX}{architecture}/{registry.lower().replace(':', '__')}/{path}"


def parse(stored: str) -> tuple[str, str]:
    """The name and the architecture that `stored_name` was given."""
    if not stored.startswith(_PREFIX) or stored.count("/") < 3:
        return stored, OWN
    architecture, registry, path = stored.removeprefix(_PREFIX).split("/", 2)
    return f"{registry.replace('__', ':')}/{path}", architecture
