"""Image (edgek.dev/v1): which image an imported name means on one architecture.

Each pair of a name and an architecture is an object of its own, so imports for different
architectures never conflict. The bytes are not in the store: Nodes report which images they hold.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator

from edgek.api.kind import Kind
from edgek.api.machinery.rules import Findings
from edgek.api.meta import Object
from edgek.util.classes import field, frozen


@frozen(kw_only=True)
class ImageSpec:
    name: str = ""  # The full name, such as docker.io/library/myapp:1.
    architecture: str = ""  # As in the label kubernetes.io/arch.
    id: str = ""  # The digest of the image's configuration, as 64 hexadecimal digits.
    size_bytes: int = 0  # Its size when unpacked.
    precedence: int = 0  # If a short name can mean two Images, it means the higher one.


@frozen(kw_only=True)
class Image(Object):
    API_VERSION = "edgek.dev/v1"
    KIND = "Image"
    spec: ImageSpec = field(factory=ImageSpec)  # The name, and the image that it means.


def object_name(name: str, architecture: str) -> str:
    """The name of the object for a full image name, such as myapp-1-arm64-0a1b2c3d4e."""
    words = re.findall("[a-z0-9]+", f"{name.rpartition('/')[2][:100]} {architecture}".lower())
    return "-".join((*words, hashlib.sha256(f"{name} {architecture}".encode()).hexdigest()[:10]))


def _references(image: Image) -> Iterator[str]:
    """Every way in which a pod can write the image's name."""
    registry, _, path = image.spec.name.partition("/")
    prefixes, paths = [f"{registry}/"], {path, path.removesuffix(":latest")}
    if registry == "docker.io":
        prefixes.append("index.docker.io/")
        paths |= {p.removeprefix("library/") for p in paths if p.count("/") == 1}
    if registry in ("docker.io", "localhost") and not re.match(r"(localhost|[^/]*\.[^/]*)/", path):
        prefixes.append("")
    return (prefix + path for prefix in prefixes for path in paths)


def _validate(found: Findings, image: Image) -> None:
    spec = image.spec
    for path, value, pattern, expected in (
        ("spec.name", spec.name, r"[\w.:-]+/[\w./-]+:[\w.-]+", "a registry, a path and a tag"),
        ("spec.architecture", spec.architecture, "[a-z0-9]{1,20}", "a word such as arm64"),
        ("spec.id", spec.id, "[0-9a-f]{64}", "64 hexadecimal digits"),
    ):
        if not re.fullmatch(pattern, value, re.ASCII):
            found.check(path, f"must be {expected}", value)
    if image.metadata.name != (name := object_name(spec.name, spec.architecture)):
        found.forbidden("metadata.name", f"must be {name}", "`edgek image import` creates Images")


KIND = Kind(
    Image,
    singular="clusterimage",  # The path "images" is the route that imports and lists images.
    plural="clusterimages",
    short=("images",),
    namespaced=False,
    validate=_validate,
    indexes={"reference": _references},
)
