"""How RestorePoints and ProjectHistories are shown."""

from __future__ import annotations

from edgek.api.kinds.restorepoint import ProjectHistory, RestorePoint
from edgek.behaviours.base import Behaviour
from edgek.printers.tables import AGE, NAME

RESTORE_POINT = Behaviour(kind=RestorePoint, columns=(NAME, AGE))
PROJECT_HISTORY = Behaviour(kind=ProjectHistory, columns=(NAME, AGE))
