"""How ServiceAccounts are shown. They have no controller."""

from __future__ import annotations

from edgek.api.kinds.serviceaccount import ServiceAccount
from edgek.status.behaviours.base import Behaviour
from edgek.status.printers.tables import AGE, NAME, Column

SERVICE_ACCOUNT = Behaviour(
    kind=ServiceAccount,
    columns=(NAME, Column("Secrets", lambda doc, _: len(doc.get("secrets") or ()), "integer"), AGE),
)
