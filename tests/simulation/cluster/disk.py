"""How long a simulated disk takes: commits wait for it in their order, while the agent goes on.

So what a controller decided meets a store that has changed since, a stream is not read until what
it brought is written, and an agent that dies loses what still waited.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tests.simulation.cluster.agent import Agent


class Disk:
    """Of one agent. One sync carries all that waits, as the real writer's group commit does."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._waiting: list[Callable[[], None]] = []

    @property
    def is_slow(self) -> bool:
        """Whether a commit has to wait; if not, whoever has one makes it at once."""
        return bool(self._agent.machine.sync_s or self._waiting)

    def later(self, commit: Callable[[], None]) -> None:
        agent, net = self._agent, self._agent.world.net
        if not self._waiting:
            net.after(agent.machine.sync_s * net.rng.expovariate(1.0), self._synced, agent.place)
        self._waiting.append(commit)

    def _synced(self) -> None:
        waiting, self._waiting = self._waiting, []
        if not self._agent.gone:
            for commit in waiting:
                commit()
