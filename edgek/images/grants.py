"""Decides whether credentials open an image that was pulled with a login, as `access.py` says."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from edgek.api.core import Secret
from edgek.cluster.cache.snapshot import Snapshot
from edgek.host.runtime import image_names
from edgek.host.runtime.credentials import Credentials, credentials_for

ANYBODY = "*"


def grant(reference: str, credentials: Credentials | None) -> str:
    return f"{image_names.repository(reference)} {credentials.secret if credentials else ANYBODY}"


def is_granted(grants: Collection[str], reference: str, known: Sequence[Credentials]) -> bool:
    return any(grant(reference, credentials) in grants for credentials in (None, *known))


def opens(
    grants: Collection[str], reference: str, known: Sequence[Credentials], snapshot: Snapshot
) -> bool:
    """Whether the pod has a granted Secret, or the same credentials as one."""
    if is_granted(grants, reference, known):
        return True
    repository = image_names.repository(reference)
    secrets = snapshot.list(Secret) if known else ()
    granted = (s for s in secrets if f"{repository} {s.metadata.uid}" in grants)
    return not set(known).isdisjoint(credentials_for(reference, granted))
