"""Hosts of a simulated cluster that run short of disk space, memory or process IDs."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from edgek.host.facts.health import DISK, MEMORY, PIDS

if TYPE_CHECKING:
    from tests.simulation.cluster.agent import Agent
    from tests.simulation.cluster.world import ClusterWorld

PARTS = (DISK, MEMORY, PIDS)
SHARE = 0.25  # of a storm's acts come with the beginning or the end of a shortage


def report(agent: Agent, part: str, *, short: bool) -> None:
    agent.world.note(f"{part} {agent.name} {'short' if short else 'enough'}")
    agent.board.report(part, ok=not short, reason="Short" if short else "")
    agent.wake()


class Shortages:
    """It has its own random numbers, so that a life without shortages keeps its history."""

    def __init__(self, world: ClusterWorld, seed: int) -> None:
        self._world = world
        self._rng = Random(f"shortages {seed}")

    def act(self) -> None:
        if self._world.agents and self._rng.random() < SHARE:
            agent, part = self._rng.choice(self._world.agents), self._rng.choice(PARTS)
            report(agent, part, short=self._rng.random() < 0.7)

    def end(self) -> None:
        for agent in self._world.agents:
            for part in PARTS:
                report(agent, part, short=False)
