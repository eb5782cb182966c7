"""Selects registry credentials for an image from a pod's `imagePullSecrets`.

Passwords stay in memory: they never appear in arguments, files, logs or a `repr`. Podman writes a
file if it is given credentials for several registries, so it only gets one at a time.

Source: k8s.io/kubernetes/pkg/credentialprovider (keyring.go, config.go); Podman's pkg/auth.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Iterable, Iterator, Mapping
from fnmatch import fnmatchcase
from typing import Any

from edgek.api.core import Secret
from edgek.host.runtime.image_names import HUB, is_short
from edgek.util.classes import evolve, field, frozen

CONFIG_JSON, CONFIG = "kubernetes.io/dockerconfigjson", "kubernetes.io/dockercfg"
KEYS = {CONFIG_JSON: ".dockerconfigjson", CONFIG: ".dockercfg"}
DOCKER_HUB = "index.docker.io"
_HUB_NAMES = ("docker.io", DOCKER_HUB)
TRIES_MAX = 8  # credentials tried for one image; each costs a request to the registry


@frozen
class Credentials:
    username: str = field(repr=False)
    password: str = field(repr=False)
    token: str = field(default="", repr=False)  # an identity token, used instead of both
    secret: str = field(default="", eq=False)  # the uid of the Secret that holds them

    def header(self) -> str:
        """The value of X-Registry-Auth."""
        auth = {"username": self.username, "password": self.password}
        if self.token:
            auth = {"identitytoken": self.token}
        return base64.urlsafe_b64encode(json.dumps(auth).encode()).decode()


def credentials_for(image: str, secrets: Iterable[Secret]) -> tuple[Credentials, ...]:
    """Return the credentials that match the image, most specific first. Secrets that hold no Docker
    configuration are ignored."""
    host, path = _repository(image)
    known = [entry for secret in secrets for entry in _entries(secret)]
    known.sort(key=lambda entry: entry[0], reverse=True)
    found = [login for registry, login in known if _matches(registry, host, path)]
    if not found and host in _HUB_NAMES:
        found = [login for registry, login in known if registry == DOCKER_HUB]
    return tuple(dict.fromkeys(found))[:TRIES_MAX]


def _repository(image: str) -> tuple[str, str]:
    """Return the image's (host with port, path), without tag and digest."""
    name = image.partition("@")[0]
    first, _, rest = (f"{HUB}/{name}" if is_short(name) else name).partition("/")
    head, _, last = rest.rpartition("/")
    last = last.partition(":")[0]
    return first, f"{head}/{last}" if head else last


def _matches(registry: str, host: str, path: str) -> bool:
    """`registry` is a host, whose labels may contain globs, and an optional path prefix."""
    wanted, _, prefix = registry.partition("/")
    name, _, port = wanted.partition(":")
    own, _, own_port = host.partition(":")
    labels, own_labels = name.split("."), own.split(".")
    return (
        port == own_port
        and len(labels) == len(own_labels)
        and all(map(fnmatchcase, own_labels, labels, strict=True))
        and path.startswith(prefix)
    )


def _entries(secret: Secret) -> Iterator[tuple[str, Credentials]]:
    raw = secret.data.get(KEYS.get(secret.type or "", ""))
    try:
        document = json.loads(base64.b64decode(raw or ""))
        auths = document["auths"] if secret.type == CONFIG_JSON else document
        for registry, auth in auths.items():
            yield _registry(registry), evolve(_credentials(auth), secret=secret.metadata.uid or "")
    except ValueError, KeyError, TypeError, AttributeError, RecursionError:
        return


def _registry(text: str) -> str:
    """Normalise a registry address by removing its scheme and a /v1/ or /v2/ prefix."""
    host, _, path = text.partition("://")[2 if "://" in text else 0].partition("/")
    for version in ("v1", "v2"):
        path = path.removeprefix(version + "/") if path != version else ""
    path = path.strip("/")
    return f"{host}/{path}" if path else host


def _credentials(auth: Mapping[str, Any]) -> Credentials:
    username, password = str(auth.get("username", "")), str(auth.get("password", ""))
    if auth.get("auth"):
        username, _, password = base64.b64decode(auth["auth"]).decode().partition(":")
    return Credentials(username, password, str(auth.get("identitytoken", "")))
