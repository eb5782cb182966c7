"""Reads kubeconfig files. Of several files, the first that defines a name wins, as in kubectl.

Source: "kubeconfig (v1)" in the Kubernetes documentation.
"""

from __future__ import annotations

import base64
import os
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from edgek.client.failure import Failure
from edgek.client.reading import content
from edgek.util import bounded_yaml

SERVER_NAME = "api.edgek.internal"  # `security/api_certificates.py` takes too long to import.
_UNSUPPORTED = ("exec", "auth-provider", "username", "as", "proxy-url")
_BYTES_MAX = 16 << 20
_HINT = "edgek user create prints a kubeconfig"


class Remote(NamedTuple):
    """One context: where to connect, whom to trust, and the credential."""

    url: str
    host: str
    port: int
    server_name: str
    authority: bytes
    insecure: bool
    certificate: bytes
    key: bytes
    token: str
    namespace: str

    @property
    def is_edgek(self) -> bool:
        return self.server_name == SERVER_NAME

    def __repr__(self) -> str:
        return f"Remote({self.url})"


class _Entry(NamedTuple):
    file: Path
    fields: dict[str, Any]

    def text(self, name: str) -> str:
        value = self.fields.get(name) or ""
        if not isinstance(value, str):
            raise Failure(f"read {self.file}: {name} must be a string", _HINT)
        return value

    def content(self, name: str) -> bytes:
        """The field NAME-data, or the file that the field NAME names."""
        if not (data := self.text(f"{name}-data")):
            return self.read(name)
        try:
            return base64.b64decode("".join(data.split()), validate=True)
        except ValueError as error:
            raise Failure(f"read {self.file}: {name}-data is not base64", _HINT) from error

    def read(self, name: str) -> bytes:
        return _read(self.file.parent / path) if (path := self.text(name)) else b""


def load(paths: str, context: str) -> Remote:
    """Return the named context, or the current one. Raises Failure."""
    files = [Path(path) for path in paths.split(os.pathsep) if path]
    documents = {file: _parse(file) for file in [f for f in files if os.path.exists(f)] or files}
    current = (str(d["current-context"]) for d in documents.values() if d.get("current-context"))
    if not (context := context or next(current, "")):
        raise Failure(f"read {paths}: there is no current context", "name one with --context")
    chosen = _find(documents, "context", context)
    cluster = _find(documents, "cluster", chosen.text("cluster"))
    who = chosen.text("user")
    user = _find(documents, "user", who) if who else _Entry(chosen.file, {})
    for entry in (user, cluster):
        if name := next((name for name in _UNSUPPORTED if entry.fields.get(name)), None):
            raise Failure(f"read {entry.file}: edgek does not support the field {name}", _HINT)
    url = cluster.text("server").removesuffix("/")
    host, port = _address(url, cluster.file)
    token = (user.text("token") or user.read("tokenFile").decode("latin-1")).strip()
    if not (token.isascii() and token.isprintable()):
        raise Failure(f"read {user.file}: the token has characters that no token can have")
    return Remote(
        url,
        host,
        port,
        cluster.text("tls-server-name") or host,
        cluster.content("certificate-authority"),
        cluster.fields.get("insecure-skip-tls-verify") is True,
        user.content("client-certificate"),
        user.content("client-key"),
        token,
        chosen.text("namespace"),
    )


def _address(url: str, file: Path) -> tuple[str, int]:
    try:
        parts = urlsplit(url)
        if parts.scheme == "https" and parts.hostname and not parts.path:
            return parts.hostname, parts.port or 443
    except ValueError:
        pass
    raise Failure(f"read {file}: expected a server such as https://HOST:6443, got {url!r}", _HINT)


def _read(file: Path) -> bytes:
    return content(file, _HINT, _BYTES_MAX)


def _parse(file: Path) -> dict[str, Any]:
    try:
        document = bounded_yaml.load(_read(file)) or {}
    except bounded_yaml.Unreadable as error:
        place = f"{file}:{error.line}" if error.line else file
        raise Failure(f"read {place}: this is not valid YAML", _HINT) from None
    if not isinstance(document, dict):
        raise Failure(f"read {file}: this is not a kubeconfig", _HINT)
    return document


def _find(documents: dict[Path, dict[str, Any]], what: str, name: str) -> _Entry:
    known = []
    for file, document in documents.items():
        rows = document.get(f"{what}s")
        for row in rows if isinstance(rows, list) else ():
            if isinstance(row, dict) and isinstance(fields := row.get(what), dict):
                if row.get("name") == name:
                    return _Entry(file, fields)
                known.append(str(row.get("name")))
    raise Failure(
        f'read {", ".join(map(str, documents))}: there is no {what} "{name}"',
        f"it has {', '.join(known)}" if known else _HINT,
    )
