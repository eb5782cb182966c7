"""The owner's steps, by topic. Importing a topic adds its steps to the catalog."""

from tests.soak.steps import (
    compose,
    copies,
    damage,
    disks,
    failovers,
    going_back,
    homes,
    lifecycle,
    machines,
    mistakes,
    points,
    protect,
    removing,
    replacing,
    results,
    stores,
    updates,
)
from tests.soak.steps.catalog import STEPS

__all__ = [
    "STEPS",
    "compose",
    "copies",
    "damage",
    "disks",
    "failovers",
    "going_back",
    "homes",
    "lifecycle",
    "machines",
    "mistakes",
    "points",
    "protect",
    "removing",
    "replacing",
    "results",
    "stores",
    "updates",
]
