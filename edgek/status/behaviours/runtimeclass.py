"""How RuntimeClasses are shown."""

from __future__ import annotations

from edgek.api.kinds.runtimeclass import RuntimeClass
from edgek.status.behaviours.base import Behaviour
from edgek.status.printers.tables import AGE, NAME, Column, at

RUNTIME_CLASS = Behaviour(kind=RuntimeClass, columns=(NAME, Column("Handler", at("handler")), AGE))
