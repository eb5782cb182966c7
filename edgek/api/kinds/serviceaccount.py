"""ServiceAccount (v1): the identity with which a pod calls the API."""

from __future__ import annotations

from edgek.api.kind import Kind
from edgek.api.machinery.rules import Findings, subdomain_problem
from edgek.api.meta import Object, ObjectReference, merged
from edgek.api.podspec.spec import LocalObjectReference
from edgek.util.classes import frozen


@frozen(kw_only=True)
class ServiceAccount(Object):
    KIND = "ServiceAccount"
    automount_service_account_token: bool | None = None
    image_pull_secrets: tuple[LocalObjectReference, ...] = ()
    secrets: tuple[ObjectReference, ...] = merged("name")  # It is stored, but has no effect.


def _validate(found: Findings, account: ServiceAccount) -> None:
    for n, ref in enumerate(account.image_pull_secrets):
        found.valid(f"imagePullSecrets[{n}].name", ref.name, subdomain_problem)


KIND = Kind(
    ServiceAccount,
    short=("sa",),
    validate=_validate,
)
