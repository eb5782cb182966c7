"""Parses and normalises image names.

As in Kubernetes, the default registry is Docker Hub and the default tag is `latest`.

Source: the grammar of github.com/distribution/reference.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

HUB = "docker.io"
HUB_LOGIN = "https://index.docker.io/v1/"  # as kubectl and `docker login` name it
LOCAL = "localhost/"  # Podman puts this before the name of what it builds
BY_DIGEST = "by-digest.invalid/"  # followed by a digest: see `storable`
NAME_CHARS_MAX = 255
_PART = r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
_TAGGED = re.compile(rf"[A-Za-z0-9.-]+(?::\d+)?(?:/{_PART})+:\w[\w.-]{{0,127}}", re.ASCII)
_VERSION = "org.opencontainers.image.version"
_ID = re.compile(r"(?:sha256:)?([0-9a-f]{12,64})")


def is_short(name: str) -> bool:
    """Whether it names no registry."""
    first, slash, _ = name.partition("/")
    return not slash or not ("." in first or ":" in first or first == "localhost")


def full(name: str) -> str:
    """The name as Podman stores it: "nginx" is "docker.io/library/nginx:latest"."""
    registry, _, path = (f"{HUB}/{name}" if is_short(name) else name).partition("/")
    if registry in (HUB, f"index.{HUB}"):
        registry, path = HUB, path if "/" in path else f"library/{path}"
    return f"{registry}/{path}" if ":" in path else f"{registry}/{path}:latest"


def meanings(name: str) -> tuple[str, ...]:
    """The stored names that a manifest may mean. `podman build -t myapp` makes "localhost/myapp",
    so a short name finds that too; it never finds the image of another registry. If both exist,
    the one imported last is used, or Docker Hub's if neither was imported."""
    return (full(name), full(LOCAL + name)) if is_short(name) else (full(name),)


def repository(name: str) -> str:
    """The full name without tag and digest."""
    registry, _, path = full(name).partition("/")
    return f"{registry}/{re.split('[:@]', path)[0]}"


def with_digest(name: str, digests: Sequence[str]) -> str:
    """ "repository@sha256:..." for the image that `name` found, given `Runtime.digests`."""
    if "@" in name:
        return f"{repository(name)}@{name.partition('@')[2]}"
    own = [repository(meaning) for meaning in meanings(name)]
    best = next((d for r in own for d in digests if d.startswith(f"{r}@")), digests[0])
    return own[0] + best if best.startswith("@") else best


def digests_in(names: Sequence[str]) -> list[str]:
    """The digests in these names. One without a repository counts only if there is no other."""
    parts = [name.partition("@") for name in names if "@" in name]
    known = [digest for repository, _, digest in parts if repository]
    return list(dict.fromkeys(known or (digest for _, _, digest in parts)))


def storable(name: str) -> str:
    """The name for a copy from a peer. Podman gives a name with a digest only to what it pulls
    from that registry, so such a copy is named after the digest, in a domain that cannot exist."""
    return BY_DIGEST + name.partition("@")[2] if "@" in name else full(name)


def is_tagged(name: str) -> bool:
    """Whether an image can be given this full name."""
    return len(name) <= NAME_CHARS_MAX and _TAGGED.fullmatch(name) is not None


def as_id(name: str) -> str:
    """The digits, if the name looks like an image's id or the beginning of one; otherwise ""."""
    found = _ID.fullmatch(name)
    return found[1] if found else ""


def version(labels: Iterable[object]) -> str:
    """Return the first plausible version in these sets of an image's labels or annotations."""
    stated = (str(each.get(_VERSION, "")) for each in labels if isinstance(each, dict))
    return next((text for text in stated if re.fullmatch(r"[\w.+~-]{1,40}", text, re.ASCII)), "")
