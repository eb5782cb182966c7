"""Secret (v1): confidential data that pods read as files or environment variables."""

from __future__ import annotations

import base64
from collections.abc import Iterator

from edgek.api.document import Document
from edgek.api.kind import Kind, fill
from edgek.api.machinery import fields
from edgek.api.machinery.data import DATA_BYTES_MAX, check_immutable, check_keys, decoded_size
from edgek.api.machinery.rules import Findings
from edgek.api.meta import Object, StrMap
from edgek.util.classes import evolve, field, frozen

_KEYS_OF_TYPE = {
    "kubernetes.io/tls": ("tls.crt", "tls.key"),
    "kubernetes.io/dockerconfigjson": (".dockerconfigjson",),
    "kubernetes.io/dockercfg": (".dockercfg",),
    "kubernetes.io/ssh-auth": ("ssh-privatekey",),
}


@frozen(kw_only=True)
class Secret(Object):
    KIND = "Secret"
    type: str | None = None
    data: StrMap = field(factory=dict)  # The values are base64.
    string_data: StrMap = field(factory=dict)  # It is merged into data and never stored.
    immutable: bool | None = None


def _default(s: Secret) -> Secret:
    """Moves stringData into data, where it replaces entries with the same key."""
    if s.string_data:
        encoded = {k: base64.b64encode(v.encode()).decode() for k, v in s.string_data.items()}
        s = evolve(s, data={**s.data, **encoded}, string_data={})
    return fill(s, type="Opaque")


def _validate(found: Findings, s: Secret) -> None:
    check_keys(found, "data", s.data)
    check_keys(found, "stringData", s.string_data)
    size = decoded_size(found, "data", s.data)
    size += sum(len(v.encode()) for v in s.string_data.values())
    found.size("data", size, DATA_BYTES_MAX)
    for key in _KEYS_OF_TYPE.get(s.type or "", ()):
        if key not in s.data and key not in s.string_data:
            found.missing(fields.item("data", key), f"required in a Secret of type {s.type}")


def _validate_update(found: Findings, old: Secret, new: Secret) -> None:
    found.unchanged("type", old.type, new.type, shows_old=True)
    check_immutable(found, old, new, ("data",))


def _warnings(doc: Document) -> Iterator[str]:
    if doc.get("type") == "kubernetes.io/service-account-token":
        yield (
            "edgek puts no token into a Secret: use `kubectl create token NAME --duration 24h`, "
            "or set serviceAccountName in the pod"
        )


KIND = Kind(
    Secret,
    payload=("type", "data", "immutable"),  # stringData is never stored.
    default=_default,
    validate=_validate,
    validate_update=_validate_update,
    warnings=_warnings,
)
