"""The public import path for the classes of PodDisruptionBudget and WorkloadPolicy."""

from edgek.api.kinds.poddisruptionbudget import (
    PodDisruptionBudget,
    PodDisruptionBudgetSpec,
    PodDisruptionBudgetStatus,
)
from edgek.api.kinds.workloadpolicy import PolicyTarget, WorkloadPolicy, WorkloadPolicySpec

__all__ = [
    "PodDisruptionBudget",
    "PodDisruptionBudgetSpec",
    "PodDisruptionBudgetStatus",
    "PolicyTarget",
    "WorkloadPolicy",
    "WorkloadPolicySpec",
]
